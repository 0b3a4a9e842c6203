package topology

import (
	"errors"
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

// When node 4 loses its data, no bucket keeps waiting for it. A running job retries each dropped migration.
func TestReplicaSetsAfterDataLoss(t *testing.T) {
	for _, test := range []struct {
		before, want string
		isRetried    bool
	}{
		{"123", "123", false},
		{"124", "124", false},
		{"149", "149", false},
		{"489", "489", false},
		{"14", "1", false},
		{"14 queued 125", "1 queued 125", false},
		{"14 joining 125", "14 joining 125", false},
		{"123 queued 124", "123", true},
		{"123 joining 145", "123 deleting 5", true},
		{"124 queued 125", "124 queued 125", false},
		{"124 joining 125", "124 joining 125", false},
		{"489 queued 125", "125", false},
		{"489 joining 125", "125", false},
		{"124 leaving 235", "124 leaving 235", false},
		{"149 leaving 235", "235 deleting 1", true},
		{"149 leaving 278", "149 leaving 278", false},
		{"489 leaving 178", "178", true},
		{"489 leaving 789", "489 leaving 789", false},
	} {
		for _, outcome := range []JobOutcome{JobRunning, JobCancelled} {
			top := clusterOf(5, test.before)
			top.Job = &Job{Outcome: outcome}
			next := mustSeal(t)(top.StartNewIncarnation(4))
			got := formatSet(next.ReplicaSets[0])
			if got != test.want || next.Job.HasDeferred != (test.isRetried && outcome == JobRunning) {
				t.Errorf("%s became %s, want %s; job %+v", test.before, got, test.want, next.Job)
			}
		}
	}
}

// A running replace job moves buckets again only if its replacement node has lost them.
func TestReplaceJobRecordsRetiredSeatsOfItsNewNode(t *testing.T) {
	for _, outcome := range []JobOutcome{JobRunning, JobCancelled} {
		for lost := range kv.NodeID(3) {
			top := clusterOf(4, "123")
			top.Job = &Job{Kind: KindReplace, Nodes: nodeList{1, 2}, Outcome: outcome}
			var want []kv.Seat
			if lost+1 == 2 && outcome == JobRunning {
				want = []kv.Seat{2}
			}
			job := mustSeal(t)(top.StartNewIncarnation(lost + 1)).Job
			if !slices.Equal(job.RetiredSeats, want) || job.HasDeferred != (want != nil) {
				t.Errorf("node %v lost its data: %+v", lost+1, job)
			}
		}
	}
}

// After it has lost its data, a node waits for the operator only if it did so before.
func TestNewIncarnationKeepsManualAttachOfEmptyNode(t *testing.T) {
	for _, state := range []NodeState{Recognised, Attached} {
		for _, isManual := range []bool{false, true} {
			top := clusterOf(4, "123")
			top.Nodes[3].State, top.Nodes[3].ManualAttach = state, isManual
			n := mustSeal(t)(top.StartNewIncarnation(4)).Nodes[3]
			if n.ManualAttach != (isManual && state == Recognised) {
				t.Errorf("%+v became %+v", top.Nodes[3], n)
			}
		}
	}
}

func TestCountsOfBucketsWithRetiredSeats(t *testing.T) {
	for set, want := range map[string][2]int{"123": {0, 0}, "129": {16, 0}, "189": {16, 16}, "789": {16, 0}} {
		top := clusterOf(3, set)
		if got := [2]int{top.CountUnderReplicated(), top.CountLost()}; got != want {
			t.Errorf("%s: got %v under-replicated and lost buckets, want %v", set, got, want)
		}
	}
}

var giveUpTwoNodes = Change{Kind: KindDetach, Nodes: nodeList{1, 2}, GiveUpLost: true}

// When nodes 1 and 2 are given up, a bucket keeps the set with the most data, and DataLoss lists it if that set may
// lack a write.
func TestGiveUpLostKeepsSurvivorsAndRecordsLoss(t *testing.T) {
	for _, test := range []struct {
		before, want  string
		suspect, lost int
	}{
		{"134", "134", 0, 0},
		{"13", "3", 0, 0},
		{"123", "3", 16, 0},
		{"139", "3", 16, 0},
		{"129", "345", 0, 16},
		{"134 leaving 129", "134", 0, 0},
		{"345 leaving 123", "345", 0, 0},
		{"123 leaving 345", "345", 0, 0},
		{"123 leaving 124", "3", 16, 0},
		{"123 leaving 129", "3", 16, 0},
		{"129 leaving 124", "4", 16, 0},
		{"3 leaving 12459", "3", 0, 0},
	} {
		top := clusterOf(5, test.before)
		next := mustSeal(t)(top.StartJob(giveUpTwoNodes, nil, 1, 1, 2))
		s, loss := next.ReplicaSets[0], next.DataLoss
		if !hasSameMembers(s.Replicas, parseSet(test.want).Replicas) || !s.isStable() {
			t.Errorf("%s became %s, want the replicas %s", test.before, formatSet(s), test.want)
		}
		if hasNewEpoch := s.Epoch == next.Epoch; hasNewEpoch != (test.before != test.want) {
			t.Errorf("%s became %s in epoch %d", test.before, formatSet(s), s.Epoch)
		}
		wantEpoch := next.Epoch
		if test.suspect+test.lost == 0 {
			wantEpoch = 0
		}
		if loss.Suspect.Len() != test.suspect || loss.Lost.Len() != test.lost || loss.Epoch != wantEpoch {
			t.Errorf("%s: got %+v, want %d suspect and %d lost buckets", test.before, loss, test.suspect, test.lost)
		}
	}
}

func TestGiveUpLostWaitsForMigrationsAndDeletes(t *testing.T) {
	for set, want := range map[string]error{
		"123 queued 345":   ErrMigrating,
		"123 joining 345":  ErrMigrating,
		"345 leaving 134":  ErrMigrating,
		"129 deleting 345": ErrDeletePending,
	} {
		top := clusterOf(5, set)
		if _, err := top.Apply(giveUpTwoNodes, 1, 2); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", set, err, want)
		}
	}
}

// Only a running job could retry an aborted migration.
func TestRenewEpochsSkipsWhatItCannotRenew(t *testing.T) {
	for _, job := range []*Job{nil, {Outcome: JobCancelled}} {
		top := clusterOf(4, "123 joining 124")
		top.Job = job
		if _, ok := top.RenewEpochs([]EpochRenewal{{0, setEpoch}, {kv.Bucket(top.Buckets), setEpoch}}); ok {
			t.Errorf("renewed a bucket with the job %+v", job)
		}
	}
}

func TestAwaitingReplicasInEachState(t *testing.T) {
	for _, test := range []struct {
		set    string
		change Change
		want   nodeList
	}{
		{"123", Change{}, nil},
		{"129", Change{}, nil},
		{"123", Change{Kind: KindAttach, Nodes: nodeList{3, 4}}, nil},
		{"123", Change{Kind: KindReplace, Nodes: nodeList{3, 4}}, nodeList{4}},
		{"123 joining 124", Change{}, nil},
		{"129 queued 124", Change{}, nodeList{4}},
		{"129 joining 124", Change{}, nodeList{4}},
		{"124 leaving 129", Change{}, nodeList{4}},
	} {
		top := clusterOf(4, test.set, "134", "234")
		top.Job = &Job{Change: test.change}
		top = *sealed(t, top)
		for _, id := range top.NodeIDs() {
			if got := top.IsAwaitingReplicas(id); got != slices.Contains(test.want, id) {
				t.Errorf("%s, %+v: IsAwaitingReplicas(%v) = %t", test.set, test.change, id, got)
			}
		}
	}
}
