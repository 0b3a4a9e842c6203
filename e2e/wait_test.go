package e2e

import (
	"errors"
	"testing"
	"time"
)

// waitTimeout limits every wait for an expected event. It is long because CI machines are slow, and
// only a failing test reaches it.
const waitTimeout = 5 * time.Minute

// errNotYet reports that a polled condition does not hold yet.
var errNotYet = errors.New("not yet")

// eventually polls try until it returns nil, and fails the test after waitTimeout.
func eventually(t testing.TB, what string, try func() error) {
	t.Helper()
	startTime := time.Now()
	for {
		err := try()
		if err == nil {
			return
		}
		waited := time.Since(startTime)
		if waited > waitTimeout {
			t.Fatalf("waiting until %s: %v", what, err)
		}
		// Back off, so that polling does not take the CPU from the servers.
		time.Sleep(min(10*time.Millisecond+waited/20, 100*time.Millisecond))
	}
}

// pause lets faults and load continue for a duration. To wait for a condition, use eventually.
func pause(d time.Duration) { time.Sleep(d) }
