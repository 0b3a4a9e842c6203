package coordinator_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/test/peertest"
)

// setNamespaceW requires writes to keys with the prefix to reach w replicas.
func (c *cluster) setNamespaceW(t *testing.T, prefix string, w int) {
	t.Helper()
	next, err := c.Nodes[0].KnownTopology().UpdateNamespace([]byte(prefix), topology.NamespaceUpdate{R: 1, W: w}, 0)
	if err == nil {
		err = next.Seal()
	}
	if err != nil {
		t.Fatal(err)
	}
	for i := range c.Nodes {
		c.Nodes[i].OwnTopology.Store(&next)
	}
}

// If a namespace's W exceeds the cluster's, an acknowledged write is on that many replicas, even if
// some responded late or had promised a higher ballot.
func TestNamespaceWriteReachesRequiredReplicas(t *testing.T) {
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, seed, 0.1)
			c.setNamespaceW(t, "k", 3)
			acknowledged := 0
			for i := range 60 {
				// Switch coordinators every few operations.
				res := runOps(c.Nodes[i/7%3].Coordinator, incr("k"))[0]
				if res.Status != kv.OK {
					continue
				}
				acknowledged++
				for n, e := range c.engines[:3] {
					e.mu.Lock()
					got := e.records["k"].Item.CAS
					e.mu.Unlock()
					if got != res.Item.CAS {
						t.Errorf("seed %d, change %d: replica %d does not hold it", seed, i, n+1)
					}
				}
			}
			if acknowledged < 40 {
				t.Errorf("seed %d: %d of 60 changes were acknowledged", seed, acknowledged)
			}
			time.Sleep(10 * time.Second) // Let delayed messages arrive
		})
	}
}

// With too few live replicas for the namespace, a write is definitely not applied. Reads, and
// writes to other keys, succeed.
func TestTooFewReplicasForANamespace(t *testing.T) {
	c := newCluster(t, 1, 0)
	c.setNamespaceW(t, "k", 3)
	down := false
	node := c.Nodes[0].NewCoordinator(coordinator.Config{
		Peers: peertest.PeersWith(clusterSize, nodestate.Down, func(id kv.NodeID) bool { return id == 3 && down }),
		Remote: func(id kv.NodeID) coordinator.Replica {
			if id == 3 && down {
				return nil
			}
			return c.localReplica(id)
		},
	})
	if res := runOps(node, set("k", "1"), set("other", "1")); res[0].Status != kv.OK || res[1].Status != kv.OK {
		t.Fatal(res)
	}
	down = true
	for _, op := range []kv.Op{set("k", "2"), incr("k")} {
		if res := runOps(node, op); res[0].Status != kv.Failed || !errors.Is(res[0].Err, coordinator.ErrTooFewReplicas) {
			t.Errorf("%v: status %d, %v", op.Kind, res[0].Status, res[0].Err)
		}
	}
	if res := runOps(node, get("k"), incr("other")); formatResult(res[0]) != "ok 1" || res[1].Status != kv.OK {
		t.Errorf("%s, %s", formatResult(res[0]), formatResult(res[1]))
	}
	down = false
	if res := runOps(node, incr("k"), get("k")); formatResult(res[1]) != "ok 2" {
		t.Errorf("after the replica returned: %s", formatResult(res[1]))
	}
}
