package replica_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/test/testenv"
)

// setNamespaces replaces the namespaces. Prefixes that start with "e" are always writable.
func (h *harness) setNamespaces(t *testing.T, prefixes ...string) {
	t.Helper()
	next := *h.top.Load()
	next.Namespaces = nil
	for _, p := range slices.Sorted(slices.Values(prefixes)) {
		ns := topology.Namespace{Prefix: []byte(p), R: 2, W: 2}
		if strings.HasPrefix(p, "e") {
			ns.R, ns.W = 1, 1
		}
		next.Namespaces = append(next.Namespaces, ns)
	}
	h.applyTopology(t, next, nil)
}

func (h *harness) rebuildIfNeeded(t *testing.T) (rebuilt int) {
	t.Helper()
	for b := range kv.Bucket(buckets) {
		if h.Trees.NeedsRebuild(b) {
			rebuilt++
			if err := h.Trees.RebuildTree(t.Context(), b); err != nil {
				t.Fatal(err)
			}
		}
	}
	return rebuilt
}

// writeRandomly sets, deletes or prepares a key. On an always-writable key it may add a sibling.
func (h *harness) writeRandomly(rng *rand.Rand, key string, b kv.Ballot) {
	top, c := h.top.Load(), h.call(key)
	c.Epoch, c.Ballot = top.Route(c.Bucket).Epoch, b
	value, choice := make([]byte, 1+rng.IntN(50)), rng.IntN(5)
	switch {
	case top.IsEventual(c.Key):
		c.Causal = &replica.CausalArgs{Mutate: func(stored causal.Record) (causal.Record, bool) {
			op := kv.Op{Kind: kv.Set, Key: c.Key, Value: value}
			env := causal.Env{Now: 1, MaxValueLen: 1 << 20, Epoch: c.Epoch, Dot: b}
			if choice == 0 {
				op.Kind = kv.Delete
			} else if choice < 3 {
				out, _ := env.Apply(causal.Record{}, &op, nil)
				return causal.Merge(stored, out.Record), true
			}
			out, _ := env.Apply(stored, &op, nil)
			return out.Record, len(out.Record.Versions) > 0
		}}
		callAndWait(c, h.Update)
	case choice == 0:
		callAndWait(c, h.Prepare)
	case choice == 1:
		callAndWait(c, h.Accept)
	default:
		c.Item = kv.Item{Value: value, CAS: uint64(b)}
		callAndWait(c, h.Accept)
	}
}

// checkUsage compares the counters with a scan, and returns them.
func (h *harness) checkUsage(t *testing.T) map[string]replica.Usage {
	t.Helper()
	top, want := h.top.Load(), map[string]replica.Usage{}
	for b := range kv.Bucket(buckets) {
		for e, err := range h.engine.Scan(b) {
			if err != nil {
				t.Fatal(err)
			}
			var items []kv.Item
			if decoded, _ := store.DecodeCausal(&e.Record); len(decoded.Versions) > 0 {
				items = decoded.Siblings(nil, top.FlushOf(e.Key))
			} else if e.Record.Item.Exists() && !top.IsFlushed(e.Key, e.Record.Epoch) {
				items = append(items, e.Record.Item)
			}
			if len(items) == 0 {
				continue
			}
			prefix := ""
			if ns := top.Namespace(e.Key); ns != nil {
				prefix = string(ns.Prefix)
			}
			u := want[prefix]
			u.Keys, u.Bytes, u.Siblings = u.Keys+1, u.Bytes+int64(len(e.Key)), u.Siblings+int64(min(len(items)-1, 1))
			for _, it := range items {
				u.Bytes += int64(len(it.Value))
			}
			want[prefix] = u
		}
	}
	got, complete := h.Trees.NamespaceUsage(func(kv.Bucket) bool { return true })
	if !complete || !maps.Equal(got, want) {
		t.Fatalf("got %v (complete: %t), want %v", got, complete, want)
	}
	for _, ns := range top.Namespaces {
		got, want := h.Trees.NamespaceBytes(ns.Prefix), want[string(ns.Prefix)].Bytes
		if got.Bytes != want || got.Buckets != buckets {
			t.Fatalf("namespace %s: got %+v, want %d bytes", ns.Prefix, got, want)
		}
	}
	return got
}

// The counters match a scan after concurrent writes, purges, rebuilds, flushes and changes of the
// prefixes.
func TestUsageMatchesScan(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	forEachEngine(t, func(t *testing.T, h *harness) {
		h.setNamespaces(t, "a", "e")
		for round := range testenv.ByTier(7, 14) {
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			for w := range 3 {
				wg.Go(func() {
					rng := rand.New(rand.NewPCG(uint64(w), uint64(round)))
					for n := uint64(1); ctx.Err() == nil || n < 200; n++ {
						key := fmt.Sprint([]string{"a", "ab", "e", "z"}[rng.IntN(4)], rng.IntN(20))
						h.writeRandomly(rng, key, kv.MakeBallot(uint64(round)<<30+n, kv.Seat(w+1)))
					}
				})
			}
			h.sweepAll(t, h.sweeper(0, true, new([]string)))
			switch round % 7 {
			case 1:
				h.setNamespaces(t, "a", "ab", "e")
			case 2:
				h.applyTopology(t, h.top.Load().Flush(), nil)
			case 3:
				h.setNamespaces(t, "a", "e")
			case 4, 5, 6:
				h.flushPrefix(t, []string{"a", "e", "ab"}[round%7-4])
			}
			for b := range kv.Bucket(buckets) {
				if err := h.Trees.RebuildTree(t.Context(), b); err != nil {
					t.Error(err)
				}
			}
			cancel()
			wg.Wait()
			h.checkUsage(t)
		}
	})
}

// Only a new prefix needs a scan. Writes, bulk installs, flushes and other changes do not.
func TestUsageNeedsNoScan(t *testing.T) {
	h := open(t)
	h.rebuildIfNeeded(t)
	h.setNamespaces(t, "e", "key") // The store is empty
	rng := rand.New(rand.NewPCG(1, 2))
	for n := range uint64(200) {
		h.writeRandomly(rng, fmt.Sprint("e", n%20), kv.MakeBallot(n+1, kv.Seat(n%3+1)))
	}
	h.installAll(t, h.keysInBucket(3, 10), h.top.Load().Route(3).Epoch, func(c *replica.Call) {
		c.Ballot, c.RecordEpoch, c.Item = ballot(5), 1, kv.Item{Value: []byte("value"), CAS: uint64(ballot(5))}
	})
	if got := h.checkUsage(t); got["key"].Keys != 10 || got["e"].Siblings == 0 {
		t.Fatalf("got %v, want 10 installed keys and some siblings", got)
	}
	h.setNamespaces(t, "e", "key")
	h.checkUsage(t)

	h.setNamespaces(t, "e", "key", "key1")
	if h.rebuildIfNeeded(t) == 0 {
		t.Fatal("no bucket was scanned after a new prefix")
	}
	h.checkUsage(t)

	h.applyTopology(t, h.top.Load().Flush(), nil)
	if got := h.checkUsage(t); len(got) > 0 {
		t.Fatalf("after a flush: %v", got)
	}
	for n := range uint64(100) {
		h.writeRandomly(rng, fmt.Sprint([]string{"e", "key"}[n%2], n%20), ballot(1000+n))
	}
	h.checkUsage(t)
	if n := h.rebuildIfNeeded(t); n > 0 {
		t.Errorf("%d buckets were scanned after a flush", n)
	}
}

func (h *harness) flushPrefix(t *testing.T, prefix string) {
	t.Helper()
	next, err := h.top.Load().FlushKeys(topology.FlushScope{Prefix: []byte(prefix)}, 0)
	h.applyTopology(t, next, err)
}

// A flush needs a recount only if it covers part of a namespace.
func TestUsageAfterPrefixFlush(t *testing.T) {
	h := open(t)
	h.rebuildIfNeeded(t)
	h.setNamespaces(t, "a", "ab", "c", "e")
	rng := rand.New(rand.NewPCG(1, 2))
	for i, prefix := range []string{"ab", "a", "e", "a1", "z"} {
		for n := range 200 {
			h.writeRandomly(rng, fmt.Sprint([]string{"a", "ab", "c", "e", "z"}[n%5], n%19), ballot(uint64(1+i*1000+n)))
		}
		before := h.Trees.NamespaceBytes([]byte("c"))
		h.flushPrefix(t, prefix)
		if got := h.Trees.NamespaceBytes([]byte("c")); got != before {
			t.Errorf("the flush of %s changed another namespace from %+v to %+v", prefix, before, got)
		}
		if h.Trees.NamespaceBytes([]byte("a")).Bytes == 0 && prefix != "a" {
			t.Errorf("the flush of %s suspended the limit of a namespace", prefix)
		}
		if n := h.rebuildIfNeeded(t); (n > 0) != (i > 2) {
			t.Errorf("%d buckets were scanned after the flush of %s", n, prefix)
		}
		h.checkUsage(t)
	}
}

// A namespace keeps its size while other namespaces are created and removed, unless its keys change.
func TestUsageSurvivesUnrelatedChanges(t *testing.T) {
	h := open(t)
	h.rebuildIfNeeded(t)
	h.setNamespaces(t, "b", "c")
	for i := range 50 {
		h.acceptWait(t, fmt.Sprint("b", i), ballot(1))
		h.acceptWait(t, fmt.Sprint("c", i), ballot(1))
	}
	for i, prefixes := range [][]string{{"a", "b", "c", "c1"}, {"b", "c", "c1"}, {"", "b", "c"}} {
		before := h.Trees.NamespaceBytes([]byte("b"))
		h.setNamespaces(t, prefixes...)
		if got := h.Trees.NamespaceBytes([]byte("b")); got != before {
			t.Fatalf("with namespaces %q: got %+v, want %+v", prefixes, got, before)
		}
		if got := h.Trees.NamespaceBytes([]byte("c")); got.Bytes != 0 {
			t.Fatalf("with namespaces %q, the size of c is unknown, but got %+v", prefixes, got)
		}
		h.acceptWait(t, fmt.Sprint("b-new", i), ballot(1))
		if got := h.Trees.NamespaceBytes([]byte("b")); got.Bytes <= before.Bytes {
			t.Fatalf("a write was not counted: %+v", got)
		}
	}
	h.rebuildIfNeeded(t)
	h.checkUsage(t)
}

func TestUsageIsSampledBeyondTheMemoryLimit(t *testing.T) {
	testenv.SkipIfShort(t)
	top := topology.New(7, 4096, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	for i := range topology.MaxNamespaces {
		top.Namespaces = append(top.Namespaces, topology.Namespace{Prefix: fmt.Appendf(nil, "%03d:", i), R: 1, W: 1})
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	e, err := memory.Open(memory.Config{Buckets: top.Buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	h := &harness{engine: e, space: top.Space()}
	h.top.Store(&top)
	h.Local = replica.New(e, 1, viewOf(h.top.Load))
	h.Trees.NamespaceBytes(nil)
	h.applyTopology(t, top.Flush(), nil) // Completes the count
	const keys = 2000
	for i := range keys {
		h.acceptWait(t, fmt.Sprint("007:", i), ballot(1))
	}
	if got := h.Trees.NamespaceBytes([]byte("007:")); got.Buckets != top.Buckets/2 {
		t.Errorf("got %+v, want half of the buckets", got)
	}
	got, complete := h.Trees.NamespaceUsage(func(kv.Bucket) bool { return true })
	if !complete || got["007:"].Keys < keys*9/10 || got["007:"].Keys > keys*11/10 {
		t.Errorf("got %v (complete: %t), want about %d keys", got, complete, keys)
	}
}
