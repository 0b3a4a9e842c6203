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

	"unkai"
)

// Both sides of a partition write, wherever it is cut, and nothing is lost.
func TestBothSidesWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, 1, 1)
		for mask := range 1 << 5 {
			var cut []unkai.NodeID
			for i := range 5 {
				if mask>>i&1 == 1 {
					cut = append(cut, unkai.NodeID(i+1))
				}
			}
			if len(cut) == 0 || len(cut) == 5 {
				continue
			}
			cart, hits, gone := fmt.Sprint("cart", mask), fmt.Sprint("hits", mask), fmt.Sprint("gone", mask)
			c.set(t, 0, cart, "empty")
			c.set(t, 0, hits, "100")
			c.set(t, 0, gone, "old")
			c.cut(cut...)
			for side := range 2 {
				c.set(t, side, cart, fmt.Sprint("of side ", side))
				if got := c.get(t, side, cart); got != fmt.Sprint("of side ", side) {
					t.Errorf("cut %v: side %d reads %q", cut, side, got)
				}
				if r := c.do(t, side, unkai.Op{Kind: unkai.Delete, Key: []byte(gone)}); r.Status != unkai.OK && r.Status != unkai.Miss {
					t.Errorf("cut %v: delete: %v", cut, r.Status)
				}
			}
			known := 0
			for side := range 2 {
				if c.get(t, side, hits) == "(none)" {
					continue // no replica of it is here
				}
				known++
				for range 10 {
					c.count(t, side, hits, 1)
				}
			}
			c.heal(t, cart, hits, gone)
			if got := c.siblings(t, c.first(cart, 0), cart); !slices.Equal(got, []string{"of side 0", "of side 1"}) {
				t.Errorf("cut %v: %q stand beside each other", cut, got)
			}
			if got := c.get(t, 0, hits); got != fmt.Sprint(100+10*known) {
				t.Errorf("cut %v: %d sides counted to %s", cut, known, got)
			}
			if got := c.get(t, 0, gone); got != "(none)" {
				t.Errorf("cut %v: what was deleted is %q", cut, got)
			}
		}
	})
}

// With W=2 one client that writes in sequence never sees siblings, whichever single node is
// away at a time, and always reads what it wrote last.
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
		for round := range 300 {
			c.cut(unkai.NodeID(rng.IntN(5) + 1)) // of the fifth there is none: all are there
			time.Sleep(200 * time.Millisecond)   // all have noticed
			if rng.IntN(2) == 0 {
				c.repair(t, 0, slices.Collect(maps.Keys(last)))
			}
			for range 5 {
				key := fmt.Sprint("key", rng.IntN(20))
				want, ok := last[key]
				if got := c.get(t, 0, key); got != want && (ok || got != "(none)") {
					t.Fatalf("round %d: %s is %q and not %q", round, key, got, want)
				}
				last[key] = fmt.Sprint("value", round)
				c.set(t, 0, key, last[key])
			}
		}
		c.heal(t, slices.Collect(maps.Keys(last))...)
		for key, want := range last {
			if got := c.siblings(t, c.first(key, 0), key); !slices.Equal(got, []string{want}) {
				t.Errorf("%s is %q and not %q", key, got, want)
			}
		}
		for _, n := range c.nodes {
			if s := n.Stats(); s.SiblingReads > 0 {
				t.Errorf("node %v: %+v", n.id, s)
			}
		}
	})
}

// All replicas but one are killed at once: what is written then is there when they are back.
// All of them are: others stand in.
func TestReplicasAreAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, 1, 1)
		for left := range 2 {
			key := fmt.Sprint("key", left)
			c.set(t, 0, key, "old")
			b := c.top.Space().Bucket(c.top.Space().Hash([]byte(key)))
			c.cut(c.top.Route(b).Members[left:]...)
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

// Who asks for siblings is given all values, and one unique that stands for them.
func TestSiblingsAreTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		c.cut(c.first("key", 0).id)
		c.set(t, 0, "key", "zero")
		c.set(t, 1, "key", "one")
		c.heal(t, "key")
		if r := c.do(t, 0, unkai.Op{Key: []byte("key")}); len(r.Siblings) > 0 {
			t.Errorf("nobody has asked for %+v", r.Siblings)
		}
		r := c.do(t, 0, unkai.Op{Key: []byte("key"), Siblings: true})
		if len(r.Siblings) != 1 || string(r.Item.Value)+string(r.Siblings[0].Value) != "onezero" && string(r.Item.Value)+string(r.Siblings[0].Value) != "zeroone" {
			t.Fatalf("%+v", r)
		}
		both := unkai.Op{Kind: unkai.Set, Key: []byte("key"), Value: []byte("both"), Compare: true, CAS: r.Item.CAS}
		if r := c.do(t, 0, both); r.Status != unkai.OK {
			t.Errorf("cas: %v", r.Status)
		}
		if r := c.do(t, 0, unkai.Op{Key: []byte("key"), Siblings: true}); len(r.Siblings) > 0 || string(r.Item.Value) != "both" {
			t.Errorf("%+v", r)
		}
	})
}

// A batch longer than what goes on at once is answered like any other.
func TestLongBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 2)
		var b unkai.Batch
		for i := range 3 * maxTasks {
			op := b.Add()
			op.Key = fmt.Append(nil, "key", i%5)
			if op.Kind = unkai.Set; i%2 == 1 {
				op.Kind = unkai.Get
			}
			op.Value = fmt.Append(nil, i/10)
		}
		for len(b.Results) < len(b.Ops) {
			c.nodes[0].Do(&b)
		}
		for i, r := range b.Results {
			if r.Err != nil || i >= 5 && r.Status != unkai.OK {
				t.Fatalf("%d: %+v", i, r)
			}
		}
	})
}

// With R=W=1 nobody waits for a slow replica, unless it is the one that a key's operations go to.
func TestSlowReplicaIsNotWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		for b := range unkai.Bucket(c.top.Buckets) {
			for _, n := range c.nodes {
				n.OnBucketEqual(b, c.top.Route(b).Epoch, n.Timestamp(), true)
			}
		}
		slow := c.nodes[2]
		slow.slow = 300 * time.Millisecond
		asked := 0
		for i := range 100 {
			key := fmt.Sprint("key", i)
			if c.first(key, 0) == slow {
				continue
			}
			asked++
			began := time.Now()
			c.set(t, 0, key, "1")
			c.count(t, 0, key, 2)
			if got := c.get(t, 0, key); got != "3" {
				t.Errorf("%s is %q", key, got)
			}
			if took := time.Since(began); took != 0 {
				t.Errorf("%s: three operations took %v", key, took)
			}
		}
		if asked == 0 {
			t.Error("all keys are the slow node's")
		}
		time.Sleep(time.Second) // what is under way to it
	})
}
