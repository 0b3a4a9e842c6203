package topology_test

import (
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/topology"
)

// A renewed bucket has the same replicas in a new epoch, once for each time that
// something was forgotten; nothing else changes.
func TestRenew(t *testing.T) {
	top := grown(t, first(t, 3, 2, 2), 2, 3)
	was := top.Route(3).Epoch
	next, ok := top.RenewEpochs([]topology.EpochRenewal{{Bucket: 3, Epoch: was}, {Bucket: 5, Epoch: top.Route(5).Epoch - 1}, {Bucket: 60_000, Epoch: was}})
	if !ok {
		t.Fatal("it was not renewed")
	}
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	for b := range unkai.Bucket(top.Buckets) {
		old, now := top.Route(b), next.Route(b)
		if !slices.Equal(old.Members, now.Members) || (now.Epoch != old.Epoch) != (b == 3) {
			t.Errorf("bucket %d: %v in epoch %d, and then %v in %d", b, old.Members, old.Epoch, now.Members, now.Epoch)
		}
	}
	if next.Route(3).Epoch <= was || next.Epoch != top.Epoch+1 {
		t.Errorf("epoch %d of %d", next.Route(3).Epoch, next.Epoch)
	}
	if _, ok := next.RenewEpochs([]topology.EpochRenewal{{Bucket: 3, Epoch: was}}); ok {
		t.Error("it was renewed twice for the same")
	}
	flushed := top.Flush()
	if _, ok := flushed.RenewEpochs([]topology.EpochRenewal{{Bucket: 3, Epoch: was}}); ok {
		t.Error("a flush is a new epoch too")
	}
}

// A bucket that has been switched gets a new epoch anyway, and is left alone.
func TestRenewLeavesWhatHasArrived(t *testing.T) {
	top := forgotten(grown(t, first(t, 3, 2, 2), 11, 12))
	top = sent(begun(t, joined(t, top, topology.Node{ID: 13, Weight: 1}), attach(13)))
	top = top.AdvanceMigrations(all(top), nil, 0, nil)
	for b := range top.ReplicaSets {
		if len(top.ReplicaSets[b].Leaving) > 0 {
			if _, ok := top.RenewEpochs([]topology.EpochRenewal{{Bucket: unkai.Bucket(b), Epoch: top.ReplicaSets[b].Epoch}}); ok {
				t.Fatalf("bucket %d was renewed on its way", b)
			}
			return
		}
	}
	t.Fatal("nothing moves")
}

// A bucket that is on its way to a joining set goes back to where it came from, and again
// when who was to hold it has forgotten it; one that waits for its turn goes on waiting.
func TestRenewSendsBack(t *testing.T) {
	top := forgotten(grown(t, first(t, 3, 2, 2), 11, 12))
	top = begun(t, joined(t, top, topology.Node{ID: 13, Weight: 1}), attach(13))
	planned := top.Job.Planned
	top = top.AdvanceMigrations(nil, nil, 1, nil)
	back := unkai.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Joining) > 0 }))
	waits := unkai.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Queued) > 0 }))
	next, ok := top.RenewEpochs([]topology.EpochRenewal{{Bucket: back, Epoch: top.ReplicaSets[back].Epoch}, {Bucket: waits, Epoch: top.ReplicaSets[waits].Epoch}})
	if !ok {
		t.Fatal("they were not renewed")
	}
	n13, _ := next.Node(13)
	if s := next.ReplicaSets[back]; s.Epoch != next.Epoch || len(s.Joining)+len(s.Queued) > 0 || !slices.Equal(s.PendingDelete, []unkai.Seat{n13.Seat}) || !slices.Equal(s.Replicas, top.ReplicaSets[back].Replicas) {
		t.Errorf("%+v", s)
	}
	if s := next.ReplicaSets[waits]; s.Epoch != next.Epoch || len(s.Queued) == 0 {
		t.Errorf("%+v", s)
	}
	if was, is := top.CountDeferred(), next.CountDeferred(); was != 0 || is != 1 {
		t.Errorf("%d were sent back, and then %d", was, is)
	}
	next = ended(t, next, nil)
	if h := next.JobHistory[0]; h.Outcome != topology.JobDone || h.Migrated != planned {
		t.Errorf("planned %+v: %+v", planned, h)
	}
}
