package repair_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/datapath/replica"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// Replicas with random differences converge, and no chosen value is replaced by an older one.
func TestReplicasBecomeEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for seed := range testenv.ByTier[uint64](3, 10) {
			c := newCluster(t, 3, 16)
			all := c.divergeReplicas(t, rand.New(rand.NewPCG(seed, 1)), testenv.ByTier(500, 2000))
			c.RebuildTrees(t)
			if c.DifferingBuckets() == 0 {
				t.Fatal("replicas do not differ before the repair")
			}
			for range 3 {
				c.runPass(t)
			}
			c.checkEqual(t, all)
			if n := &c.Nodes[0].Counters; n.Installed.Load()+n.Sent.Load() == 0 || n.Rounds.Load() == 0 {
				t.Errorf("seed %d: %d records installed, %d sent, %d rounds", seed, n.Installed.Load(), n.Sent.Load(), n.Rounds.Load())
			}
		}
	})
}

// acceptCounts holds the number of replicas that accepted each version of a key.
type acceptCounts map[version]int

type version struct {
	epoch  kv.Epoch
	ballot kv.Ballot
	value  string
}

// divergeReplicas makes the replicas accept and promise random ballots in two epochs.
func (c *cluster) divergeReplicas(t *testing.T, r *rand.Rand, keys int) map[string]acceptCounts {
	t.Helper()
	all := map[string]acceptCounts{}
	accept := func(name string) {
		for i := range keys {
			key := fmt.Sprint("key", i)
			if all[key] == nil {
				all[key] = acceptCounts{}
			}
			for range r.IntN(3) {
				b := kv.MakeBallot(1+r.Uint64N(1<<30), kv.Seat(1+r.IntN(3)))
				v := version{c.NewCall(key).Epoch, b, fmt.Sprint(name, b)}
				if r.IntN(3) == 0 {
					v.value = ""
				}
				for _, n := range c.Nodes {
					if r.IntN(3) > 0 && c.Accept(t, n, key, v.value, b) == replica.OK {
						all[key][v]++
					}
				}
			}
			if r.IntN(4) == 0 {
				p := c.NewCall(key)
				p.Ballot = kv.MakeBallot(1+r.Uint64N(1<<31), 3)
				c.Nodes[r.IntN(3)].Local.Prepare(p)
			}
		}
	}
	accept("old")
	top := *c.Topology.Load()
	top.Epoch++
	top.ReplicaSets = append(top.ReplicaSets[:0:0], top.ReplicaSets...)
	for b := range top.ReplicaSets {
		top.ReplicaSets[b].Epoch = top.Epoch
	}
	c.SetTopology(t, top)
	accept("new")
	return all
}

// checkEqual fails the test if a key differs between replicas, is older than a chosen version, or
// has a value that was never written.
func (c *cluster) checkEqual(t *testing.T, all map[string]acceptCounts) {
	t.Helper()
	if n := c.DifferingBuckets(); n != 0 {
		t.Errorf("%d buckets still differ", n)
	}
	for key, counts := range all {
		first := c.StoredRecord(t, c.Nodes[0], key)
		for _, n := range c.Nodes[1:] {
			if got := c.StoredRecord(t, n, key); got.Ballot != first.Ballot || string(got.Item.Value) != string(first.Item.Value) {
				t.Errorf("%s is %q at %v here and %q at %v there", key, first.Item.Value, first.Ballot, got.Item.Value, got.Ballot)
			}
		}
		known, chosen := false, false
		for v, n := range counts {
			known, chosen = known || v.value == string(first.Item.Value), chosen || n >= 2
			if n >= 2 && isNewer(v, first.Epoch, first.Ballot) {
				t.Errorf("%s is %q at %v of epoch %d, and %q was chosen at %v of epoch %d", key, first.Item.Value, first.Ballot, first.Epoch, v.value, v.ballot, v.epoch)
			}
		}
		if !known && (chosen || first.Item.Exists()) {
			t.Errorf("%s is %q, which was never written", key, first.Item.Value)
		}
	}
}

func isNewer(v version, e kv.Epoch, b kv.Ballot) bool {
	return register.State{Accepted: v.ballot, Epoch: v.epoch}.IsNewerThan(e, b)
}

func setOp(key, value string) kv.Op {
	return kv.Op{Kind: kv.Set, Key: []byte(key), Value: []byte(value)}
}

// Repair gives a node the writes that it missed within seconds of its return.
func TestReturningNodeCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 256)
		keys := testenv.ByTier(300, 10_000)
		for i := range 2 * keys {
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp(fmt.Sprint("key", i), "before"))
		}
		stop := c.startRepairers(t)
		defer stop()
		time.Sleep(5 * time.Second)
		down := c.Nodes[2]
		down.Unreachable.Store(true)
		for i := range keys {
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp(fmt.Sprint("key", i), "after"))
		}
		time.Sleep(5 * time.Second)
		if c.DifferingBuckets() == 0 {
			t.Fatal("the node missed no writes")
		}
		bytes, returnedAt := c.Bytes.Load(), time.Now().UnixMilli()
		down.Unreachable.Store(false)
		time.Sleep(5 * time.Second)
		if n := c.DifferingBuckets(); n != 0 {
			t.Errorf("%d buckets still differ", n)
		}
		for i := range keys {
			if v := c.StoredRecord(t, down, fmt.Sprint("key", i)).Item.Value; string(v) != "after" {
				t.Fatalf("key%d is %q", i, v)
			}
		}
		t.Logf("%d bytes were exchanged", c.Bytes.Load()-bytes)
		at := c.Nodes[c.Topology.Load().Route(0).Members[0]-1].Verified(0)
		if at < returnedAt {
			t.Errorf("bucket 0 was verified %d ms before the return, and not since", returnedAt-at)
		}
	})
}

// startRepairers runs every node's Repairer until stop is called.
func (c *cluster) startRepairers(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{}, len(c.Nodes))
	for _, n := range c.Nodes {
		go func() {
			n.Run(ctx)
			done <- struct{}{}
		}()
	}
	return func() {
		cancel()
		for range c.Nodes {
			<-done
		}
	}
}
