package eventual

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// Both sides accept writes under every possible partition, and no write is lost.
func TestPartitionLosesNoWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, 1, 1)
		for mask := range 1 << 5 {
			var isolated []kv.NodeID
			for i := range 5 {
				if mask>>i&1 == 1 {
					isolated = append(isolated, kv.NodeID(i+1))
				}
			}
			if len(isolated) == 0 || len(isolated) == 5 {
				continue
			}
			cart, hits, deleted := fmt.Sprint("cart", mask), fmt.Sprint("hits", mask), fmt.Sprint("gone", mask)
			c.set(t, 0, cart, "empty")
			c.set(t, 0, hits, "100")
			c.set(t, 0, deleted, "old")
			c.partition(isolated...)
			for side := range 2 {
				c.set(t, side, cart, fmt.Sprint("of side ", side))
				if got := c.get(t, side, cart); got != fmt.Sprint("of side ", side) {
					t.Errorf("cut %v: side %d reads %q", isolated, side, got)
				}
				if r := c.do(t, side, kv.Op{Kind: kv.Delete, Key: []byte(deleted)}); r.Status != kv.OK && r.Status != kv.Miss {
					t.Errorf("cut %v: delete: %v", isolated, r.Status)
				}
			}
			countingSides := 0
			for side := range 2 {
				if c.get(t, side, hits) == "(none)" {
					continue // This side has no replica of the key
				}
				countingSides++
				for range 10 {
					c.incr(t, side, hits, 1)
				}
			}
			c.heal(t, cart, hits, deleted)
			if got := c.siblings(t, c.coordinatorOf(cart, 0), cart); !slices.Equal(got, []string{"of side 0", "of side 1"}) {
				t.Errorf("cut %v: got siblings %q, want one from each side", isolated, got)
			}
			if got := c.get(t, 0, hits); got != fmt.Sprint(100+10*countingSides) {
				t.Errorf("cut %v: %d sides counted to %s", isolated, countingSides, got)
			}
			if got := c.get(t, 0, deleted); got != "(none)" {
				t.Errorf("cut %v: the deleted key reads as %q", isolated, got)
			}
		}
	})
}

// With W=2 and at most one node unreachable, a sequential client reads its last write and never
// sees siblings.
func TestOneClientSeesNoSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 1, 2)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, n := range c.nodes {
			go n.WatchPeers(ctx)
		}
		rng := rand.New(rand.NewPCG(1, 2))
		last := map[string]string{}
		for round := range testenv.ByTier(100, 300) {
			c.partition(kv.NodeID(rng.IntN(5) + 1)) // Node 5 does not exist, so it means no partition
			time.Sleep(200 * time.Millisecond)      // Let every node notice
			if rng.IntN(2) == 0 {
				c.repair(t, 0, slices.Collect(maps.Keys(last)))
			}
			for range 5 {
				key := fmt.Sprint("key", rng.IntN(20))
				want, ok := last[key]
				if got := c.get(t, 0, key); got != want && (ok || got != "(none)") {
					t.Fatalf("round %d: %s: got %q, want %q", round, key, got, want)
				}
				last[key] = fmt.Sprint("value", round)
				c.set(t, 0, key, last[key])
			}
		}
		c.heal(t, slices.Collect(maps.Keys(last))...)
		for key, want := range last {
			if got := c.siblings(t, c.coordinatorOf(key, 0), key); !slices.Equal(got, []string{want}) {
				t.Errorf("%s: got %q, want %q", key, got, want)
			}
		}
		for _, n := range c.nodes {
			if s := n.Stats(); s.SiblingReads > 0 {
				t.Errorf("node %v: %+v", n.id, s)
			}
		}
	})
}

// A write survives when one replica or none is reachable. With none, a fallback node stores it as a
// hint.
func TestWriteWhileReplicasAreUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, 1, 1)
		for left := range 2 {
			key := fmt.Sprint("key", left)
			c.set(t, 0, key, "old")
			b := c.top.Space().Bucket(c.top.Space().Hash([]byte(key)))
			c.partition(c.top.Route(b).Members[left:]...)
			c.set(t, 0, key, "new")
			if got := c.get(t, 0, key); got != "new" {
				t.Errorf("%d replicas left: %q", left, got)
			}
			c.heal(t, key)
			if got := c.get(t, 0, key); got != "new" {
				t.Errorf("%d replicas were left: %q", left, got)
			}
			for _, n := range c.nodes {
				if n.hints.Load().HasHints(b) {
					t.Errorf("node %v still has hints", n.id)
				}
			}
		}
	})
}

// A Get with Siblings returns all values and one CAS unique that covers them.
func TestGetReturnsSiblingsOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		c.partition(c.coordinatorOf("key", 0).id)
		c.set(t, 0, "key", "zero")
		c.set(t, 1, "key", "one")
		c.heal(t, "key")
		if r := c.do(t, 0, kv.Op{Key: []byte("key")}); len(r.Siblings) > 0 {
			t.Errorf("got unrequested siblings %+v", r.Siblings)
		}
		r := c.do(t, 0, kv.Op{Key: []byte("key"), Siblings: true})
		if len(r.Siblings) != 1 || string(r.Item.Value)+string(r.Siblings[0].Value) != "onezero" && string(r.Item.Value)+string(r.Siblings[0].Value) != "zeroone" {
			t.Fatalf("%+v", r)
		}
		both := kv.Op{Kind: kv.Set, Key: []byte("key"), Value: []byte("both"), Compare: true, CAS: r.Item.CAS}
		if r := c.do(t, 0, both); r.Status != kv.OK {
			t.Errorf("cas: %v", r.Status)
		}
		if r := c.do(t, 0, kv.Op{Key: []byte("key"), Siblings: true}); len(r.Siblings) > 0 || string(r.Item.Value) != "both" {
			t.Errorf("%+v", r)
		}
	})
}

// A batch may have more than maxConcurrentOps operations.
func TestLongBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 2)
		var b kv.Batch
		for i := range 3 * maxConcurrentOps {
			op := b.Add()
			op.Key = fmt.Append(nil, "key", i%5)
			if op.Kind = kv.Set; i%2 == 1 {
				op.Kind = kv.Get
			}
			op.Value = fmt.Append(nil, i/10)
		}
		b.Run(c.nodes[0].Do)
		for i, r := range b.Results {
			if r.Err != nil || i >= 5 && r.Status != kv.OK {
				t.Fatalf("%d: %+v", i, r)
			}
		}
	})
}

// With R=W=1, a slow replica delays only the keys that it coordinates.
func TestSlowReplicaAddsNoLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		for b := range kv.Bucket(c.top.Buckets) {
			for _, n := range c.nodes {
				n.OnBucketEqual(b, c.top.Route(b).Epoch, n.Timestamp(), true)
			}
		}
		slow := c.nodes[2]
		slow.latency = 300 * time.Millisecond
		tested := 0
		for i := range 100 {
			key := fmt.Sprint("key", i)
			if c.coordinatorOf(key, 0) == slow {
				continue
			}
			tested++
			start := time.Now()
			c.set(t, 0, key, "1")
			c.incr(t, 0, key, 2)
			if got := c.get(t, 0, key); got != "3" {
				t.Errorf("%s is %q", key, got)
			}
			if elapsed := time.Since(start); elapsed != 0 {
				t.Errorf("%s: three operations took %v", key, elapsed)
			}
		}
		if tested == 0 {
			t.Error("the slow node coordinates every key")
		}
		time.Sleep(time.Second) // Let in-flight requests finish
	})
}
