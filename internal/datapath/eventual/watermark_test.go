package eventual

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// Deleted and expired keys leave no record, and delayed messages do not resurrect them.
func TestTombstonesArePurged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 1, 1)
		var keys []string
		late := map[string]store.Record{} // Delayed copies from before the delete
		for i := range 40 {
			key := fmt.Sprint("key", i)
			keys = append(keys, key)
			op := kv.Op{Kind: kv.Set, Key: []byte(key), Value: []byte("value")}
			if i%2 == 1 {
				op.Expiry = now() + time.Minute.Milliseconds()
			}
			c.do(t, 0, op)
			late[key] = c.record(t, c.coordinatorOf(key, 0), key)
			if i%2 == 0 {
				c.do(t, 0, kv.Op{Kind: kv.Delete, Key: []byte(key)})
			}
		}
		time.Sleep(2 * time.Minute)
		for range 3 {
			c.sweep(t)
			for _, n := range c.nodes {
				n.HandOffHints(t.Context())
			}
			for _, n := range c.nodes {
				n.AdvanceWatermarks(t.Context(), c)
			}
			c.repair(t, 0, keys)
			time.Sleep(10 * time.Second)
		}
		for _, n := range c.nodes {
			n.AdvanceWatermarks(t.Context(), c)
		}
		c.sweep(t)
		for _, n := range c.nodes {
			if s := n.store.Stats(); s.Items+s.Tombstones > 0 {
				t.Errorf("node %v keeps %+v", n.id, s)
			}
		}
		for key, rec := range late {
			h := c.top.Space().Hash([]byte(key))
			b := c.top.Space().Bucket(h)
			for reason := causal.MergeWrite; reason <= causal.MergeRepair; reason++ {
				call := replica.Call{
					Epoch: c.top.Route(b).Epoch, Bucket: b, Hash: h, Key: []byte(key),
					Causal: &replica.CausalArgs{Record: rec, Reason: reason},
				}
				c.coordinatorOf(key, 0).cfg.Local.Merge(&call)
			}
			if got := c.get(t, 0, key); got != "(none)" {
				t.Errorf("%s came back: %q", key, got)
			}
		}
	})
}

// An unreachable node may hold the deleted value, so the tombstone must stay.
func TestPurgeWaitsForUnreachableNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 1, 1)
		c.set(t, 0, "key", "value")
		c.partition(c.coordinatorOf("key", 0).id)
		c.do(t, 0, kv.Op{Kind: kv.Delete, Key: []byte("key")})
		for range 5 {
			time.Sleep(time.Minute)
			c.sweep(t)
			for _, n := range c.nodes {
				n.HandOffHints(t.Context())
			}
			for _, n := range c.nodes {
				n.AdvanceWatermarks(t.Context(), c)
			}
			c.repair(t, 0, []string{"key"})
		}
		c.heal(t, "key")
		if got := c.get(t, 0, "key"); got != "(none)" {
			t.Errorf("it came back: %q", got)
		}
	})
}

func (c *cluster) record(t *testing.T, n *node, key string) store.Record {
	t.Helper()
	h := c.top.Space().Hash([]byte(key))
	f, _, err := n.cfg.Local.Get(c.top.Space().Bucket(h), h, []byte(key), nil)
	if err != nil {
		t.Fatal(err)
	}
	return f.Record
}

// A hint can reach its fallback node after the tombstone was purged. That node rejects it, unless it runs an earlier
// release. A replica that fetches the hint must not restore the value either way.
func TestFetchedHintRestoresNoDeletedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 1, 1)
		c.set(t, 0, "key", "value")
		first := c.coordinatorOf("key", 0)
		late := c.record(t, first, "key")
		c.do(t, 0, kv.Op{Kind: kv.Delete, Key: []byte("key")})
		for range 4 {
			time.Sleep(time.Minute)
			for _, n := range c.nodes {
				n.HandOffHints(t.Context())
			}
			c.sweep(t)
			first.AdvanceWatermarks(t.Context(), c)
			c.repair(t, 0, nil)
		}
		if c.sweep(t); first.store.Stats().Tombstones > 0 {
			t.Fatal("the tombstone was not purged")
		}

		h := c.top.Space().Hash([]byte("key"))
		b := c.top.Space().Bucket(h)
		fallback := c.top.Fallbacks(b, 1, func(kv.NodeID) bool { return true })[0]
		call := replica.Call{
			Epoch: c.top.Route(b).Epoch, Bucket: b, Hash: h, Key: []byte("key"),
			Causal: &replica.CausalArgs{Record: late, Reason: causal.MergeHandoff},
		}
		hints := c.nodes[fallback-1].Hints()
		if hints.Merge(&call); call.Status != replica.Rejected {
			t.Errorf("the fallback node returns %v and %v", call.Status, call.Err)
		}
		call.Causal.Reason = causal.MergeRepair // Skips that check
		if hints.Merge(&call); call.Status != replica.OK {
			t.Fatalf("the fallback node returns %v and %v", call.Status, call.Err)
		}
		first.watch.disruptions.Add(1) // The next read fetches the key
		if got := c.get(t, 0, "key"); got != "(none)" {
			t.Errorf("the deleted key reads %q", got)
		}
	})
}
