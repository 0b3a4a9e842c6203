package devcluster

import (
	"os/exec"
	"syscall"
)

// tieToParent makes the kernel kill cmd when this process exits. It also gives cmd its own process
// group, so that Ctrl-C reaches only this process.
func tieToParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
