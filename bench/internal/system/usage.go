package system

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"unkai/internal/test/procfs"
)

// Usage is the total resource use of a server's processes.
type Usage struct {
	CPU time.Duration
	// NodeCPU is the part of CPU that the data nodes have used. It omits a gateway and sentinels.
	NodeCPU time.Duration
	// Read and Written count the bytes of read and write system calls, whether or not they reached
	// the device. They include sockets, unless the server uses recv and send.
	Read, Written int64
	// Stored counts the bytes that the processes caused to be written to the device.
	Stored int64
	// PeakMemory is the sum of the processes' highest resident sizes since they started, in bytes.
	PeakMemory int64
}

// add adds other to u, or subtracts it if sign is -1.
func (u *Usage) add(other Usage, sign int64) {
	u.CPU += time.Duration(sign) * other.CPU
	u.NodeCPU += time.Duration(sign) * other.NodeCPU
	u.Read += sign * other.Read
	u.Written += sign * other.Written
	u.Stored += sign * other.Stored
	u.PeakMemory = max(u.PeakMemory, other.PeakMemory)
}

// Usage returns what the processes have used since they started.
func (s *Server) Usage() (u Usage, _ error) {
	for i, p := range s.Procs {
		cpu, err := p.CPUTime()
		read := func(file, name string) int64 {
			n, readErr := procfs.ReadField(p.Cmd.Process.Pid, file, name)
			err = cmp.Or(err, readErr)
			return n
		}
		u.CPU += cpu
		if i < s.Nodes {
			u.NodeCPU += cpu
		}
		u.Read += read("io", "rchar")
		u.Written += read("io", "wchar")
		u.Stored += read("io", "write_bytes")
		u.PeakMemory += read("status", "VmHWM") << 10
		if err != nil {
			return u, s.appendLogs(err)
		}
	}
	return u, nil
}

// measureUsage returns what the processes use while f runs.
func (s *Server) measureUsage(f func() error) (Usage, error) {
	before, err := s.Usage()
	if err != nil {
		return before, err
	}
	runErr := f()
	u, err := s.Usage()
	u.add(before, -1)
	return u, cmp.Or(runErr, err)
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

// DropPageCache removes the server's files from the operating system's page cache.
func (s *Server) DropPageCache() error {
	return forEachFile(s.Dir, func(path string) error {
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
