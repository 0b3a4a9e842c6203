//go:build !linux

package devcluster

import (
	"os/exec"
	"syscall"
)

// tieToParent gives cmd its own process group, so that Ctrl-C reaches only this process, which then
// stops cmd. These systems have no parent-death signal.
func tieToParent(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} }
