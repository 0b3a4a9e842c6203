package mount

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"unkai/internal/test/testenv"
)

// Tmpfs mounts a tmpfs of size bytes and returns its path. Tests use it as a disk that they can fill.
func Tmpfs(t *testing.T, size int) string {
	t.Helper()
	if os.Getuid() != 0 {
		testenv.SkipOrFailInCI(t, "mounting a small disk needs root")
	}
	if err := unmountStaleDisks(); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := syscall.Mount(fmt.Sprint(mountPrefix, os.Getpid()), dir, "tmpfs", 0, fmt.Sprint("size=", size)); err != nil {
		testenv.SkipOrFailInCI(t, "mounting a small disk: %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, 0); err != nil {
			t.Errorf("unmounting %s: %v", dir, err)
		}
	})
	return dir
}

// mountPrefix, followed by the PID of the test process, is the source name of each tmpfs.
const mountPrefix = "unkai-e2e-"

// unmountStaleDisks unmounts the disks of killed test processes, which would otherwise keep their
// memory. It leaves the disks of running tests alone.
func unmountStaleDisks() error {
	list, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return fmt.Errorf("listing mounts: %w", err)
	}
	for line := range strings.Lines(string(list)) {
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		name, ours := strings.CutPrefix(fields[0], mountPrefix)
		pid, err := strconv.Atoi(name)
		if !ours || err != nil || syscall.Kill(pid, 0) == nil {
			continue
		}
		// Another test may unmount it concurrently.
		if err := syscall.Unmount(fields[1], syscall.MNT_DETACH); err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOENT) {
			return fmt.Errorf("unmounting stale disk %s: %w", fields[1], err)
		}
	}
	return nil
}

func freeBytes(t *testing.T, disk string) int64 {
	t.Helper()
	var s syscall.Statfs_t
	if err := syscall.Statfs(disk, &s); err != nil {
		t.Fatalf("statfs %s: %v", disk, err)
	}
	return int64(s.Bavail) * s.Bsize
}
