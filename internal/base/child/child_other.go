//go:build !linux

package child

import (
	"os/exec"
	"time"
)

func killOnParentExit(*exec.Cmd) {}

// CPUTime returns 0 on this system.
func (*Process) CPUTime() (time.Duration, error) { return 0, nil }

// WithBatchScheduling calls start. Only Linux has batch scheduling.
func WithBatchScheduling(start func()) { start() }
