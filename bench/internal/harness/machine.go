package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"time"

	"unkai/bench/internal/aggregate"
)

// describeDisk returns the file system type and device of dir. It rejects in-memory file systems,
// where fsync is free.
func describeDisk(dir string) (string, error) {
	out, err := exec.Command("df", "-PT", "--", dir).CombinedOutput()
	_, row, _ := strings.Cut(string(out), "\n")
	f := strings.Fields(row)
	if err != nil || len(f) < 2 {
		return "", errors.Join(fmt.Errorf("find the file system of %s: %s", dir, out), err)
	}
	if f[1] == "tmpfs" || f[1] == "ramfs" {
		return "", errors.New(dir + " is on an in-memory file system: set --dir to a directory on a disk")
	}
	return f[1] + " on " + f[0], nil
}

// CheckSpace returns an error unless the servers have space for the given gigabytes of values.
func (e *Env) CheckSpace(gigabytes float64) error {
	var s syscall.Statfs_t
	if err := syscall.Statfs(e.Dir, &s); err != nil {
		return fmt.Errorf("stat the file system: %w", err)
	}
	if needed, free := 1.5*gigabytes, float64(s.Bavail)*float64(s.Bsize)/1e9; free < needed {
		return fmt.Errorf("%.0f GB of disk space are needed, but %.0f GB are free: change --dir or --gb", needed, free)
	}
	return nil
}

// LoadAverage returns the load average of the whole machine.
func LoadAverage() string {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "unknown"
	}
	return strings.Join(strings.Fields(string(b))[:3], " ")
}

// MeasureFsync returns the median duration of an fsync after a 4 KiB append to a file in dir.
func MeasureFsync(dir string) (_ time.Duration, err error) {
	f, err := os.CreateTemp(dir, "fsync-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
	block := make([]byte, 4096)
	times := make([]time.Duration, 100)
	for i := range times {
		if _, err := f.Write(block); err != nil {
			return 0, err
		}
		start := time.Now()
		if err := f.Sync(); err != nil {
			return 0, err
		}
		times[i] = time.Since(start)
	}
	return aggregate.Quantile(times, 0.5), nil
}

// DescribeCPU returns the number of cores, and their model if the kernel reports one.
func DescribeCPU() (string, error) {
	info, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return "", err
	}
	text := fmt.Sprint(runtime.NumCPU(), " cores")
	if model := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(info); model != nil {
		text += " of " + string(model[1])
	}
	return text, nil
}
