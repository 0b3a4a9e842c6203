package coordinator

import (
	"testing"

	"unkai"
	"unkai/internal/core/topology"
)

// A task changed nothing in the surviving attempt but did in a later one. The later attempt may
// still take effect, so a failure of the task must be reported as in doubt.
func TestRestoringResultsKeepsModifiedFlag(t *testing.T) {
	var result unkai.Result
	stored := &task{result: &result}
	r := &round{serving: stored}
	first := attemptResults{{task: stored, result: unkai.Result{Status: unkai.NotStored}}}
	stored.modified, result.Status = true, unkai.OK // a later attempt
	first.restoreTo(r)
	if result.Status != unkai.NotStored || !stored.modified {
		t.Errorf("status %v, changed: %v", result.Status, stored.modified)
	}
}

// A reused round must not retain its earlier tasks.
func TestResetClearsAttempts(t *testing.T) {
	r := &round{attempts: []attemptResults{{{task: new(task)}}}}
	r.resetForNewTasks()
	if r.attempts = r.attempts[:1]; r.attempts[0] != nil {
		t.Errorf("the round retains %v", r.attempts)
	}
}

// A CAS unique that a client chose must not be treated as one that never repeats.
func TestIsGeneratedCAS(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for unique, want := range map[unkai.Ballot]bool{
		0: false, 5: false, 1 << 20: false, 1_700_000_000: false, unkai.MakeBallot(unkai.Stride-1, 1): false,
		unkai.MakeBallot(unkai.Stride, 1): true, unkai.MakeBallot(1<<40, 1): true, unkai.MakeBallot(1<<40, 2): false,
	} {
		if IsGeneratedCAS(&top.View, uint64(unique)) != want {
			t.Errorf("%d: %v", unique, !want)
		}
	}
}
