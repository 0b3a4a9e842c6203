package repair_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/replication/repair"
	"unkai/internal/test/nodetest"
)

// Idle nodes send few requests, but a missed write is still found quickly, whether the leader or
// another replica missed it.
func TestIdleNodesRarelyCompare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 64)
		for i := range 1000 {
			nodetest.RunOps(c.Nodes[0].Coordinator, setOp(fmt.Sprint("key", i), "v"))
		}
		stop := c.startRepairers(t)
		defer stop()
		time.Sleep(10 * time.Second)
		if c.DifferingBuckets() != 0 {
			t.Fatal("replicas differ")
		}
		before := c.Requests.Load()
		time.Sleep(5 * time.Minute)
		// Each of the three nodes calls two peers twice a minute.
		if requests := c.Requests.Load() - before; requests > 3*2*2*5+6 || requests < 3*2*2*5-6 {
			t.Errorf("got %d requests in five minutes, want about 60", requests)
		}
		for i := range c.Topology.Load().Buckets {
			if ago := time.Now().UnixMilli() - c.leader(kv.Bucket(i)).Verified(kv.Bucket(i)); ago > 31_000 {
				t.Errorf("bucket %d was found equal %d ms ago", i, ago)
			}
		}
		for missed := range 3 {
			key := fmt.Sprint("missed by ", missed)
			for i, n := range c.Nodes {
				if i != missed {
					c.Accept(t, n, key, "new", kv.MakeBallot(1<<40, 1))
				}
			}
			if c.DifferingBuckets() != 1 {
				t.Fatalf("%d buckets differ", c.DifferingBuckets())
			}
			time.Sleep(4 * time.Second)
			if c.DifferingBuckets() != 0 {
				t.Errorf("the write that node %d missed was not repaired", missed+1)
			}
			time.Sleep(10 * time.Second)
		}
	})
}

// leader returns the node that compares a bucket while all replicas are up.
func (c *cluster) leader(b kv.Bucket) *nodetest.Node {
	return c.Nodes[c.Topology.Load().Route(b).Members[0]-1]
}

// A bucket with one replica is verified in every pass, because purging deletes depends on that.
func TestSoleReplicaIsVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 16)
		c.Nodes[0].OnBucketEqual = func(b kv.Bucket, _ kv.Epoch, _ uint64, _ bool) {
			t.Errorf("bucket %d is reported equal, although its records have not been scanned", b)
		}
		for range 3 {
			c.runPass(t)
			for b := range c.Topology.Load().Buckets {
				if ago := time.Now().UnixMilli() - c.Nodes[0].Verified(kv.Bucket(b)); ago != 0 {
					t.Errorf("bucket %d was found equal %d ms ago", b, ago)
				}
			}
			time.Sleep(time.Second)
		}
	})
}

// After a match, a pass sends nothing until an event voids the match. It then compares pair digests if its own
// buckets are unchanged and all replicas can take part, and roots otherwise.
func TestEventsThatVoidPairDigest(t *testing.T) {
	sleep := func(d time.Duration) func(*testing.T, *cluster) { return func(*testing.T, *cluster) { time.Sleep(d) } }
	failOver := func(_ *testing.T, c *cluster) { c.Nodes[0].Timestamp = func() uint64 { return 1 << 40 } }
	for name, tc := range map[string]struct {
		event              func(*testing.T, *cluster)
		wantDigests        int64
		wantRoots, wantNew bool // wantNew means that the pass verifies bucket 0 again
	}{
		"recent match": {event: sleep(repair.PairDigestTTL - 1)},
		"old match":    {event: sleep(repair.PairDigestTTL), wantDigests: 2, wantNew: true},
		"failover":     {event: failOver, wantDigests: 2, wantNew: true},
		"local write": {
			event:     func(t *testing.T, c *cluster) { c.store(t, "k", "v", 5, 1, 2, 3) },
			wantRoots: true, wantNew: true,
		},
		"new epoch": {
			event:     func(t *testing.T, c *cluster) { c.setReplicas(t, 1, 2, 3) },
			wantRoots: true, wantNew: true,
		},
		"requested repair": {
			event:     func(t *testing.T, c *cluster) { c.startRepair(t, 1, []kv.Bucket{0}) },
			wantRoots: true, wantNew: true,
		},
		"peer reports a mismatch": {
			event:       func(_ *testing.T, c *cluster) { c.Nodes[0].HandlePairDigest(2, 0) },
			wantDigests: 1, wantNew: true,
		},
		"peer is down": {
			event:     func(_ *testing.T, c *cluster) { c.Nodes[2].Unreachable.Store(true) },
			wantRoots: true,
		},
		"peer has a new write": {
			event: func(t *testing.T, c *cluster) {
				c.store(t, c.keyInLeaf(0, 0), "v", 5, 3)
				failOver(t, c)
			},
			wantDigests: 2, wantRoots: true,
		},
		"peer has no trees": {
			event: func(t *testing.T, c *cluster) {
				c.Restart(t, 2)
				failOver(t, c)
			},
			wantDigests: 2, wantRoots: true,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, leader := newLedCluster(t)
			c.RebuildTrees(t)
			var digests, roots atomic.Int64
			leader.Timestamp = func() uint64 { return 0 }
			leader.ComparePairDigest = func(_ context.Context, to kv.NodeID, digest uint64) (bool, error) {
				digests.Add(1)
				return c.Nodes[to-1].HandlePairDigest(1, digest), nil
			}
			c.recordRounds()
			leader.Pass(t.Context())
			leader.Pass(t.Context())
			intercept(leader, func(*exchange) { roots.Add(1) })
			digests.Store(0)
			c.Now.Add(1)
			tc.event(t, c)
			leader.Pass(t.Context())
			isNew := leader.Verified(0) == c.Now.Load()
			if digests.Load() != tc.wantDigests || (roots.Load() > 0) != tc.wantRoots || isNew != tc.wantNew {
				t.Errorf("%s: got %d digest calls and %d other requests; verified is %t",
					name, digests.Load(), roots.Load(), isNew)
			}
		})
	}
}

// A pair digest proves nothing about records that a tree omits, or about a replica that is lost.
func TestPairDigestNeedsCompleteTreesAndReplicas(t *testing.T) {
	for _, name := range []string{"intact", "corrupt record", "no trees", "lost replica", "not a replica"} {
		synctest.Test(t, func(t *testing.T) {
			h := newCorruptCluster(t, 3, 2)
			h.setReplicas(t, 1, 2, 3)
			switch name {
			case "corrupt record":
				h.store(t, "k", "v", 5, 2)
				h.corruptKeys("k")
			case "lost replica":
				h.setReplicas(t, 1, 2, lostSeat)
			case "not a replica":
				h.setReplicas(t, 1, 3)
			}
			h.RebuildTrees(t)
			if name == "no trees" {
				h.Restart(t, 1)
			}
			leader, peer := h.Nodes[0], h.Nodes[1]
			var sent atomic.Uint64
			leader.ComparePairDigest = func(_ context.Context, to kv.NodeID, digest uint64) (bool, error) {
				if to == 0 || to == 1 {
					t.Errorf("%s: node 1 has called node %v", name, to)
				}
				sent.Store(digest)
				return true, nil
			}
			peer.ComparePairDigest = func(context.Context, kv.NodeID, uint64) (bool, error) {
				if name != "intact" && name != "lost replica" {
					t.Errorf("%s: node 2 has sent a digest", name)
				}
				return false, nil
			}
			for range 2 {
				leader.Pass(t.Context())
				peer.Pass(t.Context())
			}
			wantMatch := name == "intact" || name == "lost replica"
			if peer.HandlePairDigest(1, sent.Load()) != wantMatch || peer.HandlePairDigest(1, 0) {
				t.Errorf("%s: node 2 has responded wrongly to a digest", name)
			}
			if name == "lost replica" && leader.Verified(0) != 0 {
				t.Error("a bucket with a lost replica is verified")
			}
			if h.setReplicas(t, 1, 2, 3); peer.HandlePairDigest(1, sent.Load()) {
				t.Errorf("%s: a digest of an earlier epoch matches", name)
			}
		})
	}
}
