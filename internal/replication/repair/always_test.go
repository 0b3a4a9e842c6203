package repair_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// Replicas that were written to apart become equal, and keep all that nobody had replaced.
func TestAlwaysWritableKeysBecomeEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 16)
		c.Now.Store(time.Now().AddDate(30, 0, 0).UnixMilli())
		top, err := c.Topology.Load().RaiseFeatureLevel(topology.MaxFeatureLevel)
		if err == nil {
			top, err = top.SetNamespace([]byte("cart:"), 1, 1, c.Now.Load())
		}
		var counts []topology.KeyCount
		for _, n := range top.Nodes {
			counts = append(counts, topology.KeyCount{Node: n.ID, Epoch: top.Epoch})
		}
		if err == nil {
			top, err = top.CommitModeChange(counts)
		}
		if err != nil {
			t.Fatal(err)
		}
		c.SetTopology(t, top)
		r := rand.New(rand.NewPCG(1, 2))
		apart := map[string]int{} // by key: who wrote it alone, a bit for each
		for who := range 3 {
			for i := range c.Nodes {
				c.Nodes[i].Unreachable.Store(i != who)
			}
			for i := range 500 {
				if r.IntN(2) == 0 {
					continue
				}
				key := fmt.Sprint("cart:", i)
				apart[key] |= 1 << who
				b := unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: []byte(key), Value: fmt.Append(nil, "of ", who)}}}
				if c.Nodes[who].Eventual.Do(&b); b.Results[0].Status != unkai.OK {
					t.Fatalf("set %s: %+v", key, b.Results[0])
				}
			}
		}
		for i := range c.Nodes {
			c.Nodes[i].Unreachable.Store(false)
		}
		c.RebuildTrees(t)
		if c.DifferingBuckets() == 0 {
			t.Fatal("they do not differ")
		}
		for range 3 {
			c.pass(t)
		}
		if n := c.DifferingBuckets(); n > 0 {
			t.Errorf("%d buckets differ", n)
		}
		for key, who := range apart {
			rec := c.StoredRecord(t, c.Nodes[0], key)
			known, err := replica.DecodeCausal(&rec)
			if err != nil {
				t.Fatal(err)
			}
			all := 0
			for _, it := range known.Siblings(nil, 0) {
				all |= 1 << (it.Value[3] - '0')
			}
			if all != who {
				t.Errorf("%s was written by %03b, and has values of %03b", key, who, all)
			}
		}
	})
}
