package system

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
)

// newCommand returns the command that runs the program of a node.
//
// To delay fsyncs, it runs the program under strace. A seccomp filter lets all other system calls run
// without a stop. The tracer detaches itself, so the command's process is still the server.
func (c Config) newCommand(node int, args []string) *exec.Cmd {
	if c.SyncDelay == 0 {
		return c.host(node).Command(c.Path, args...)
	}
	tracer := []string{
		"--daemonize", "--follow-forks", "--seccomp-bpf", "--output", os.DevNull,
		"--trace=fsync,fdatasync", fmt.Sprintf("--inject=fsync,fdatasync:delay_exit=%dns", c.SyncDelay),
		c.Path,
	}
	return c.host(node).Command("strace", slices.Concat(tracer, args)...)
}
