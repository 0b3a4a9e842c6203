//go:build !linux

package bench

import "time"

// processCPUTime returns 0 on this system, so comparisons omit the server's CPU time.
func processCPUTime(int) (time.Duration, error) { return 0, nil }
