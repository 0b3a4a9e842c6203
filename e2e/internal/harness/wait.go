package harness

import (
	"errors"
	"testing"
	"time"
)

// WaitTimeout is the usual limit of a wait for an expected event. It is long because CI machines are slow, and
// only a failing test reaches it.
const WaitTimeout = 5 * time.Minute

// ErrNotYet reports that a polled condition does not hold yet.
var ErrNotYet = errors.New("not yet")

// Eventually polls try until it returns nil, and fails the test after WaitTimeout.
func Eventually(t testing.TB, what string, try func() error) {
	t.Helper()
	startTime := time.Now()
	for {
		err := try()
		if err == nil {
			return
		}
		waited := time.Since(startTime)
		if waited > WaitTimeout {
			t.Fatalf("waiting until %s: %v", what, err)
		}
		// Back off, so that polling does not take the CPU from the servers.
		time.Sleep(min(10*time.Millisecond+waited/20, 100*time.Millisecond))
	}
}

// Pause sleeps, so that faults and load continue for a duration. To wait for a condition, use Eventually.
func Pause(d time.Duration) { time.Sleep(d) }
