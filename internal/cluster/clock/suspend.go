//go:build linux || darwin

package clock

import "golang.org/x/sys/unix"

// measureSuspension returns a lower and an upper bound of the milliseconds for which the machine has been
// suspended since it booted. Both are 0 if the system does not tell. The result is the difference between a
// clock that advances during a suspension and one that does not. Clock adds it to Go's monotonic clock, so
// that a suspension is not mistaken for a jump of the system clock.
func measureSuspension() (atLeast, atMost int64) {
	var before, continuous, after unix.Timespec
	if unix.ClockGettime(awakeClock, &before) != nil ||
		unix.ClockGettime(continuousClock, &continuous) != nil ||
		unix.ClockGettime(awakeClock, &after) != nil {
		return 0, 0
	}
	return (continuous.Nano() - after.Nano()) / 1e6, (continuous.Nano()-before.Nano())/1e6 + 1
}
