package integration_test

import (
	"sync"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// maxLatency bounds one operation, not counting stalls of the machine. The request timeout of
// these tests is too long to reveal an operation that hangs.
const maxLatency = 8 * time.Second

// watchStalls starts the stall detector at its first call.
var watchStalls = sync.OnceValue(func() *testenv.Stalls {
	stalls, err := testenv.WatchStalls()
	if err != nil {
		panic(err)
	}
	return stalls
})

func init() {
	if testenv.IsFull() {
		watchStalls()
	}
}

// checkLatency starts to time an operation; the caller calls done when the operation ends.
// Virtual time is exact and always checked. Real time is checked in the full tier only.
func checkLatency(t testing.TB, what string) (done func()) {
	start := time.Now()
	return func() {
		t.Helper()
		took := time.Since(start)
		if took <= maxLatency {
			return
		}
		if envOf(t) != nil || testenv.IsFull() && took-watchStalls().Between(start, time.Now()) > maxLatency {
			t.Errorf("%.80q took %v", what, took)
		}
	}
}
