package listing_test

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/topologytest"
)

// modelCluster is a cluster together with a simple model of its contents.
type modelCluster struct {
	*nodetest.Cluster
	t       *testing.T
	rng     *rand.Rand
	model   map[string]modelValue
	history map[string][]modelValue // Each key's values since the listing started; "" means absent
	// value generates a value to write. If it is nil, values are random numbers.
	value func() []byte
}

type modelValue struct {
	value  string
	expiry int64
}

func (w *modelCluster) liveValue(key string) modelValue {
	h := w.model[key]
	if h.expiry != 0 && h.expiry <= w.Now.Load() {
		return modelValue{}
	}
	return h
}

// writeRandomKey sets or deletes a random key, in the cluster and in the model.
func (w *modelCluster) writeRandomKey() {
	key := fmt.Sprintf("%c:%d", 'a'+rune(w.rng.IntN(3)), w.rng.IntN(200))
	op := kv.Op{Kind: kv.Set, Key: []byte(key), Value: fmt.Append(nil, w.rng.Uint32())}
	if w.value != nil {
		op.Value = w.value()
	}
	next := modelValue{value: string(op.Value)}
	switch w.rng.IntN(6) {
	case 0, 1:
		op, next = kv.Op{Kind: kv.Delete, Key: op.Key}, modelValue{}
	case 2:
		op.Expiry = w.Now.Load() + int64(w.rng.IntN(100))
		next.expiry = op.Expiry
	}
	b := kv.Batch{Ops: []kv.Op{op}}
	w.Nodes[0].Lister.RunBatch(&b)
	if s := b.Results[0].Status; s != kv.OK && s != kv.Miss {
		w.t.Fatalf("%v of %q: %+v", op.Kind, key, b.Results[0])
	}
	w.model[key] = next
	if w.history != nil {
		if w.history[key] == nil {
			w.history[key] = []modelValue{{}}
		}
		w.history[key] = append(w.history[key], next)
	}
}

// maxScanEngine records the largest number of records read in one scan.
type maxScanEngine struct {
	store.Engine
	mu      sync.Mutex
	records int
}

func (l *maxScanEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		n := 0
		for x, err := range l.Engine.ScanRanges(b, ranges) {
			if n++; !yield(x, err) {
				break
			}
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.records = max(l.records, n)
	}
}

func (l *maxScanEngine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(l.ScanRanges(b, ranges))
}

// valueCountingEngine counts the values that it returns.
type valueCountingEngine struct {
	store.Engine
	values atomic.Int64
}

func (e *valueCountingEngine) Get(b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	e.values.Add(1)
	return e.Engine.Get(b, hash, key, dst, a)
}

func (e *valueCountingEngine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return e.Engine.ScanHeads(b, ranges)
}

func (e *valueCountingEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for x, err := range e.Engine.ScanRanges(b, ranges) {
			if e.values.Add(1); !yield(x, err) {
				return
			}
		}
	}
}

func TestListingReadsOnlyTheValuesItNeeds(t *testing.T) {
	engine := new(valueCountingEngine)
	c := nodetest.New(t, 1, 16, func(e store.Engine) store.Engine {
		engine.Engine = e
		return engine
	})
	for i := range 600 {
		c.Accept(t, c.Nodes[0], fmt.Sprint("user:", i, ":"), "value", 1<<20)
	}
	for _, tc := range []struct {
		prefix             string
		keysOnly           bool
		keys, values, size int
	}{{"user:7:", false, 1, 1, 5}, {"user:", true, 600, 0, 0}, {"user:", false, 600, 600, 5}} {
		engine.values.Store(0)
		p, err := c.Nodes[0].Lister.ListPage(t.Context(), &kv.List{Prefixes: [][]byte{[]byte(tc.prefix)}, KeysOnly: tc.keysOnly})
		hasWrongSize := slices.ContainsFunc(p.Keys, func(k kv.Listed) bool { return k.Size != tc.size })
		if n := int(engine.values.Load()); err != nil || len(p.Keys) != tc.keys || n != tc.values || hasWrongSize {
			t.Errorf("%+v: listed %d keys, read %d values, wrong size: %t, %v", tc, len(p.Keys), n, hasWrongSize, err)
		}
	}
}

// A large page is read in small scans, because each scan delays clients.
func TestLargePageUsesSmallScans(t *testing.T) {
	const keys, maxRecords = 24_000, 1100
	var engine *maxScanEngine
	w := &modelCluster{t: t, Cluster: nodetest.New(t, 1, 16, func(e store.Engine) store.Engine {
		engine = &maxScanEngine{Engine: e}
		return engine
	})}
	for i := range keys {
		w.Accept(t, w.Nodes[0], fmt.Sprint("k", i), "v", 1<<20)
	}
	p, err := w.Nodes[0].Lister.ListPage(t.Context(), &kv.List{Limit: keys, Bytes: 16 << 20})
	if err != nil || len(p.Keys) != keys || engine.records > maxRecords {
		t.Errorf("got %d keys with %d records in one scan, want at most %d per scan; error: %v", len(p.Keys), engine.records, maxRecords, err)
	}
}

// saturatedThrottle is a throttle whose queue never drains.
type saturatedThrottle struct{}

func (saturatedThrottle) Wait(ctx context.Context, _ int) error { <-ctx.Done(); return ctx.Err() }
func (saturatedThrottle) RecordResponse(time.Duration, bool)    {}
func (saturatedThrottle) Refund(int)                            {}

// A listing must not wait behind all background copies for each of its scans.
func TestListProgressesUnderSaturatedThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, limit = 64_000, 10_000
		w := &modelCluster{t: t, Cluster: nodetest.New(t, 1, 16)}
		w.Nodes[0].Throttle = saturatedThrottle{}
		for i := range keys {
			w.Accept(t, w.Nodes[0], fmt.Sprint("k", i), "v", 1<<20)
		}
		p, err := w.Nodes[0].Lister.ListPage(t.Context(), &kv.List{Limit: limit, Bytes: 16 << 20})
		if err != nil || len(p.Keys) < limit/2 {
			t.Errorf("a page has %d keys of %d, %v", len(p.Keys), limit, err)
		}
	})
}

// dropWritesOnRandomReplica makes at most one replica miss the following writes.
func (w *modelCluster) dropWritesOnRandomReplica() {
	for _, n := range w.Nodes {
		n.DropsReplicaCalls.Store(false)
	}
	w.Nodes[w.rng.IntN(3)].DropsReplicaCalls.Store(w.rng.IntN(2) == 0)
}

// startHistory records the values that exist when a listing starts.
func (w *modelCluster) startHistory() {
	w.history = map[string][]modelValue{}
	for key := range w.model {
		w.history[key] = []modelValue{w.liveValue(key)}
	}
}

// listAll fetches all pages through random nodes, and calls between after each page but the last.
func (w *modelCluster) listAll(q kv.List, between func()) (all []kv.Listed) {
	for {
		from := w.Nodes[w.rng.IntN(len(w.Nodes))]
		for from.Unreachable.Load() {
			from = w.Nodes[w.rng.IntN(len(w.Nodes))]
		}
		p, err := from.Lister.ListPage(w.t.Context(), &q)
		if err != nil {
			w.t.Fatal(err)
		}
		all = append(all, p.Keys...)
		if p.Done {
			return all
		}
		if p.Next <= q.First && p.Next != q.First || len(p.Keys) > 0 && p.Next == q.First {
			w.t.Fatalf("cursor %x was followed by %x", q.First, p.Next)
		}
		q.First = p.Next
		between()
	}
}

// checkListing compares a listing with the history.
func (w *modelCluster) checkListing(all []kv.Listed, prefix string) {
	found := map[string]bool{}
	last := uint64(0)
	for i := range all {
		entry := &all[i]
		key := string(entry.Key)
		if found[key] {
			w.t.Errorf("%q is listed twice", key)
		}
		found[key] = true
		if entry.Hash < last || !strings.HasPrefix(key, prefix) {
			w.t.Errorf("%q is out of order, or has another prefix", key)
		}
		last = entry.Hash
		if !slices.ContainsFunc(w.history[key], func(h modelValue) bool {
			return h.value != "" && h.value == string(entry.Item.Value) && h.expiry == entry.Item.Expiry && len(h.value) == entry.Size
		}) {
			w.t.Errorf("%q is listed with %q, want one of %v", key, entry.Item.Value, w.history[key])
		}
	}
	for _, key := range slices.Sorted(maps.Keys(w.history)) {
		versions := w.history[key]
		throughout := !slices.ContainsFunc(versions, func(h modelValue) bool { return h.value == "" || h.expiry != 0 })
		if throughout && strings.HasPrefix(key, prefix) && !found[key] {
			w.t.Errorf("%q is missing; its history is %v", key, versions)
		}
	}
}

// A listing contains each key that exists throughout exactly once, and no absent key, despite
// concurrent writes, deletes, expiration, stale replicas and bucket migration.
func TestListMatchesModel(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(seed, 1)), model: map[string]modelValue{}}
				writeRandomly := func(n int) {
					for range n {
						// With always-writable keys this would create siblings; see
						// TestListReturnsSiblings.
						if seed%2 == 0 && w.rng.IntN(20) == 0 {
							w.dropWritesOnRandomReplica()
						}
						w.Now.Add(int64(w.rng.IntN(3)))
						w.writeRandomKey()
					}
				}
				if seed%2 == 1 {
					w.addEventualNamespace("c:")
				}
				writeRandomly(600)
				for round := range 6 {
					q := kv.List{Values: true, Limit: 1 + w.rng.IntN(60)}
					prefix := [...]string{"", "a:", "b:1"}[w.rng.IntN(3)]
					if prefix != "" {
						q.Prefixes = [][]byte{[]byte(prefix)}
					}
					w.startHistory()
					w.checkListing(w.listAll(q, func() {
						writeRandomly(w.rng.IntN(20))
						if round == 3 && len(w.Nodes) == 3 {
							for _, n := range w.Nodes {
								n.DropsReplicaCalls.Store(false)
							}
							w.StartAttach(t)
						} else if round >= 3 && w.rng.IntN(4) == 0 {
							w.RunMigrators(t, time.Duration(w.rng.IntN(300))*time.Millisecond)
							w.advanceMigrations()
						}
					}), prefix)
				}
			})
		})
	}
}

// advanceMigrations switches the copied buckets to their new replicas, and drops the previously
// switched buckets from their old ones.
func (w *modelCluster) advanceMigrations() {
	top := w.Topology.Load()
	transferred := map[kv.Bucket][]kv.Seat{}
	for i, m := range w.Migrators {
		buckets, _ := m.TransferredBuckets()
		for _, b := range buckets {
			n, _ := top.Node(w.Nodes[i].ID)
			transferred[b] = append(transferred[b], n.Seat)
		}
	}
	var copied, released []kv.Bucket
	for b := range kv.Bucket(top.Buckets) {
		if s := &top.ReplicaSets[b]; len(s.Leaving) > 0 && top.CanRelease(b, s.Leaving) {
			released = append(released, b)
		} else if top.IsCopied(b, transferred[b]) {
			copied = append(copied, b)
		}
	}
	w.SetTopology(w.t, top.AdvanceMigrations(copied, released, top.Buckets, nil))
	for _, b := range released {
		for _, n := range w.Nodes {
			if !n.Local.HasFormerCopy(b) {
				continue
			}
			if err := n.Local.Drop(b, w.View().Route(b).ChangedEpoch); err != nil {
				w.t.Fatal(err)
			}
		}
	}
}

// A write that only one replica accepted is in doubt. A listing resolves it as a read does, so a
// later read returns the same value.
func TestListResolvesWritesInDoubt(t *testing.T) {
	for _, value := range []string{"new", ""} {
		w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 1))}
		for _, n := range w.Nodes {
			w.Accept(t, n, "k", "old", 1<<20)
		}
		w.Accept(t, w.Nodes[2], "k", value, 1<<30)
		p, err := w.Nodes[2].Lister.ListPage(t.Context(), &kv.List{Values: true})
		if err != nil {
			t.Fatal(err)
		}
		listed := ""
		for _, entry := range p.Keys {
			listed = string(entry.Item.Value)
		}
		w.Nodes[2].Unreachable.Store(true)
		b := kv.Batch{Ops: []kv.Op{{Key: []byte("k")}}}
		w.Nodes[0].Lister.RunBatch(&b)
		if r := b.Results[0]; r.Err != nil || string(r.Item.Value) != listed {
			t.Errorf("listed %q, but then read %q; error: %v", listed, r.Item.Value, r.Err)
		}
	}
}

func (w *modelCluster) addEventualNamespace(prefix string) {
	w.Topology.Store(topologytest.AddNamespace(w.Topology.Load(), prefix, 1, 1, w.Now.Load()))
}

// For keys written on both sides of a partition, a listing returns the same siblings as a read, in
// the same order.
func TestListReturnsSiblings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 3))}
		w.addEventualNamespace("cart:")
		keys := map[string]bool{}
		for writer, n := range w.Nodes {
			for i := range w.Nodes {
				w.Nodes[i].Unreachable.Store(i != writer)
			}
			for i := range 100 {
				op := kv.Op{Kind: kv.Set, Key: fmt.Append(nil, "cart:", i), Value: fmt.Append(nil, "of ", writer)}
				switch w.rng.IntN(4) {
				case 0:
					op = kv.Op{Kind: kv.Delete, Key: op.Key}
				case 1:
					continue
				}
				b := kv.Batch{Ops: []kv.Op{op}}
				if n.Eventual.Do(&b); b.Results[0].Err != nil {
					t.Fatal(b.Results[0].Err)
				}
				keys[string(op.Key)] = true
			}
		}
		for _, n := range w.Nodes[:2] { // The listing must work with one node unreachable
			n.Unreachable.Store(false)
		}
		w.Nodes[2].Unreachable.Store(true)
		listed := map[string]string{}
		siblings := 0
		for _, entry := range w.listAll(kv.List{Values: true, Siblings: true, Limit: 7}, func() {}) {
			listed[string(entry.Key)] = joinValues(&entry.Item, entry.Siblings)
			siblings += len(entry.Siblings)
		}
		if siblings == 0 {
			t.Error("no key has siblings")
		}
		for key := range keys {
			b := kv.Batch{Ops: []kv.Op{{Key: []byte(key), Siblings: true}}}
			w.Nodes[0].Lister.RunBatch(&b)
			if got := joinValues(&b.Results[0].Item, b.Results[0].Siblings); listed[key] != got {
				t.Errorf("%q: listed %q, but read %q", key, listed[key], got)
			}
		}
	})
}

func joinValues(it *kv.Item, others []kv.Item) string {
	if !it.Exists() {
		return ""
	}
	out := string(it.Value)
	for _, o := range others {
		out += " and " + string(o.Value)
	}
	return out
}
