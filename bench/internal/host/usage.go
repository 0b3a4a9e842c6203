package host

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Usage is the total resource use of a group's processes since they started.
type Usage struct {
	CPU time.Duration
	// Read and Written count the bytes of read and write system calls, whether or not they reached
	// the device. They include sockets, unless the server uses recv and send.
	Read, Written int64
	// Stored counts the bytes that the processes caused to be written to the device.
	Stored int64
	// PeakMemory is the sum of the processes' highest resident sizes, in bytes.
	PeakMemory int64
}

// Usage returns the group's resource use.
func (p *Group) Usage() (u Usage, err error) {
	if u.CPU, err = p.CPUTime(); err != nil {
		return u, fmt.Errorf("%w\n%s", err, p.LogTails())
	}
	for _, proc := range p.Procs {
		for _, f := range []struct {
			sum        *int64
			file, name string
			unit       int64
		}{
			{&u.Read, "io", "rchar", 1}, {&u.Written, "io", "wchar", 1},
			{&u.Stored, "io", "write_bytes", 1}, {&u.PeakMemory, "status", "VmHWM", 1024},
		} {
			text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", proc.cmd.Process.Pid, f.file))
			if err != nil {
				return u, fmt.Errorf("read resource use: %w", err)
			}
			n, err := parseField(string(text), f.name)
			if err != nil {
				return u, fmt.Errorf("read resource use: %w", err)
			}
			*f.sum += n * f.unit
		}
	}
	return u, nil
}

// parseField returns the number in the line "name: number".
func parseField(text, name string) (int64, error) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) >= 2 && f[0] == name+":" {
			return strconv.ParseInt(f[1], 10, 64)
		}
	}
	return 0, fmt.Errorf("field %s is missing", name)
}

// DiskUsage returns the disk space that the files under dir occupy, in bytes.
func DiskUsage(dir string) (total int64, err error) {
	err = forEachFile(dir, func(path string) error {
		var s syscall.Stat_t
		err := syscall.Stat(path, &s)
		total += s.Blocks * 512
		return err
	})
	return total, err
}

// FreeSpace returns the bytes that are available on dir's file system.
func FreeSpace(dir string) (int64, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, fmt.Errorf("stat the file system: %w", err)
	}
	return int64(s.Bavail) * s.Bsize, nil
}

// DropPageCache removes the files under dir from the operating system's page cache.
func DropPageCache(dir string) error {
	return forEachFile(dir, func(path string) error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
	})
}

// forEachFile calls visit for each regular file under dir. It ignores files that a running server
// deletes during the walk.
func forEachFile(dir string, visit func(path string) error) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			err = visit(path)
		}
		if errors.Is(err, fs.ErrNotExist) && path != dir {
			return nil
		}
		return err
	})
}
