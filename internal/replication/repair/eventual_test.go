package repair_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/test/topologytest"
)

// Replicas that were written to during a partition converge and keep every concurrent value.
func TestAlwaysWritableKeysBecomeEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		c.Now.Store(time.Now().AddDate(30, 0, 0).UnixMilli())
		top := topologytest.AddNamespace(c.Topology.Load(), "cart:", 1, 1, c.Now.Load())
		c.Topology.Store(top)
		r := rand.New(rand.NewPCG(1, 2))
		writersByKey := map[string]int{} // bit mask of the nodes that wrote the key
		for writer := range 3 {
			for i := range c.Nodes {
				c.Nodes[i].Unreachable.Store(i != writer)
			}
			for i := range 500 {
				if r.IntN(2) == 0 {
					continue
				}
				key := fmt.Sprint("cart:", i)
				writersByKey[key] |= 1 << writer
				b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte(key), Value: fmt.Append(nil, "of ", writer)}}}
				if c.Nodes[writer].Eventual.Do(&b); b.Results[0].Status != kv.OK {
					t.Fatalf("set %s: %+v", key, b.Results[0])
				}
			}
		}
		for i := range c.Nodes {
			c.Nodes[i].Unreachable.Store(false)
		}
		c.RebuildTrees(t)
		if c.DifferingBuckets() == 0 {
			t.Fatal("replicas do not differ before the repair")
		}
		for range 3 {
			c.runPass(t)
		}
		if n := c.DifferingBuckets(); n > 0 {
			t.Errorf("%d buckets differ", n)
		}
		for key, writers := range writersByKey {
			rec := c.StoredRecord(t, c.Nodes[0], key)
			state, err := store.DecodeCausal(&rec)
			if err != nil {
				t.Fatal(err)
			}
			siblings := 0
			for _, it := range state.Siblings(nil, causal.Flush{}) {
				siblings |= 1 << (it.Value[3] - '0')
			}
			if siblings != writers {
				t.Errorf("%s was written by %03b, and has values of %03b", key, writers, siblings)
			}
		}
	})
}
