package repair_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/test/nodetest"
)

// sweepNode purges all the tombstones that one node may purge.
func (c *cluster) sweepNode(t testing.TB, n *nodetest.Node) {
	t.Helper()
	s := sweep.Sweeper{
		Replica: n.Local, Schedule: n.Local.Sweeps, CheckPurge: n.CanPurge, Now: func() int64 { return c.Now.Load() },
		Expire: func([][]byte) {}, OnError: func(_ kv.Bucket, err error) { t.Error(err) },
	}
	for b := range c.Topology.Load().Buckets {
		if err := s.Sweep(t.Context(), kv.Bucket(b)); err != nil {
			t.Fatal(err)
		}
	}
}

func (c *cluster) sweepAll(t testing.TB) {
	t.Helper()
	for _, n := range c.Nodes {
		c.sweepNode(t, n)
	}
}

func (c *cluster) tombstoneCounts() (out []int64) {
	for _, n := range c.Nodes {
		out = append(out, n.Engine.Stats().Tombstones)
	}
	return out
}

func (c *cluster) wantTombstones(t testing.TB, want ...int64) {
	t.Helper()
	if got := c.tombstoneCounts(); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("tombstones: %v, want %v", got, want)
	}
}

// wantMiss fails the test unless a read of the key misses on every node.
func (c *cluster) wantMiss(t testing.TB, key string) {
	t.Helper()
	for _, n := range c.Nodes {
		r := nodetest.RunOps(n.Coordinator, kv.Op{Kind: kv.Get, Key: []byte(key)})[0]
		if r.Status != kv.Miss {
			t.Errorf("%s at node %v: %+v", key, n.ID, r)
		}
	}
}

func deleteOp(key string) kv.Op { return kv.Op{Kind: kv.Delete, Key: []byte(key)} }

func TestDelayedMessagesCannotRestorePurgedKey(t *testing.T) {
	c := newCluster(t, 3, 16)
	nodetest.RunOps(c.Nodes[0].Coordinator, setOp("k", "v"))
	original := c.StoredRecord(t, c.Nodes[0], "k")
	nodetest.RunOps(c.Nodes[0].Coordinator, deleteOp("k"))
	tombstone := c.StoredRecord(t, c.Nodes[0], "k")
	c.sweepAll(t)
	c.wantTombstones(t, 0, 0, 0)
	for _, n := range c.Nodes {
		for _, b := range []kv.Ballot{original.Ballot, original.Ballot.Heir(), tombstone.Ballot - 1} {
			if s := c.Accept(t, n, "k", "late", b); s != replica.Rejected {
				t.Errorf("node %v: an accept of %v came after the purge of %v: %d", n.ID, b, tombstone.Ballot, s)
			}
		}
		late := c.NewCall("k")
		late.Ballot, late.RecordEpoch, late.Item = original.Ballot, original.Epoch, original.Item
		if n.Local.Install(late); late.Status != replica.Rejected {
			t.Errorf("node %v: installed a purged record: %+v", n.ID, late)
		}
	}
	c.wantMiss(t, "k")
	if r := nodetest.RunOps(c.Nodes[2].Coordinator, setOp("k", "again"))[0]; r.Status != kv.OK {
		t.Errorf("%+v", r)
	}
}

// Tombstones stay until the replica that was down has returned and been repaired.
func TestNoPurgeWhileReplicaIsDown(t *testing.T) {
	c := newCluster(t, 3, 16)
	for i := range 50 {
		nodetest.RunOps(c.Nodes[0].Coordinator, setOp(fmt.Sprint("k", i), "v"))
	}
	c.Nodes[2].Unreachable.Store(true)
	for i := range 50 {
		nodetest.RunOps(c.Nodes[0].Coordinator, deleteOp(fmt.Sprint("k", i)))
	}
	c.sweepAll(t)
	c.wantTombstones(t, 50, 50, 0)
	c.Nodes[2].Unreachable.Store(false)
	c.Nodes[2].DropsBucketRPCs.Store(true)
	c.sweepAll(t)
	c.wantTombstones(t, 50, 50, 0)
	c.Nodes[2].DropsBucketRPCs.Store(false)
	c.sweepAll(t) // the third node still has the deleted values
	c.wantTombstones(t, 50, 50, 0)
	c.RebuildTrees(t)
	c.runPass(t)
	c.wantTombstones(t, 50, 50, 50)
	c.sweepAll(t)
	c.wantTombstones(t, 0, 0, 0)
	for i := range 50 {
		c.wantMiss(t, fmt.Sprint("k", i))
	}
}

// A replica that purges first does not get its tombstones back, and does not block the others'
// purge.
func TestRepairDoesNotRestorePurgedTombstones(t *testing.T) {
	c := newCluster(t, 3, 16)
	c.RebuildTrees(t)
	nodetest.RunOps(c.Nodes[0].Coordinator, setOp("k", "v"), deleteOp("k"), setOp("other", "v"), deleteOp("other"))
	c.sweepNode(t, c.Nodes[1])
	c.wantTombstones(t, 2, 0, 2)
	c.runPass(t)
	c.wantTombstones(t, 2, 0, 2)
	c.sweepAll(t)
	c.wantTombstones(t, 0, 0, 0)
	c.wantMiss(t, "k")
}

// A replica that never had the key blocks the purge until its minimum ballot covers the tombstone.
// Otherwise it could accept a delayed message.
func TestPurgeRequiresMinBallotOnEmptyReplica(t *testing.T) {
	c := newCluster(t, 3, 16)
	for _, n := range c.Nodes[:2] {
		c.Accept(t, n, "k", "v", kv.MakeBallot(5*kv.Stride, 1))
		c.Accept(t, n, "k", "", kv.MakeBallot(6*kv.Stride, 1))
	}
	c.sweepAll(t)
	c.wantTombstones(t, 1, 1, 0)
	if s := c.Accept(t, c.Nodes[2], "k", "v", kv.MakeBallot(5*kv.Stride, 1)); s != replica.OK {
		t.Fatalf("a late accept: %d", s)
	}
	c.wantMiss(t, "k")
	c.sweepAll(t)
	c.wantTombstones(t, 0, 0, 0)
}

func TestNoPurgeDuringMigration(t *testing.T) {
	c := newCluster(t, 3, 16)
	nodetest.RunOps(c.Nodes[0].Coordinator, setOp("k", "v"), deleteOp("k"))
	top := *c.Topology.Load()
	top.Epoch++
	top.ReplicaSets = append(top.ReplicaSets[:0:0], top.ReplicaSets...)
	for b := range top.ReplicaSets {
		top.ReplicaSets[b].Epoch, top.ReplicaSets[b].Joining = top.Epoch, top.ReplicaSets[b].Replicas
	}
	c.SetTopology(t, top)
	c.sweepAll(t)
	c.wantTombstones(t, 1, 1, 1)
}

// Records that hold only a promise are purged immediately, and the promise stays in force.
func TestPromisesAreSwept(t *testing.T) {
	c := newCluster(t, 3, 16)
	c.Nodes[1].Unreachable.Store(true) // no other replica is needed
	promise := kv.MakeBallot(7*kv.Stride, 2)
	p := c.NewCall("k")
	p.Ballot = promise
	if c.Nodes[0].Local.Prepare(p); p.Status != replica.OK {
		t.Fatalf("%+v", p)
	}
	c.sweepAll(t)
	if s := c.Nodes[0].Engine.Stats(); s.Promises != 0 {
		t.Errorf("%+v", s)
	}
	if s := c.Accept(t, c.Nodes[0], "k", "v", promise-1); s != replica.Rejected {
		t.Errorf("accept below the promise: got status %d, want Rejected", s)
	}
	if s := c.Accept(t, c.Nodes[0], "k", "v", promise); s != replica.OK {
		t.Errorf("accept at the promised ballot: got status %d, want OK", s)
	}
}

// A round that lost its accept responses must not conclude from a missing record that it had no
// effect. Its value may have been read, deleted and purged.
func TestWriteStaysInDoubtAfterPurge(t *testing.T) {
	c := newCluster(t, 3, 16)
	nodetest.RunOps(c.Nodes[0].Coordinator, setOp("k", "1"))
	first := c.Nodes[0]
	deleteAndPurge := func() {
		first.OnLostAccept.Store(nil)
		if r := nodetest.RunOps(c.Nodes[1].Coordinator, kv.Op{Kind: kv.Get, Key: []byte("k")})[0]; string(r.Item.Value) != "2" {
			t.Fatalf("the other accepts have not arrived: %+v", r)
		}
		nodetest.RunOps(c.Nodes[1].Coordinator, deleteOp("k"))
		c.sweepAll(t)
		c.wantTombstones(t, 0, 0, 0)
	}
	left := 2
	onLostAccept := func() {
		if left--; left == 0 {
			deleteAndPurge()
		}
	}
	first.OnLostAccept.Store(&onLostAccept)
	r := nodetest.RunOps(first.Coordinator, kv.Op{Kind: kv.Increment, Key: []byte("k"), Delta: 1})[0]
	if r.Status != kv.InDoubt {
		t.Errorf("got %+v for a write that a client has read, want InDoubt", r)
	}
}

// Tombstones that only one replica has purged are not a difference. The others purge them in their
// next sweep.
func TestPartlyPurgedTombstonesCountAsEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		for i := range 50 {
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp(fmt.Sprint("k", i), "v"))
			nodetest.RunOps(c.Nodes[0].Coordinator, deleteOp(fmt.Sprint("k", i)))
		}
		c.sweepNode(t, c.Nodes[1])
		c.wantTombstones(t, 50, 0, 50)
		stop := c.startRepairers(t)
		defer stop()
		c.startRepair(t, 9, nil)
		equal, reports := c.waitForRepair(t, 9)
		if equal.Len() != 16 {
			t.Errorf("%d buckets are equal: %+v", equal.Len(), reports)
		}
		var sent, rounds int64
		for _, report := range reports {
			sent, rounds = sent+report.Sent, rounds+report.Rounds
		}
		for _, n := range c.Nodes {
			if s := n.Stats(); s.Unreconciled > 0 {
				t.Errorf("node %v reports %d unreconciled keys, want 0", n.ID, s.Unreconciled)
			}
		}
		if sent+rounds > 0 {
			t.Errorf("%d records were sent, and %d rounds", sent, rounds)
		}
		c.wantTombstones(t, 50, 0, 50)
	})
}

func TestPartlyPurgedTombstonesDoNotHideDifferences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		for i := range 50 {
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp(fmt.Sprint("k", i), "v"))
			nodetest.RunOps(c.Nodes[0].Coordinator, deleteOp(fmt.Sprint("k", i)))
		}
		c.sweepNode(t, c.Nodes[1])
		c.Nodes[1].Unreachable.Store(true)
		nodetest.RunOps(c.Nodes[0].Coordinator, setOp("missed", "v"))
		c.Nodes[1].Unreachable.Store(false)
		stop := c.startRepairers(t)
		defer stop()
		c.startRepair(t, 9, nil)
		if equal, reports := c.waitForRepair(t, 9); equal.Len() != 16 {
			t.Errorf("%+v", reports)
		}
		if r := c.StoredRecord(t, c.Nodes[1], "missed"); r.Ballot == 0 {
			t.Error("the missed write was not repaired")
		}
	})
}
