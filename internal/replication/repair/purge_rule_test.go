package repair_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/test/nodetest"
)

func strideBallot(strides uint64, seat kv.Seat) kv.Ballot {
	return kv.MakeBallot(strides*kv.Stride, seat)
}

// acceptOn stores a value of the key "k" on some nodes. An empty value is a tombstone.
func (c *cluster) acceptOn(t *testing.T, value string, b kv.Ballot, nodes ...int) {
	t.Helper()
	for _, i := range nodes {
		if s := c.Accept(t, c.Nodes[i], "k", value, b); s != replica.OK {
			t.Fatalf("node %d did not accept %q: status %d", i, value, s)
		}
	}
}

// readWithout reads the key "k" through one node while another is unreachable.
func (c *cluster) readWithout(t *testing.T, reader, down int) string {
	t.Helper()
	c.Nodes[down].Unreachable.Store(true)
	defer c.Nodes[down].Unreachable.Store(false)
	r := nodetest.RunOps(c.Nodes[reader].Coordinator, kv.Op{Kind: kv.Get, Key: []byte("k"), NoRedirect: true})[0]
	if r.Status != kv.OK && r.Status != kv.Miss {
		t.Fatalf("the read failed: %+v", r)
	}
	return string(r.Item.Value)
}

// A delete and an append have each reached one replica. The third has missed the key, and has purged others.
func TestUnchosenTombstoneCausesNoMiss(t *testing.T) {
	c := newCluster(t, 3, 16)
	c.acceptOn(t, "v", strideBallot(1, 1), 0, 1)
	c.acceptOn(t, "", strideBallot(3, 2), 1)
	c.acceptOn(t, "v+", strideBallot(5, 1), 0)
	if err := c.Nodes[2].Local.RaiseMinBallot(c.NewCall("k").Bucket, strideBallot(4, 3)); err != nil {
		t.Fatal(err)
	}
	c.sweepAll(t)
	if first, second := c.readWithout(t, 1, 0), c.readWithout(t, 0, 2); first != second {
		t.Errorf("two reads returned %q and %q", first, second)
	}
}

// delayedPrepare is a replica that calls before when a prepare arrives.
type delayedPrepare struct {
	*replica.Local
	before func()
}

func (d delayedPrepare) Prepare(c *replica.Call) bool {
	d.before()
	return d.Local.Prepare(c)
}

// A replica that has missed a delete returns the deleted value with its promise, and then accepts a later
// value. The other replicas must still return the tombstone to the same prepare.
func TestPurgeDuringPrepareRestoresNoValue(t *testing.T) {
	c := newCluster(t, 3, 16)
	first := c.View().Route(c.NewCall("k").Bucket).Members[0] // It receives the prepare first
	stale := int(first) - 1
	others := []int{(stale + 1) % 3, (stale + 2) % 3}
	c.acceptOn(t, "deleted", strideBallot(1, 1), 0, 1, 2)
	c.acceptOn(t, "", strideBallot(3, 2), others...)
	overtake := sync.OnceFunc(func() {
		c.acceptOn(t, "later", strideBallot(100, 3), stale)
		c.sweepAll(t)
	})
	appender := nodetest.NewCoordinator(coordinator.Config{
		Self:       first,
		Local:      c.Nodes[stale].Local,
		Remote:     func(id kv.NodeID) coordinator.Replica { return delayedPrepare{c.Nodes[id-1].Local, overtake} },
		Topology:   c.View,
		Now:        c.Now.Load,
		MinCounter: 10 * kv.Stride,
		MaxValue:   100,
		Timeout:    time.Minute,
	})
	r := nodetest.RunOps(appender, kv.Op{Kind: kv.Append, Key: []byte("k"), Value: []byte("+")})[0]
	if got := c.readWithout(t, others[0], stale); got != "" {
		t.Errorf("the append returned %v, and the key has the value %q", r.Status, got)
	}
}

// unacknowledgedAccept is a replica whose responses to accepts are lost.
type unacknowledgedAccept struct{ delayedPrepare }

func (u unacknowledgedAccept) Accept(c *replica.Call) bool {
	isDone := u.Local.Accept(c)
	c.Status = replica.Unknown
	c.Err = context.DeadlineExceeded
	return isDone
}

// A set is chosen, deleted and purged before its coordinator learns of that. It must not run again,
// whichever replica starts the purge.
func TestPurgedProposalIsNotRepeated(t *testing.T) {
	for purger := range 3 {
		c := newCluster(t, 3, 16)
		deleteAndPurge := sync.OnceFunc(func() {
			c.acceptOn(t, "", strideBallot(1<<28, 2), 0, 1, 2)
			n := c.Nodes[purger]
			s := sweep.Sweeper{
				Replica:      n.Local,
				Schedule:     n.Local.Sweeps,
				CheckPurge:   n.CanPurge,
				PurgeOnPeers: n.PurgeOnPeers,
				Now:          c.Now.Load,
			}
			if err := s.Sweep(t.Context(), c.NewCall("k").Bucket); err != nil {
				t.Error(err)
			}
			c.wantTombstones(t, 0, 0, 0)
		})
		self := c.View().PrimaryCoordinator(c.View().LocateKey([]byte("k"), new(kv.Placement)))
		setter := nodetest.NewCoordinator(coordinator.Config{
			Self:  self,
			Local: c.Nodes[self-1].Local,
			Remote: func(id kv.NodeID) coordinator.Replica {
				return unacknowledgedAccept{delayedPrepare{c.Nodes[id-1].Local, deleteAndPurge}}
			},
			Topology: c.View,
			Now:      c.Now.Load,
			MaxValue: 100,
			Timeout:  time.Minute,
		})
		r := nodetest.RunOps(setter, kv.Op{Kind: kv.Set, Key: []byte("k"), Value: []byte("v")})[0]
		if got := c.readWithout(t, 0, 1); got != "" || r.Status != kv.InDoubt {
			t.Errorf("purger %d: the set returned %v, and the key has the value %q", purger, r.Status, got)
		}
	}
}

// Repair replaces the tombstone that a later record blocks.
func TestTombstonesOfDifferentBallotsArePurged(t *testing.T) {
	c := newCluster(t, 3, 16)
	c.acceptOn(t, "", strideBallot(1, 1), 0)
	c.acceptOn(t, "", strideBallot(3, 2), 1, 2)
	c.sweepAll(t)
	c.wantTombstones(t, 1, 1, 1)
	c.RebuildTrees(t)
	c.runPass(t)
	c.sweepAll(t)
	c.wantTombstones(t, 0, 0, 0)
}
