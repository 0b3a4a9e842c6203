package system

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"unkai/internal/base/child"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	// defaultQuotaPeriod is the period of the kernel, Docker and Kubernetes.
	defaultQuotaPeriod = 100 * time.Millisecond
	// removalTimeout allows for a killed process that frees much memory under a small CPU quota.
	removalTimeout = 30 * time.Second
)

func hasCgroupV2() bool {
	_, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers"))
	return err == nil
}

// cgroupSetting is the content of one of a cgroup's files.
type cgroupSetting struct{ file, value string }

// createCgroup creates a cgroup of a controller, and returns the file that lists its processes. Kill
// removes the cgroup.
func (s *Server) createCgroup(controller string, settings ...cgroupSetting) (procsFile string, err error) {
	parent := filepath.Join(cgroupRoot, controller)
	if hasCgroupV2() {
		parent = cgroupRoot
	}
	dir, err := os.MkdirTemp(parent, "unkai-bench-")
	if err != nil {
		return "", fmt.Errorf("create a cgroup, which needs root and the controller %s: %w", controller, err)
	}
	s.cgroups = append(s.cgroups, dir)
	for _, setting := range settings {
		if err := os.WriteFile(filepath.Join(dir, setting.file), []byte(setting.value), 0o600); err != nil {
			return "", err
		}
	}
	return filepath.Join(dir, "cgroup.procs"), nil
}

// removeCgroup kills the remaining processes of a cgroup, and removes it. A server's children can outlive it, as
// does the process that Valkey forks to rewrite its log.
func removeCgroup(dir string) error {
	deadline := time.Now().Add(removalTimeout)
	for {
		err := os.Remove(dir)
		if !errors.Is(err, syscall.EBUSY) || time.Now().After(deadline) {
			return err
		}
		if err := killCgroupMembers(dir); err != nil {
			return err
		}
		time.Sleep(defaultQuotaPeriod) // A process needs CPU time to exit
	}
}

func killCgroupMembers(dir string) error {
	pids, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	if err != nil {
		return err
	}
	for field := range strings.FieldsSeq(string(pids)) {
		pid, err := strconv.Atoi(field)
		if err != nil || pid <= 0 { // A signal to 0 would reach this process
			return fmt.Errorf("cgroup %s lists the invalid process %q", dir, field)
		}
		err = syscall.Kill(pid, syscall.SIGKILL)
		if err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("kill process %d of cgroup %s: %w", pid, dir, err)
		}
	}
	return nil
}

// SetCPUQuota moves a process into a new cgroup that may use the given cores.
func (s *Server) SetCPUQuota(p *child.Process, cores float64) error {
	period := defaultQuotaPeriod
	if s.QuotaPeriod > 0 {
		period = s.QuotaPeriod
	}
	periodMicros := fmt.Sprint(period.Microseconds())
	quotaMicros := fmt.Sprintf("%.0f", cores*float64(period.Microseconds()))
	settings := []cgroupSetting{{"cpu.cfs_period_us", periodMicros}, {"cpu.cfs_quota_us", quotaMicros}}
	if hasCgroupV2() {
		settings = []cgroupSetting{{"cpu.max", quotaMicros + " " + periodMicros}}
	}
	procsFile, err := s.createCgroup("cpu", settings...)
	if err != nil {
		return err
	}
	return os.WriteFile(procsFile, fmt.Append(nil, p.Cmd.Process.Pid), 0o600)
}

// LimitCPU limits each data node to s.Cores. It is separate from Start, so that a fill can run at
// full speed.
func (s *Server) LimitCPU() error {
	for _, p := range s.Procs[:s.Nodes] {
		if err := s.SetCPUQuota(p, s.Cores); err != nil {
			return fmt.Errorf("set a CPU quota: %w", err)
		}
	}
	return nil
}

// createMemoryCgroup creates a cgroup with s.MemoryLimit, and returns a command that executes its
// arguments there. A process must start in the cgroup, because it reads its limit only once.
func (s *Server) createMemoryCgroup() (enter []string, err error) {
	limit := cgroupSetting{"memory.limit_in_bytes", strconv.FormatInt(s.MemoryLimit, 10)}
	if hasCgroupV2() {
		limit.file = "memory.max"
	}
	procsFile, err := s.createCgroup("memory", limit)
	return []string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, procsFile}, err
}
