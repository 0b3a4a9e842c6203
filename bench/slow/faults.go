package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"time"

	"unkai/bench/internal/system"
	"unkai/internal/base/child"
)

// fault slows one node down. inject returns the function that ends it.
type fault struct {
	name   string
	title  string
	inject func(s *system.Server, node int) (end func() error, err error)
}

func (f fault) String() string { return f.name }

var faults = []fault{
	{"stop", "Killed", killNode},
	{"hang", "Hung disk", freezeDisk},
	{"fsync", "200 ms fsync", delaySyncs},
	{"cpu", "1 % of a core", starveCPU},
	{"mtu", "No large packets", dropPackets("-m", "length", "--length", "1401:65535")},
	{"loss", "10 % packet loss", dropPackets("-m", "statistic", "--mode", "random", "--probability", "0.1")},
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", cmd, err, out)
	}
	return nil
}

func killNode(s *system.Server, node int) (func() error, error) {
	return func() error { return s.RestartNode(node) }, s.Procs[node].Kill()
}

func freezeDisk(s *system.Server, node int) (func() error, error) {
	thaw := func() error { return run(exec.Command("fsfreeze", "--unfreeze", s.Disks[node])) }
	return thaw, run(exec.Command("fsfreeze", "--freeze", s.Disks[node]))
}

func delaySyncs(s *system.Server, node int) (func() error, error) {
	tracer, err := child.Start(exec.Command("strace", "-f", "-o", os.DevNull, "-p", strconv.Itoa(s.Procs[node].Cmd.Process.Pid),
		"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_exit=200ms"))
	return func() error {
		if tracer.HasExited() {
			return errors.New("strace could not trace the node")
		}
		return tracer.Stop(time.Minute)
	}, err
}

func starveCPU(s *system.Server, node int) (func() error, error) {
	restore := func() error { return s.SetCPUQuota(s.Procs[node], float64(runtime.NumCPU())) }
	return restore, s.SetCPUQuota(s.Procs[node], 0.01)
}

// dropPackets drops the matching packets that the node receives.
func dropPackets(match ...string) func(*system.Server, int) (func() error, error) {
	return func(s *system.Server, node int) (func() error, error) {
		edit := func(action string) error {
			return run(s.Hosts[node].Command("iptables", slices.Concat([]string{action, "INPUT"}, match, []string{"-j", "DROP"})...))
		}
		return func() error { return edit("-D") }, edit("-A")
	}
}

// mountDisk mounts a new file system at dir, so that it can be frozen alone.
func mountDisk(dir string) error {
	if err := errors.Join(os.Mkdir(dir, 0o700), run(exec.Command("mkfs.ext4", "-q", dir+".img", "16G"))); err != nil {
		return err
	}
	return run(exec.Command("mount", "-o", "loop", dir+".img", dir))
}
