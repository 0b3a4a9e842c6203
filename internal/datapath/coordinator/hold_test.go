package coordinator_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
)

// demand has so many replicas hold a change of the keys with a prefix before it is answered.
func (c *cluster) demand(t *testing.T, prefix string, w int) {
	t.Helper()
	next, err := c.tops[0].Load().RaiseFeatureLevel(topology.MaxFeatureLevel)
	if err == nil {
		next, err = next.SetNamespace([]byte(prefix), 1, w, 0)
	}
	if err == nil {
		err = next.Seal()
	}
	if err != nil {
		t.Fatal(err)
	}
	for i := range c.tops {
		c.tops[i].Store(&next)
	}
}

// A namespace with a W above the cluster's: what is acknowledged is held by so many replicas, also
// where some of them answered too late or had promised more to somebody else.
func TestANamespaceMayAskForMoreReplicas(t *testing.T) {
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, seed, 0.1)
			c.demand(t, "k", 3)
			acknowledged := 0
			for i := range 60 {
				// Now and then by another one, which takes the key over.
				res := do(c.nodes[i/7%3], incr("k"))[0]
				if res.Status != unkai.OK {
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
			time.Sleep(10 * time.Second) // what is late arrives
		})
	}
}

// Where too few replicas are alive for that a change is refused, and certainly not applied; reads
// are answered, and so are changes of other keys.
func TestTooFewReplicasForANamespace(t *testing.T) {
	c := newCluster(t, 1, 0)
	c.demand(t, "k", 3)
	away := false
	node := coordinator.New(coordinator.Config{
		Self: 1, Local: c.locals[0], Topology: c.tops[0].Load, Now: c.now.Load, MaxValue: 1 << 20, Timeout: time.Second,
		Alive: func(id unkai.NodeID) bool { return id != 3 || !away },
		Remote: func(id unkai.NodeID) coordinator.Replica {
			if id == 3 && away {
				return nil
			}
			return c.nearby(id)
		},
	})
	if res := do(node, set("k", "1"), set("other", "1")); res[0].Status != unkai.OK || res[1].Status != unkai.OK {
		t.Fatal(res)
	}
	away = true
	for _, op := range []unkai.Op{set("k", "2"), incr("k")} {
		if res := do(node, op); res[0].Status != unkai.Failed || !errors.Is(res[0].Err, coordinator.ErrTooFewReplicas) {
			t.Errorf("%v: status %d, %v", op.Kind, res[0].Status, res[0].Err)
		}
	}
	if res := do(node, get("k"), incr("other")); short(res[0]) != "ok 1" || res[1].Status != unkai.OK {
		t.Errorf("%s, %s", short(res[0]), short(res[1]))
	}
	away = false
	if res := do(node, incr("k"), get("k")); short(res[1]) != "ok 2" {
		t.Errorf("with all of them back: %s", short(res[1]))
	}
}
