package topology_test

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A renewed bucket keeps its replicas and gets one new epoch per request. Nothing else changes.
func TestRenewEpochs(t *testing.T) {
	top := growCluster(t, newSingleNode(t, 3, 2, 2), 2, 3)
	before := top.Route(3).Epoch
	next, ok := top.RenewEpochs([]topology.EpochRenewal{{Bucket: 3, Epoch: before}, {Bucket: 5, Epoch: top.Route(5).Epoch - 1}, {Bucket: 60_000, Epoch: before}})
	if !ok {
		t.Fatal("the bucket was not renewed")
	}
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	for b := range kv.Bucket(top.Buckets) {
		old, renewed := top.Route(b), next.Route(b)
		if !slices.Equal(old.Members, renewed.Members) || (renewed.Epoch != old.Epoch) != (b == 3) {
			t.Errorf("bucket %d: %v in epoch %d, and then %v in %d", b, old.Members, old.Epoch, renewed.Members, renewed.Epoch)
		}
	}
	if next.Route(3).Epoch <= before || next.Epoch != top.Epoch+1 {
		t.Errorf("epoch %d of %d", next.Route(3).Epoch, next.Epoch)
	}
	if _, ok := next.RenewEpochs([]topology.EpochRenewal{{Bucket: 3, Epoch: before}}); ok {
		t.Error("the same request was applied twice")
	}
	flushed := top.Flush()
	if _, ok := flushed.RenewEpochs([]topology.EpochRenewal{{Bucket: 3, Epoch: before}}); ok {
		t.Error("renewed a bucket that a flush already gave a new epoch")
	}
}

// A switched bucket gets a new epoch on release anyway.
func TestRenewEpochsSkipsSwitchedBuckets(t *testing.T) {
	top := confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12))
	top = startAllQueued(mustStartJob(t, mustJoin(t, top, topology.Node{ID: 13, Weight: 1}), attachChange(13)))
	top = top.AdvanceMigrations(allBuckets(top), nil, 0, nil)
	for b := range top.ReplicaSets {
		if len(top.ReplicaSets[b].Leaving) > 0 {
			if _, ok := top.RenewEpochs([]topology.EpochRenewal{{Bucket: kv.Bucket(b), Epoch: top.ReplicaSets[b].Epoch}}); ok {
				t.Fatalf("switched bucket %d was renewed", b)
			}
			return
		}
	}
	t.Fatal("nothing moves")
}

// A joining bucket's migration is aborted, and retried after the target has deleted its copy. A
// queued bucket stays queued.
func TestRenewEpochsDefersMigration(t *testing.T) {
	top := confirmAllDeletes(growCluster(t, newSingleNode(t, 3, 2, 2), 11, 12))
	top = mustStartJob(t, mustJoin(t, top, topology.Node{ID: 13, Weight: 1}), attachChange(13))
	planned := top.Job.Planned
	top = top.AdvanceMigrations(nil, nil, 1, nil)
	joining := kv.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Joining) > 0 }))
	queued := kv.Bucket(slices.IndexFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool { return len(s.Queued) > 0 }))
	next, ok := top.RenewEpochs([]topology.EpochRenewal{{Bucket: joining, Epoch: top.ReplicaSets[joining].Epoch}, {Bucket: queued, Epoch: top.ReplicaSets[queued].Epoch}})
	if !ok {
		t.Fatal("the buckets were not renewed")
	}
	n13, _ := next.Node(13)
	if s := next.ReplicaSets[joining]; s.Epoch != next.Epoch || len(s.Joining)+len(s.Queued) > 0 || !slices.Equal(s.PendingDelete, []kv.Seat{n13.Seat}) || !slices.Equal(s.Replicas, top.ReplicaSets[joining].Replicas) {
		t.Errorf("%+v", s)
	}
	if s := next.ReplicaSets[queued]; s.Epoch != next.Epoch || len(s.Queued) == 0 {
		t.Errorf("%+v", s)
	}
	if before, after := top.CountDeferred(), next.CountDeferred(); before != 0 || after != 1 {
		t.Errorf("got %d deferred buckets before and %d after, want 0 and 1", before, after)
	}
	next = mustFinishJob(t, next, nil)
	if h := next.JobHistory[0]; h.Outcome != topology.JobDone || h.Migrated != planned {
		t.Errorf("planned %+v: %+v", planned, h)
	}
}

// A recovery ends with a job exactly if the survivors can hold more replicas than the buckets have, and no node is
// awaited. The deletes in a bucket leave tombstones only if it may have lost data and a merge can use them.
func TestRecoverRestoresReplicasAndRecordsLoss(t *testing.T) {
	const suspect, lost, exact = 0, 1, 2
	const backupMergeLevel = 7
	for _, level := range []int{backupMergeLevel - 1, backupMergeLevel} {
		for _, replicas := range [][]kv.NodeID{{2}, {2, 3}} {
			for _, awaitsOthers := range []bool{false, true} {
				top := growCluster(t, newSingleNode(t, 3, 2, 2), 2, 3, 4)
				top.RaisedLevel = level
				s := topology.Survival{
					Survivors: []kv.NodeID{2, 3}, Suspect: []kv.Bucket{suspect}, Lost: []kv.Bucket{lost},
					Replicas: slices.Repeat([][]kv.NodeID{replicas}, top.Buckets), Counter: 1,
				}
				s.Holders = s.Replicas
				if late, _ := top.Node(4); awaitsOthers {
					s.Recovery.Awaited = []kv.Seat{late.Seat}
				}
				next, err := top.Recover(s)
				if err != nil {
					t.Fatal(err)
				}
				if needsJob := len(replicas) < len(s.Survivors) && !awaitsOthers; (next.Job != nil) != needsJob {
					t.Errorf("replicas %v, awaits others: %t: got the job %+v", replicas, awaitsOthers, next.Job)
				}
				for b := range kv.Bucket(exact + 1) {
					want := b != exact && level >= backupMergeLevel
					loss := &next.DataLoss
					if loss.RecordsDeletes(b) != want || loss.Precedes(b, next.Epoch) != want ||
						loss.Precedes(b, top.Epoch) {
						t.Errorf("level %d, bucket %d: %+v", level, b, loss)
					}
				}
			}
		}
	}
}
