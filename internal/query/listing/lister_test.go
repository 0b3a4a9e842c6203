package listing_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/nodetest"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// world is a cluster with a naive model of what it holds.
type world struct {
	*nodetest.Cluster
	t    *testing.T
	rng  *rand.Rand
	now  map[string]held
	seen map[string][]held // what each key held since a list has begun; "" is nothing
	// value draws one; nil: a number.
	value func() []byte
}

type held struct {
	value  string
	expiry int64
}

func (w *world) holds(key string) held {
	h := w.now[key]
	if h.expiry != 0 && h.expiry <= w.Now.Load() {
		return held{}
	}
	return h
}

// change does something to a key, at the first node that is there.
func (w *world) change() {
	key := fmt.Sprintf("%c:%d", 'a'+rune(w.rng.IntN(3)), w.rng.IntN(200))
	op := unkai.Op{Kind: unkai.Set, Key: []byte(key), Value: fmt.Append(nil, w.rng.Uint32())}
	if w.value != nil {
		op.Value = w.value()
	}
	next := held{value: string(op.Value)}
	switch w.rng.IntN(6) {
	case 0, 1:
		op, next = unkai.Op{Kind: unkai.Delete, Key: op.Key}, held{}
	case 2:
		op.Expiry = w.Now.Load() + int64(w.rng.IntN(100))
		next.expiry = op.Expiry
	}
	b := unkai.Batch{Ops: []unkai.Op{op}}
	w.Nodes[0].Lister.RunBatch(&b)
	if s := b.Results[0].Status; s != unkai.OK && s != unkai.Miss {
		w.t.Fatalf("%v of %q: %+v", op.Kind, key, b.Results[0])
	}
	w.now[key] = next
	if w.seen != nil {
		if w.seen[key] == nil {
			w.seen[key] = []held{{}}
		}
		w.seen[key] = append(w.seen[key], next)
	}
}

// longest knows how many records were read for one answer at most.
type longest struct {
	store.Engine
	mu      sync.Mutex
	records int
}

func (l *longest) ScanRanges(b unkai.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		n := 0
		for x, err := range store.ScanRanges(l.Engine, b, ranges) {
			if n++; !yield(x, err) {
				break
			}
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.records = max(l.records, n)
	}
}

// A large page of a large bucket is made of small parts: clients wait while one is read.
func TestAPageIsReadInParts(t *testing.T) {
	const keys, most = 24_000, 1100
	var engine *longest
	w := &world{t: t, Cluster: nodetest.New(t, 1, 16, func(e store.Engine) store.Engine {
		engine = &longest{Engine: e}
		return engine
	})}
	for i := range keys {
		w.Accept(t, w.Nodes[0], fmt.Sprint("k", i), "v", 1<<20)
	}
	p, err := w.Nodes[0].Lister.ListPage(t.Context(), &unkai.List{Limit: keys, Bytes: 16 << 20})
	if err != nil || len(p.Keys) != keys || engine.records > most {
		t.Errorf("a page of %d keys: of %d records at once, want %d at most; %v", len(p.Keys), engine.records, most, err)
	}
}

// crowded is a pacer before whom always much waits to be copied.
type crowded struct{}

func (crowded) Wait(ctx context.Context, _ int) error { <-ctx.Done(); return ctx.Err() }
func (crowded) RecordResponse(time.Duration, bool)    {}
func (crowded) Refund(int)                            {}

// A list that is read in parts does not stand behind all that is copied with each of them.
func TestAListBesideACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, asked = 64_000, 10_000
		w := &world{t: t, Cluster: nodetest.New(t, 1, 16)}
		w.Nodes[0].Throttle = crowded{}
		for i := range keys {
			w.Accept(t, w.Nodes[0], fmt.Sprint("k", i), "v", 1<<20)
		}
		p, err := w.Nodes[0].Lister.ListPage(t.Context(), &unkai.List{Limit: asked, Bytes: 16 << 20})
		if err != nil || len(p.Keys) < asked/2 {
			t.Errorf("a page has %d keys of %d, %v", len(p.Keys), asked, err)
		}
	})
}

// deafen has one replica at most miss what is written from now on.
func (w *world) deafen() {
	for _, n := range w.Nodes {
		n.DropsReplicaCalls.Store(false)
	}
	w.Nodes[w.rng.IntN(3)].DropsReplicaCalls.Store(w.rng.IntN(2) == 0)
}

// begin remembers what is there when a list begins.
func (w *world) begin() {
	w.seen = map[string][]held{}
	for key := range w.now {
		w.seen[key] = []held{w.holds(key)}
	}
}

// list lists everything in pages, with something in between.
func (w *world) list(q unkai.List, between func()) (all []unkai.Listed) {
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
			w.t.Fatalf("after %x comes %x", q.First, p.Next)
		}
		q.First = p.Next
		between()
	}
}

// judge compares a list with what was there.
func (w *world) judge(all []unkai.Listed, prefix string) {
	found := map[string]bool{}
	last := uint64(0)
	for i := range all {
		one := &all[i]
		key := string(one.Key)
		if found[key] {
			w.t.Errorf("%q is there twice", key)
		}
		found[key] = true
		if one.Hash < last || !strings.HasPrefix(key, prefix) {
			w.t.Errorf("%q is out of order, or has another prefix", key)
		}
		last = one.Hash
		if !slices.ContainsFunc(w.seen[key], func(h held) bool {
			return h.value != "" && h.value == string(one.Item.Value) && h.expiry == one.Item.Expiry && len(h.value) == one.Size
		}) {
			w.t.Errorf("%q is listed with %q, and was %v", key, one.Item.Value, w.seen[key])
		}
	}
	for _, key := range slices.Sorted(maps.Keys(w.seen)) {
		was := w.seen[key]
		throughout := !slices.ContainsFunc(was, func(h held) bool { return h.value == "" || h.expiry != 0 })
		if throughout && strings.HasPrefix(key, prefix) && !found[key] {
			w.t.Errorf("%q is missing, and was %v", key, was)
		}
	}
}

// Whatever is written, deleted and expires, also while a list is made, whichever replica misses
// some of it, and while buckets move: each key that is there throughout is listed once, and none
// that is not.
func TestListIsWhatTheModelHolds(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(seed, 1)), now: map[string]held{}}
				some := func(n int) {
					for range n {
						// Always writable keys would then be written apart: see below.
						if seed%2 == 0 && w.rng.IntN(20) == 0 {
							w.deafen()
						}
						w.Now.Add(int64(w.rng.IntN(3)))
						w.change()
					}
				}
				if seed%2 == 1 {
					w.alwaysWritable("c:")
				}
				some(600)
				for round := range 6 {
					q := unkai.List{Values: true, Limit: 1 + w.rng.IntN(60)}
					prefix := [...]string{"", "a:", "b:1"}[w.rng.IntN(3)]
					if prefix != "" {
						q.Prefixes = [][]byte{[]byte(prefix)}
					}
					w.begin()
					w.judge(w.list(q, func() {
						some(w.rng.IntN(20))
						if round == 3 && len(w.Nodes) == 3 {
							for _, n := range w.Nodes {
								n.DropsReplicaCalls.Store(false)
							}
							w.StartAttach(t)
						} else if round >= 3 && w.rng.IntN(4) == 0 {
							w.RunMigrators(t, time.Duration(w.rng.IntN(300))*time.Millisecond)
							w.advance()
						}
					}), prefix)
				}
			})
		})
	}
}

// advance has the buckets that were brought switch to their new replicas, and those that switched
// before leave the old ones.
func (w *world) advance() {
	top := w.Topology.Load()
	brought := map[unkai.Bucket][]unkai.Seat{}
	for i, m := range w.Migrators {
		buckets, _ := m.TransferredBuckets()
		for _, b := range buckets {
			n, _ := top.Node(w.Nodes[i].ID)
			brought[b] = append(brought[b], n.Seat)
		}
	}
	var copied, released []unkai.Bucket
	for b := range unkai.Bucket(top.Buckets) {
		if s := &top.ReplicaSets[b]; len(s.Leaving) > 0 && top.CanRelease(b, s.Leaving) {
			released = append(released, b)
		} else if top.IsCopied(b, brought[b]) {
			copied = append(copied, b)
		}
	}
	w.SetTopology(w.t, top.AdvanceMigrations(copied, released, top.Buckets, nil))
	for _, b := range released {
		for _, n := range w.Nodes {
			if err := n.Local.Drop(b); err != nil {
				w.t.Fatal(err)
			}
		}
	}
}

// What only one replica has accepted may have happened or not. A list decides that, as a read does:
// nobody is told something else afterwards.
func TestAListTellsNoDoubts(t *testing.T) {
	for _, value := range []string{"new", ""} {
		w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 1))}
		for _, n := range w.Nodes {
			w.Accept(t, n, "k", "old", 1<<20)
		}
		w.Accept(t, w.Nodes[2], "k", value, 1<<30)
		p, err := w.Nodes[2].Lister.ListPage(t.Context(), &unkai.List{Values: true})
		if err != nil {
			t.Fatal(err)
		}
		said := ""
		for _, one := range p.Keys {
			said = string(one.Item.Value)
		}
		w.Nodes[2].Unreachable.Store(true)
		b := unkai.Batch{Ops: []unkai.Op{{Key: []byte("k")}}}
		w.Nodes[0].Lister.RunBatch(&b)
		if r := b.Results[0]; r.Err != nil || string(r.Item.Value) != said {
			t.Errorf("%q was listed, and %q is read: %v", said, r.Item.Value, r.Err)
		}
	}
}

// alwaysWritable has all keys with a prefix be that.
func (w *world) alwaysWritable(prefix string) {
	top, err := w.Topology.Load().RaiseFeatureLevel(topology.MaxFeatureLevel)
	if err == nil {
		top, err = top.SetNamespace([]byte(prefix), 1, 1, w.Now.Load())
	}
	var counts []topology.KeyCount
	for _, n := range top.Nodes {
		counts = append(counts, topology.KeyCount{Node: n.ID, Epoch: top.Epoch})
	}
	if err == nil {
		top, err = top.CommitModeChange(counts)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	w.SetTopology(w.t, top)
}

// Of keys that were written apart a list has what a read tells: all values, the same one first.
func TestListOfWhatWasWrittenApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 3))}
		w.alwaysWritable("cart:")
		keys := map[string]bool{}
		for who, n := range w.Nodes {
			for i := range w.Nodes {
				w.Nodes[i].Unreachable.Store(i != who)
			}
			for i := range 100 {
				op := unkai.Op{Kind: unkai.Set, Key: fmt.Append(nil, "cart:", i), Value: fmt.Append(nil, "of ", who)}
				switch w.rng.IntN(4) {
				case 0:
					op = unkai.Op{Kind: unkai.Delete, Key: op.Key}
				case 1:
					continue
				}
				b := unkai.Batch{Ops: []unkai.Op{op}}
				if n.Eventual.Do(&b); b.Results[0].Err != nil {
					t.Fatal(b.Results[0].Err)
				}
				keys[string(op.Key)] = true
			}
		}
		for _, n := range w.Nodes[:2] { // one is enough to be away: the others are listed
			n.Unreachable.Store(false)
		}
		w.Nodes[2].Unreachable.Store(true)
		listed := map[string]string{}
		several := 0
		for _, one := range w.list(unkai.List{Values: true, Siblings: true, Limit: 7}, func() {}) {
			listed[string(one.Key)] = values(&one.Item, one.Siblings)
			several += len(one.Siblings)
		}
		if several == 0 {
			t.Error("no key has several values")
		}
		for key := range keys {
			b := unkai.Batch{Ops: []unkai.Op{{Key: []byte(key), Siblings: true}}}
			w.Nodes[0].Lister.RunBatch(&b)
			if is := values(&b.Results[0].Item, b.Results[0].Siblings); listed[key] != is {
				t.Errorf("%q is listed with %q, and holds %q", key, listed[key], is)
			}
		}
	})
}

// values are those of a key, the first one first.
func values(it *unkai.Item, others []unkai.Item) string {
	if !it.Exists() {
		return ""
	}
	out := string(it.Value)
	for _, o := range others {
		out += " and " + string(o.Value)
	}
	return out
}

// Nodes of the release before do not know the question. As long as enough others do, nobody notices;
// then it is said at once what to do.
func TestNodesOfAnEarlierRelease(t *testing.T) {
	w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 4)), now: map[string]held{}}
	for range 100 {
		w.change()
	}
	earlier, ask := 0, w.Nodes[0].Send
	w.Nodes[0].Send = func(ctx context.Context, to unkai.NodeID, q []byte) ([]byte, error) {
		if bucketrpc.Kind(q[0]) >= bucketrpc.MsgListKeys && int(to) > 3-earlier {
			return nil, errors.New("refused: " + wire.ErrMalformed.Error())
		}
		return ask(ctx, to, q)
	}
	for earlier = range 3 {
		p, err := w.Nodes[0].Lister.ListPage(t.Context(), &unkai.List{})
		if earlier < 2 && (err != nil || len(p.Keys) == 0) {
			t.Errorf("with %d of them: %d keys, %v", earlier, len(p.Keys), err)
		}
		if earlier == 2 && (err == nil || !strings.Contains(err.Error(), "upgrade it first")) {
			t.Errorf("with %d of them: %v", earlier, err)
		}
	}
}
