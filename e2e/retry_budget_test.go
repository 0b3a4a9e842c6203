package e2e

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// A busy machine stalls every process on it. These helpers subtract such stalls from the
// latencies that tests observe.

const (
	stallAftermath = 3 * time.Second // How long nodes may need to recover from a stall

	// maxHarmlessStall is the longest stall that cannot make nodes declare each other dead.
	maxHarmlessStall = 300 * time.Millisecond

	slowThreshold = 4 * time.Second // A slower operation counts as delayed
	// These limit one test's retries and total delay, excluding those that stalls explain.
	maxRetries    = 30
	maxTotalDelay = 15 * time.Second
)

var stalls *testenv.Stalls

// stallTime returns how much of an interval is explained by stalls of the machine.
func stallTime(from, until time.Time) time.Duration {
	return stalls.Between(from.Add(-stallAftermath), until)
}

// retryBudget counts the retries and delays of one test that stalls do not explain.
type retryBudget struct {
	mu      sync.Mutex
	retries int
	delay   time.Duration
}

// recordWait charges a wait to the budget and returns an error if the budget is exceeded. A wait
// without a retry counts only if it exceeds slowThreshold.
func (budget *retryBudget) recordWait(retried bool, elapsed, stalled time.Duration) error {
	unexplained := elapsed - stalled
	if unexplained <= 0 || !retried && unexplained <= slowThreshold {
		return nil
	}
	budget.mu.Lock()
	defer budget.mu.Unlock()
	if retried {
		budget.retries++
	}
	if budget.delay += unexplained; budget.retries > maxRetries || budget.delay > maxTotalDelay {
		return fmt.Errorf("the test needed %d retries and waited %v, excluding machine stalls", budget.retries, budget.delay.Round(time.Millisecond))
	}
	return nil
}

// retryBudgets maps each running test to its *retryBudget.
var retryBudgets sync.Map

func retryBudgetFor(t testing.TB) *retryBudget {
	budget, loaded := retryBudgets.LoadOrStore(t, new(retryBudget))
	if !loaded {
		t.Cleanup(func() {
			retryBudgets.Delete(t)
			if budget := budget.(*retryBudget); budget.retries > 0 || budget.delay > 0 {
				t.Logf("needed %d retries and waited %v, excluding machine stalls", budget.retries, budget.delay.Round(time.Millisecond))
			}
		})
	}
	return budget.(*retryBudget)
}

// retryBriefly is like eventually, for an operation that should succeed immediately. On a busy
// machine nodes briefly lose contact, so it retries within the test's retry budget.
func retryBriefly(t testing.TB, what string, try func() error) {
	t.Helper()
	budget, startTime := retryBudgetFor(t), time.Now()
	for retried := false; ; retried = true {
		err := try()
		now := time.Now()
		elapsed, stalled := now.Sub(startTime), stallTime(startTime, now)
		if err == nil {
			if err := budget.recordWait(retried, elapsed, stalled); err != nil {
				reportTimingFailure(t, "after waiting until %s: %v", what, err)
			}
			return
		}
		if elapsed-stalled > testenv.ByTier(waitTimeout, maxTotalDelay) {
			t.Fatalf("waiting until %s, for %v (the machine stalled for %v): %v", what, elapsed.Round(time.Millisecond), stalled.Round(time.Millisecond), err)
		}
		pause(10 * time.Millisecond)
	}
}

// Retries and delays are limited, except for those that stalls of the machine explain.
func TestRetryBudgetIsLimited(t *testing.T) {
	var budget retryBudget
	for range maxRetries {
		if err := budget.recordWait(true, 10*time.Millisecond, 0); err != nil {
			t.Fatal(err)
		}
	}
	for _, elapsed := range []time.Duration{slowThreshold, time.Hour} {
		if err := budget.recordWait(false, elapsed, elapsed-slowThreshold); err != nil {
			t.Errorf("wait of %v: %v", elapsed, err)
		}
	}
	if budget.recordWait(true, time.Minute, time.Minute) != nil || budget.recordWait(true, time.Millisecond, 0) == nil {
		t.Error("the retry limit is not applied correctly")
	}
	budget = retryBudget{}
	if budget.recordWait(false, maxTotalDelay-time.Second, 0) != nil || budget.recordWait(true, 2*time.Second, 0) == nil {
		t.Error("the delay limit is not applied correctly")
	}
}
