package child

import (
	"cmp"
	"fmt"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func killOnParentExit(cmd *exec.Cmd) {
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, new(syscall.SysProcAttr))
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
}

// CPUTime returns the CPU time that all threads of the process have used.
func (p *Process) CPUTime() (time.Duration, error) {
	const schedulerClock = 2 // The clock ID is built as in clock_getcpuclockid(3)
	var t unix.Timespec
	if err := unix.ClockGettime(int32(^p.Cmd.Process.Pid<<3|schedulerClock), &t); err != nil {
		return 0, fmt.Errorf("read CPU time: %w", err)
	}
	return time.Duration(t.Nano()), nil
}

// batchTimerSlack is how long the kernel may delay a timer to combine wakeups.
const batchTimerSlack = 5 * time.Millisecond

// WithBatchScheduling calls start. The processes that it starts wake less often and do not preempt each
// other, which saves CPU time when hundreds share a few cores. If the kernel refuses, they run as usual.
func WithBatchScheduling(start func()) {
	runtime.LockOSThread() // A child inherits the settings of the thread that forks it
	defer runtime.UnlockOSThread()
	if unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(batchTimerSlack), 0, 0, 0) == nil {
		defer func() { _ = unix.Prctl(unix.PR_SET_TIMERSLACK, 0, 0, 0, 0) }() // 0 restores the default
	}
	if usual, err := unix.SchedGetAttr(0, 0); err == nil {
		if unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_BATCH, Nice: usual.Nice}, 0) == nil {
			defer func() { _ = unix.SchedSetAttr(0, usual, 0) }()
		}
	}
	start()
}
