package e2e

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"unkai/internal/testenv"
)

// A busy machine stalls every process on it. These helpers subtract such stalls from the
// latencies that tests observe.

const (
	felt = 3 * time.Second // what the machine did is felt for a while: nodes have missed each other

	// unnoticed is how long the machine may stand still without nodes taking each other for dead.
	unnoticed = 300 * time.Millisecond

	prompt = 4 * time.Second // an operation that takes longer stands still
	// What one test may find amiss that no heart explains: so often it may have to ask
	// again, and so long it may wait for that and for what stands still.
	oftenest = 30
	longest  = 15 * time.Second
)

var stalls *testenv.Stalls

// excused returns how much of an interval is explained by stalls of the machine.
func excused(from, until time.Time) time.Duration { return stalls.Between(from.Add(-felt), until) }

// hiccups is what one test has found amiss that the machine does not explain.
type hiccups struct {
	mu    sync.Mutex
	often int
	long  time.Duration
}

// note adds a wait, and complains when it is too much. Who was not asked again waits only for
// what took longer than prompt.
func (h *hiccups) note(again bool, took, excuse time.Duration) error {
	lost := took - excuse
	if lost <= 0 || !again && lost <= prompt {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if again {
		h.often++
	}
	if h.long += lost; h.often > oftenest || h.long > longest {
		return fmt.Errorf("this test has had to ask again %d times, and has waited for %v that the machine does not explain", h.often, h.long.Round(time.Millisecond))
	}
	return nil
}

// amissOf are the hiccups of the tests that run.
var amissOf sync.Map

// amiss are the hiccups of a test.
func amiss(t testing.TB) *hiccups {
	h, there := amissOf.LoadOrStore(t, new(hiccups))
	if !there {
		t.Cleanup(func() {
			amissOf.Delete(t)
			if h := h.(*hiccups); h.often > 0 || h.long > 0 {
				t.Logf("asked again %d times, and waited for %v that the machine does not explain", h.often, h.long.Round(time.Millisecond))
			}
		})
	}
	return h.(*hiccups)
}

// soon is eventually for what has to be so at once, but for a hiccup: on a busy machine nodes
// miss each other for a moment.
func soon(t testing.TB, what string, try func() error) {
	t.Helper()
	h, begun := amiss(t), time.Now()
	for again := false; ; again = true {
		err := try()
		now := time.Now()
		took, excuse := now.Sub(begun), excused(begun, now)
		if err == nil {
			if err := h.note(again, took, excuse); err != nil {
				missedDeadline(t, "after waiting until %s: %v", what, err)
			}
			return
		}
		if took-excuse > testenv.ByTier(patience, longest) {
			t.Fatalf("waiting until %s, for %v (the machine stood still for %v of it): %v", what, took.Round(time.Millisecond), excuse.Round(time.Millisecond), err)
		}
		pause(10 * time.Millisecond)
	}
}

// Retries and delays are limited, except for those that stalls of the machine explain.
func TestHiccupsAreLimited(t *testing.T) {
	var h hiccups
	for range oftenest {
		if err := h.note(true, 10*time.Millisecond, 0); err != nil {
			t.Fatal(err)
		}
	}
	for _, took := range []time.Duration{prompt, time.Hour} {
		if err := h.note(false, took, took-prompt); err != nil {
			t.Errorf("of %v: %v", took, err)
		}
	}
	if h.note(true, time.Minute, time.Minute) != nil || h.note(true, time.Millisecond, 0) == nil {
		t.Error("how often is judged wrongly")
	}
	h = hiccups{}
	if h.note(false, longest-time.Second, 0) != nil || h.note(true, 2*time.Second, 0) == nil {
		t.Error("how long is judged wrongly")
	}
}
