package repair_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"unkai"
	"unkai/internal/datapath/replica"
	"unkai/internal/nodetest"
)

// sweep has one node forget what it may.
func (c *cluster) sweep(t testing.TB, n *nodetest.Node) {
	t.Helper()
	s := replica.Sweeper{
		Replica: n.Local, CheckPurge: n.CanPurge, Now: func() int64 { return c.Now.Load() },
		Expire: func([][]byte) {}, OnError: func(_ unkai.Bucket, err error) { t.Error(err) },
	}
	for b := range c.Topology.Load().Buckets {
		if err := s.Sweep(t.Context(), unkai.Bucket(b)); err != nil {
			t.Fatal(err)
		}
	}
}

func (c *cluster) sweepAll(t testing.TB) {
	t.Helper()
	for _, n := range c.Nodes {
		c.sweep(t, n)
	}
}

// tombstones are those that each node holds.
func (c *cluster) tombstones() (out []int64) {
	for _, n := range c.Nodes {
		out = append(out, n.Engine.Stats().Tombstones)
	}
	return out
}

func (c *cluster) wantTombstones(t testing.TB, want ...int64) {
	t.Helper()
	if got := c.tombstones(); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("tombstones: %v, want %v", got, want)
	}
}

// wantGone complains if a key is there for anybody.
func (c *cluster) wantGone(t testing.TB, key string) {
	t.Helper()
	for _, n := range c.Nodes {
		r := nodetest.RunOps(n.Coordinator, unkai.Op{Kind: unkai.Get, Key: []byte(key)})[0]
		if r.Status != unkai.Miss {
			t.Errorf("%s at node %v: %+v", key, n.ID, r)
		}
	}
}

func remove(key string) unkai.Op { return unkai.Op{Kind: unkai.Delete, Key: []byte(key)} }

// Nothing of the messages that were sent before a purge can bring a key back.
func TestPurgedEverywhere(t *testing.T) {
	c := newCluster(t, 3, 16)
	nodetest.RunOps(c.Nodes[0].Coordinator, set("k", "v"))
	was := c.StoredRecord(t, c.Nodes[0], "k")
	nodetest.RunOps(c.Nodes[0].Coordinator, remove("k"))
	gone := c.StoredRecord(t, c.Nodes[0], "k")
	c.sweepAll(t)
	c.wantTombstones(t, 0, 0, 0)
	for _, n := range c.Nodes {
		for _, b := range []unkai.Ballot{was.Ballot, was.Ballot.Heir(), gone.Ballot - 1} {
			if s := c.Accept(t, n, "k", "late", b); s != replica.Rejected {
				t.Errorf("node %v: an accept of %v came after the purge of %v: %d", n.ID, b, gone.Ballot, s)
			}
		}
		late := c.NewCall("k")
		late.Ballot, late.RecordEpoch, late.Item = was.Ballot, was.Epoch, was.Item
		if n.Local.Install(late); late.Status != replica.Rejected {
			t.Errorf("node %v: installed what was purged: %+v", n.ID, late)
		}
	}
	c.wantGone(t, "k")
	if r := nodetest.RunOps(c.Nodes[2].Coordinator, set("k", "again"))[0]; r.Status != unkai.OK {
		t.Errorf("%+v", r)
	}
}

// While a replica is away nothing is forgotten; when it is back, and has been told, all is.
func TestNoPurgeWhileOneIsAway(t *testing.T) {
	c := newCluster(t, 3, 16)
	for i := range 50 {
		nodetest.RunOps(c.Nodes[0].Coordinator, set(fmt.Sprint("k", i), "v"))
	}
	c.Nodes[2].Unreachable.Store(true)
	for i := range 50 {
		nodetest.RunOps(c.Nodes[0].Coordinator, remove(fmt.Sprint("k", i)))
	}
	c.sweepAll(t)
	c.wantTombstones(t, 50, 50, 0)
	c.Nodes[2].Unreachable.Store(false)
	c.Nodes[2].DropsBucketRPCs.Store(true)
	c.sweepAll(t)
	c.wantTombstones(t, 50, 50, 0)
	c.Nodes[2].DropsBucketRPCs.Store(false)
	c.sweepAll(t) // it holds what was deleted
	c.wantTombstones(t, 50, 50, 0)
	c.RebuildTrees(t)
	c.pass(t)
	c.wantTombstones(t, 50, 50, 50)
	c.sweepAll(t)
	c.wantTombstones(t, 0, 0, 0)
	for i := range 50 {
		c.wantGone(t, fmt.Sprint("k", i))
	}
}

// A replica that has purged is level for the others: nobody gives it back what it has
// forgotten, and they can forget it too.
func TestOnePurgesFirst(t *testing.T) {
	c := newCluster(t, 3, 16)
	c.RebuildTrees(t)
	nodetest.RunOps(c.Nodes[0].Coordinator, set("k", "v"), remove("k"), set("other", "v"), remove("other"))
	c.sweep(t, c.Nodes[1])
	c.wantTombstones(t, 2, 0, 2)
	c.pass(t)
	c.wantTombstones(t, 2, 0, 2)
	c.sweepAll(t)
	c.wantTombstones(t, 0, 0, 0)
	c.wantGone(t, "k")
}

// One that has nothing of the key, because it never had, must have a floor above the
// tombstone before the others forget it: a late message could come to it alone.
func TestPurgeNeedsAFloorWhereNothingIs(t *testing.T) {
	c := newCluster(t, 3, 16)
	for _, n := range c.Nodes[:2] {
		c.Accept(t, n, "k", "v", unkai.MakeBallot(5*unkai.Stride, 1))
		c.Accept(t, n, "k", "", unkai.MakeBallot(6*unkai.Stride, 1))
	}
	c.sweepAll(t)
	c.wantTombstones(t, 1, 1, 0)
	if s := c.Accept(t, c.Nodes[2], "k", "v", unkai.MakeBallot(5*unkai.Stride, 1)); s != replica.OK {
		t.Fatalf("a late accept: %d", s)
	}
	c.wantGone(t, "k")
	c.sweepAll(t)
	c.wantTombstones(t, 0, 0, 0)
}

// A bucket on its way forgets nothing.
func TestNoPurgeOnTheWay(t *testing.T) {
	c := newCluster(t, 3, 16)
	nodetest.RunOps(c.Nodes[0].Coordinator, set("k", "v"), remove("k"))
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

// Records that only promise go at once, and the promises stay.
func TestPromisesAreSwept(t *testing.T) {
	c := newCluster(t, 3, 16)
	c.Nodes[1].Unreachable.Store(true) // nobody has to be asked
	promise := unkai.MakeBallot(7*unkai.Stride, 2)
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
		t.Errorf("accepted what was promised not to be: %d", s)
	}
	if s := c.Accept(t, c.Nodes[0], "k", "v", promise); s != replica.OK {
		t.Errorf("what it was promised for: %d", s)
	}
}

// A round that does not know whether its value was accepted must not take it that
// there was none because there is nothing left: it was seen, deleted and forgotten.
func TestNothingIsNoProof(t *testing.T) {
	c := newCluster(t, 3, 16)
	nodetest.RunOps(c.Nodes[0].Coordinator, set("k", "1"))
	first := c.Nodes[0]
	meanwhile := func() {
		first.OnLostAccept.Store(nil)
		if r := nodetest.RunOps(c.Nodes[1].Coordinator, unkai.Op{Kind: unkai.Get, Key: []byte("k")})[0]; string(r.Item.Value) != "2" {
			t.Fatalf("the other accepts have not arrived: %+v", r)
		}
		nodetest.RunOps(c.Nodes[1].Coordinator, remove("k"))
		c.sweepAll(t)
		c.wantTombstones(t, 0, 0, 0)
	}
	left := 2
	lossy := func() {
		if left--; left == 0 {
			meanwhile()
		}
	}
	first.OnLostAccept.Store(&lossy)
	r := nodetest.RunOps(first.Coordinator, unkai.Op{Kind: unkai.Increment, Key: []byte("k"), Delta: 1})[0]
	if r.Status != unkai.InDoubt {
		t.Errorf("somebody has seen what it did, and it says %+v", r)
	}
}

// What one replica has forgotten and the others have not yet is no difference: they
// would only wait for each other's next sweep.
func TestPurgedByOneIsEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		for i := range 50 {
			nodetest.RunOps(c.Nodes[0].Coordinator, set(fmt.Sprint("k", i), "v"))
			nodetest.RunOps(c.Nodes[0].Coordinator, remove(fmt.Sprint("k", i)))
		}
		c.sweep(t, c.Nodes[1])
		c.wantTombstones(t, 50, 0, 50)
		stop := c.run(t)
		defer stop()
		c.request(t, 9, nil)
		equal, all := c.ended(t, 9)
		if equal.Len() != 16 {
			t.Errorf("%d buckets are equal: %+v", equal.Len(), all)
		}
		var sent, rounds int64
		for _, a := range all {
			sent, rounds = sent+a.Sent, rounds+a.Rounds
		}
		for _, n := range c.Nodes {
			if s := n.Stats(); s.Unreconciled > 0 {
				t.Errorf("node %v takes %d keys for unreconciled", n.ID, s.Unreconciled)
			}
		}
		if sent+rounds > 0 {
			t.Errorf("%d records were sent, and %d rounds", sent, rounds)
		}
		c.wantTombstones(t, 50, 0, 50)
	})
}

// But what differs beside it is repaired.
func TestPurgedByOneHidesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		for i := range 50 {
			nodetest.RunOps(c.Nodes[0].Coordinator, set(fmt.Sprint("k", i), "v"))
			nodetest.RunOps(c.Nodes[0].Coordinator, remove(fmt.Sprint("k", i)))
		}
		c.sweep(t, c.Nodes[1])
		c.Nodes[1].Unreachable.Store(true)
		nodetest.RunOps(c.Nodes[0].Coordinator, set("missed", "v"))
		c.Nodes[1].Unreachable.Store(false)
		stop := c.run(t)
		defer stop()
		c.request(t, 9, nil)
		if equal, all := c.ended(t, 9); equal.Len() != 16 {
			t.Errorf("%+v", all)
		}
		if r := c.StoredRecord(t, c.Nodes[1], "missed"); r.Ballot == 0 {
			t.Error("what one replica missed was not sent to it")
		}
	})
}
