package topology

import (
	"math"
	"slices"
	"testing"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
)

func TestBucketSetHoldsItsBuckets(t *testing.T) {
	for _, want := range subsetsOf[kv.Bucket](0, 7, 8, 16, 23) {
		s := NewBucketSet(want)
		if got := s.Buckets(); !slices.Equal(got, want) || s.Len() != len(want) || s.Has(24) {
			t.Errorf("got %v with length %d, want %v", got, s.Len(), want)
		}
	}
}

// survivalOf returns a recovery in which the survivors are the replicas of every bucket.
func survivalOf(top *Topology, survivors ...kv.NodeID) Survival {
	replicas := slices.Repeat([]nodeList{survivors}, top.Buckets)
	return Survival{Survivors: survivors, Replicas: replicas, Holders: replicas, Counter: 100, Now: 7}
}

func mustRecover(t *testing.T, top *Topology, s Survival) *Topology {
	t.Helper()
	next, err := top.Recover(s)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// A recovery adds its losses to the earlier ones. It replaces the CAS uniques only if a write may be missing.
func TestRecoveryAccumulatesLosses(t *testing.T) {
	type buckets = []kv.Bucket
	for _, test := range []struct{ suspect, lost, wantSuspect, wantLost buckets }{
		{nil, nil, buckets{1, 2}, buckets{3}},
		{buckets{3, 4}, nil, buckets{1, 2, 4}, buckets{3}},
		{nil, buckets{2}, buckets{1}, buckets{2, 3}},
	} {
		for _, level := range []int{backupMergeLevel - 1, backupMergeLevel} {
			top := clusterOf(3, "123")
			top.RaisedLevel = level
			top.DataLoss = DataLoss{Suspect: NewBucketSet(buckets{1, 2}), Lost: NewBucketSet(buckets{3})}
			s := survivalOf(&top, 1, 2)
			s.Suspect, s.Lost = test.suspect, test.lost
			next := mustRecover(t, &top, s)

			loss := next.DataLoss
			suspect, lost := loss.Suspect.Buckets(), loss.Lost.Buckets()
			if !slices.Equal(suspect, test.wantSuspect) || !slices.Equal(lost, test.wantLost) {
				t.Errorf("%+v: got %+v", test, loss)
			}
			canMerge := level == backupMergeLevel
			if hasLoss := test.suspect != nil || test.lost != nil; (loss.Epoch != 0) != (hasLoss && canMerge) {
				t.Errorf("%+v, level %d: the loss has epoch %d", test, level, loss.Epoch)
			}
			stored := uint64(kv.MakeBallot(30, 1))
			visible := next.VisibleCAS(top.Epoch, stored)
			isReplaced, isReverted := visible != stored, next.Recovery.RevertCAS(visible) == stored
			if isReplaced != (test.suspect != nil) || isReverted != (canMerge || !isReplaced) {
				t.Errorf("%+v, level %d: clients see the unique %x as %x", test, level, stored, visible)
			}
		}
	}
}

// The merge of a backup keeps the changes from the epoch of the loss on.
func TestChangesSinceLoss(t *testing.T) {
	for _, lossEpoch := range []kv.Epoch{0, 5} {
		for _, changed := range []kv.Epoch{0, 4, 5, 6} {
			written := clusterOf(3, "123")
			written.DataLoss = DataLoss{Suspect: NewBucketSet(allBuckets(written.Buckets)), Epoch: lossEpoch}
			flushed := written
			flushed.FlushEpoch = changed
			got := []bool{
				written.IsChangedSinceLoss([]byte("k"), changed),
				flushed.IsChangedSinceLoss([]byte("k"), 0),
				written.HasDeletesSinceLoss(&hashtag.Group{LossEpoch: changed}),
			}
			if want := lossEpoch == 5 && changed >= 5; slices.Contains(got, !want) {
				t.Errorf("loss in epoch %d, change in epoch %d: got %v", lossEpoch, changed, got)
			}
		}
	}
}

// A replacement has seat 0, so that it differs from the unique of every write.
func TestReplacementOfCASUniques(t *testing.T) {
	unique := func(counter uint64, seat kv.Seat) uint64 { return uint64(kv.MakeBallot(counter, seat)) }
	const recovered = 5
	fixed := unique(100, 0)
	for _, test := range []struct {
		name                      string
		isReversible              bool
		epoch                     kv.Epoch
		stored, visible, reverted uint64
		isReplacement             bool
	}{
		{"old write", true, recovered - 1, unique(30, 2), unique(70, 0), unique(30, 1), true},
		{"old write, not reversible", false, recovered - 1, unique(30, 2), fixed, fixed, true},
		{"old write with a high counter", true, recovered - 1, unique(200, 2), fixed, fixed, true},
		{"replacement of an earlier recovery", true, recovered - 1, unique(20, 0), fixed, fixed, true},
		{"no unique", true, recovered - 1, 0, 0, 0, false},
		{"new write", true, recovered, unique(30, 2), unique(30, 2), unique(30, 2), false},
		{"touched", true, recovered, unique(70, 0), unique(70, 0), unique(30, 1), true},
		{"seat 0, not reversible", false, recovered, unique(70, 0), unique(70, 0), unique(70, 0), false},
		{"seat 0 with a high counter", true, recovered, unique(200, 0), unique(200, 0), unique(200, 0), false},
	} {
		v := View{Recovery: Recovery{CAS: fixed, CASEpoch: recovered, CASIsReversible: test.isReversible}}
		visible := v.VisibleCAS(test.epoch, test.stored)
		reverted, isReplacement := v.Recovery.RevertCAS(visible), v.Recovery.IsReplacement(visible)
		if visible != test.visible || reverted != test.reverted || isReplacement != test.isReplacement {
			t.Errorf("%s: visible %x, reverted %x, replacement: %t", test.name, visible, reverted, isReplacement)
		}
	}
}

// Survivors get unused seats, awaited nodes keep theirs, and all other nodes are removed.
func TestRecoverySortsTheMembers(t *testing.T) {
	top := clusterOf(4, "123")
	top.Nodes[3].State = Recognised
	s := survivalOf(&top, 1, 4)
	s.Recovery.Awaited = []kv.Seat{2}
	next := mustRecover(t, &top, s)
	if !slices.Equal(next.NodeIDs(), nodeList{1, 2, 4}) || !slices.Equal(next.Removed, nodeList{3}) {
		t.Fatalf("got the members %v, and removed %v", next.NodeIDs(), next.Removed)
	}
	for _, n := range next.Nodes {
		before, _ := top.Node(n.ID)
		isAwaited := n.ID == 2
		if next.IsAwaited(n.ID) != isAwaited || (n.Seat > top.MaxSeat) == isAwaited || n.State != before.State {
			t.Errorf("%+v became %+v", before, n)
		}
	}
	if got := next.Route(0).Members; !slices.Equal(got, nodeList{1, 4}) {
		t.Errorf("got the route %v", got)
	}
	if alone := mustRecover(t, &top, survivalOf(&top, 4)); alone.Nodes[0].State != Attached {
		t.Errorf("the only survivor is %v", alone.Nodes[0].State)
	}
}

// A recovery cancels the running job, and a rebalance finishes its work.
func TestRecoveryReplacesTheJob(t *testing.T) {
	top := clusterOf(3, "123")
	top.Job, top.LastJobID = &Job{ID: 1, Kind: KindWeigh}, 1
	next := mustRecover(t, &top, survivalOf(&top, 1, 2, 3))
	if h := next.JobHistory; len(h) != 1 || h[0].Outcome != JobCancelled || h[0].EndedAt != 7 {
		t.Errorf("got the history %+v", h)
	}
	if j := next.Job; j == nil || j.Kind != KindRebalance || !j.Auto {
		t.Errorf("got the job %+v", j)
	}
}

func TestRecoveryNeedsUnusedEpochs(t *testing.T) {
	const last = math.MaxUint32 - 2*epochGap
	for epoch, want := range map[kv.Epoch]string{last: "", last + 1: "used up"} {
		top := clusterOf(3, "123")
		top.Epoch = epoch
		if _, err := top.Recover(survivalOf(&top, 1)); !hasErrorText(err, want) {
			t.Errorf("epoch %d: %v", epoch, err)
		}
	}
}
