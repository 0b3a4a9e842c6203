package coordinator_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/test/testenv"
)

// With one replica corrupt and one behind, a read must write the value back to both intact
// replicas. The rounds of repair and of the restorer compete with it, and must not fail it.
func TestReadSucceedsWhileRepairCompetes(t *testing.T) {
	for seed := range testenv.ByTier[uint64](60, 300) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, seed, 0)
			c.noTimeouts = true
			key := c.keyOfFirstNode()
			corrupt, behind, intact := seed%3, (seed+1)%3, (seed+2)%3
			runOps(c.Nodes[0].Coordinator, set(key, "old"))
			time.Sleep(time.Second)
			c.cut[intact][behind] = true
			runOps(c.Nodes[intact].Coordinator, set(key, "new"))
			synctest.Sleep(time.Second)
			c.cut[intact][behind] = false
			c.engines[corrupt].corrupt = true

			var repairs sync.WaitGroup
			for _, n := range c.Nodes[1:3] {
				repairs.Go(func() {
					time.Sleep(time.Duration(seed%10) * time.Millisecond)
					_, _ = n.Coordinator.EnsureKeyReplicated([]byte(key)) // Only the read must succeed
				})
			}
			if res := runOps(c.Nodes[0].Coordinator, get(key))[0]; formatResult(res) != "ok new" {
				t.Errorf("seed %d: got %s (%v)", seed, formatResult(res), res.Err)
			}
			repairs.Wait()
			time.Sleep(time.Second)
		})
	}
}

func TestSoleReplicaReportsCorruption(t *testing.T) {
	h := newSingleNode(time.Second)
	h.engine.corrupt = true
	for _, op := range []kv.Op{get("k"), set("k", "v"), incr("k"), {Kind: kv.Delete, Key: []byte("k")}} {
		if res := h.runOps(op)[0]; res.Status != kv.Failed || !errors.Is(res.Err, store.ErrCorrupt) {
			t.Errorf("%v: got the status %d and the error %v", op.Kind, res.Status, res.Err)
		}
	}
}
