//go:build !linux && !darwin

package clock

// measureSuspension is not supported here, so a suspension looks like a jump of the system clock.
func measureSuspension() (atLeast, atMost int64) { return 0, 0 }
