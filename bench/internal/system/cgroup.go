package system

import (
	"fmt"
	"os"
	"path/filepath"

	"unkai/internal/base/child"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	// quotaPeriodMicros is the default period of the kernel, Docker and Kubernetes.
	quotaPeriodMicros = 100_000
)

// SetCPUQuota moves a process into a new cgroup that may use the given cores. Kill removes the cgroup.
func (s *Server) SetCPUQuota(p *child.Process, cores float64) error {
	parent, quotaFile := filepath.Join(cgroupRoot, "cpu"), "cpu.cfs_quota_us"
	if _, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers")); err == nil { // Version 2
		parent, quotaFile = cgroupRoot, "cpu.max"
	}
	dir, err := os.MkdirTemp(parent, "unkai-bench-")
	if err != nil {
		return err
	}
	s.cgroups = append(s.cgroups, dir)
	if err := os.WriteFile(filepath.Join(dir, quotaFile), fmt.Appendf(nil, "%.0f", cores*quotaPeriodMicros), 0o600); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "cgroup.procs"), fmt.Append(nil, p.Cmd.Process.Pid), 0o600)
}

// LimitCPU limits each process to s.Cores. It is separate from Start, so that a fill can run at
// full speed.
func (s *Server) LimitCPU() error {
	for _, p := range s.Procs {
		if err := s.SetCPUQuota(p, s.Cores); err != nil {
			return fmt.Errorf("set a CPU quota, which needs root and the cgroup controller cpu: %w", err)
		}
	}
	return nil
}
