package listing_test

import (
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/nodetest"
)

func TestListingOfAllReplicasFindsOnlyCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, 16)
		top := *c.Topology.Load()
		top.Namespaces = []topology.Namespace{{Prefix: []byte("cart:"), R: 1, W: 1}}
		c.SetTopology(t, top)
		for _, n := range c.Nodes {
			n.DropsReplicaCalls.Store(true)
		}
		for i, n := range c.Nodes {
			n.Eventual.Do(&kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte("cart:" + "abc"[i:i+1])}}})
		}
		q := kv.List{Prefixes: [][]byte{[]byte("cart:")}, KeysOnly: true, AllReplicas: true}
		if page, err := c.Nodes[0].Lister.ListPage(t.Context(), &q); err != nil || len(page.Keys) != 3 {
			t.Errorf("listed %d keys, want 3: %v", len(page.Keys), err)
		}
		c.Nodes[2].DropsBucketRPCs.Store(true)
		if _, err := c.Nodes[0].Lister.ListPage(t.Context(), &q); err == nil {
			t.Error("the listing succeeded without one replica")
		}
	})
}
