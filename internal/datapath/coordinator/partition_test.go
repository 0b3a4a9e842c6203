package coordinator_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

// A coordinator that sees too few live replicas proposes nothing. The operation is definitely not
// applied and can be retried on another node.
func TestPartitionedCoordinatorLeavesNoDoubt(t *testing.T) {
	for name, change := range map[string]func(string) kv.Op{"set": func(k string) kv.Op { return set(k, "v") }, "incr": incr} {
		c := newCluster(t, 1, 0)
		top := c.Nodes[0].KnownTopology()
		partitioned := false
		node := c.Nodes[0].NewCoordinator(coordinator.Config{
			Peers: peertest.PeersWith(clusterSize, nodestate.Down, func(id kv.NodeID) bool {
				return id != 1 && partitioned
			}),
			Remote: func(id kv.NodeID) coordinator.Replica {
				if partitioned {
					return nil
				}
				return c.localReplica(id)
			},
		})
		key := ""
		for i := 0; key == ""; i++ {
			k := string(rune('a' + i))
			space := top.Space()
			if top.Route(space.Bucket(space.Hash([]byte(k)))).Members[0] == 1 {
				key = k
			}
		}
		if res := runOps(node, set(key, "1")); res[0].Status != kv.OK { // The node now owns the key
			t.Fatal(res[0])
		}
		partitioned = true
		for _, op := range []kv.Op{change(key), get(key)} {
			if res := runOps(node, op); res[0].Status != kv.Failed || !errors.Is(res[0].Err, coordinator.ErrTooFewReplicas) {
				t.Errorf("%s: %v while partitioned: status %d, %v", name, op.Kind, res[0].Status, res[0].Err)
			}
		}
		partitioned = false
		if res := runOps(node, get(key)); formatResult(res[0]) != "ok 1" {
			t.Errorf("%s: afterwards %s", name, formatResult(res[0]))
		}
	}
}

// A NoValue result must not alias the replica call's buffer, which is reused while the response is
// written.
func TestNoValueReadReturnsNoValue(t *testing.T) {
	c := newCluster(t, 1, 0)
	key := c.keyOfFirstNode()
	head := get(key)
	head.NoValue = true
	res := runOps(c.Nodes[0].Coordinator, set(key, "v"))
	if res = append(res, runOps(c.Nodes[0].Coordinator, head)...); res[0].Status != kv.OK ||
		res[1].Status != kv.OK || res[1].Size != 1 || res[1].Item.Value != nil {
		t.Errorf("%+v", res)
	}
}

// Only the coordinator accepts a write before the bucket migrates to other nodes. The coordinator
// must finish the write although it is no longer a replica.
func TestFormerReplicaResolvesInDoubtWrite(t *testing.T) {
	for name, change := range map[string]func(string) kv.Op{"2": incr, "new": func(k string) kv.Op { return set(k, "new") }} {
		synctest.Test(t, func(t *testing.T) {
			c := newClusterOf(t, 1, 0, 4)
			key, after := c.keyOfFirstNode(), *c.Nodes[0].KnownTopology()
			if res := runOps(c.Nodes[0].Coordinator, set(key, "1")); res[0].Status != kv.OK {
				t.Fatal(res[0])
			}
			time.Sleep(time.Second)
			after, err := topologytest.Detach(&after, 1)
			if err != nil {
				t.Fatal(err)
			}
			all := make([]kv.Bucket, after.Buckets)
			for b := range all {
				all[b] = kv.Bucket(b)
			}
			after = after.AdvanceMigrations(all, nil, 1<<16, nil)
			after = after.AdvanceMigrations(nil, all, 1<<16, nil)
			if err := after.Seal(); err != nil {
				t.Fatal(err)
			}
			for i := 1; i < clusterSize; i++ {
				c.Nodes[i].OwnTopology.Store(&after)
			}
			result := make(chan kv.Result)
			go func() { result <- runOps(c.Nodes[0].Coordinator, change(key))[0] }()
			synctest.Wait()
			c.Nodes[0].OwnTopology.Store(&after)
			if res := <-result; res.Status != kv.OK {
				t.Errorf("got %v, want OK", res)
			}
			for _, n := range c.Nodes[1:] {
				res := runOps(n.Coordinator, get(key))
				if formatResult(res[0]) != "ok "+name && !errors.Is(res[0].Err, coordinator.ErrNeedsCoordinator) {
					t.Errorf("afterwards %s: %v", formatResult(res[0]), res[0].Err)
				}
			}
			time.Sleep(10 * time.Second) // Let delayed messages arrive
		})
	}
}

// localReplica returns a node's replica without the simulated network.
func (c *cluster) localReplica(id kv.NodeID) coordinator.Replica { return c.Nodes[id-1].Local }
