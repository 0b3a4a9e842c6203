package replica_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// keysInBucket returns n keys of bucket b in hash order.
func (h *harness) keysInBucket(b kv.Bucket, n int) (keys []string) {
	for i := 0; len(keys) < n; i++ {
		if key := fmt.Sprint("key", i); h.call(key).Bucket == b {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, c string) int { return cmp.Compare(h.call(a).Hash, h.call(c).Hash) })
	return keys
}

// installAll runs InstallAll with one record per key and waits. It returns the calls of the records
// that were installed individually, by key.
func (h *harness) installAll(t *testing.T, keys []string, epoch kv.Epoch, fill func(c *replica.Call)) map[string]*replica.Call {
	t.Helper()
	entries := make([]store.Entry, len(keys))
	for i, key := range keys {
		c := h.call(key)
		fill(c)
		entries[i] = store.Entry{Hash: c.Hash, Key: c.Key, Record: store.Record{
			Ballot: c.Ballot, Promise: c.Ballot, Epoch: c.RecordEpoch, Tombstone: !c.Item.Exists(), Item: c.Item,
		}}
	}
	installed, others, err := h.InstallAll(h.call(keys[0]).Bucket, epoch, entries).Wait()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]*replica.Call{}
	for _, c := range others {
		out[string(c.Key)] = c
	}
	if installed+len(out) != len(keys) {
		t.Errorf("%d keys, but %d installed in bulk and %d individually", len(keys), installed, len(out))
	}
	return out
}

func TestInstallAllMatchesIndividualInstalls(t *testing.T) {
	forEachEngine(t, func(t *testing.T, h *harness) {
		reference := open(t)
		const bucket = 3
		keys := h.keysInBucket(bucket, 700)
		for _, x := range []*harness{h, reference} {
			if err := x.Trees.RebuildTree(t.Context(), bucket); err != nil {
				t.Fatal(err)
			}
			r := rand.New(rand.NewPCG(5, 6))
			for _, key := range keys {
				c := x.call(key)
				c.Ballot = ballot(uint64(20 + r.IntN(20)))
				switch r.IntN(8) {
				case 0, 1:
					c.Item = kv.Item{Value: []byte("before"), CAS: uint64(c.Ballot)}
					callAndWait(c, x.Accept)
				case 2:
					callAndWait(c, x.Prepare)
				case 3: // Delete the key; a purge raises the minimum ballot
					callAndWait(c, x.Accept)
					if r.IntN(50) == 0 {
						err := storetest.Purge(x.engine, bucket, c.Hash, c.Key, c.Ballot)
						if err != nil && c.Status == replica.OK {
							t.Fatal(err)
						}
					}
				}
			}
			if err := x.Trees.RebuildTree(t.Context(), bucket); err != nil { // The purges above bypassed the tree
				t.Fatal(err)
			}
		}
		r := rand.New(rand.NewPCG(7, 8))
		var singly []*replica.Call
		many := h.installAll(t, keys, 1, func(c *replica.Call) {
			c.Ballot, c.RecordEpoch = ballot(uint64(10+r.IntN(40))), 1
			if r.IntN(5) > 0 {
				c.Item = kv.Item{Value: []byte("after"), CAS: uint64(c.Ballot)}
			}
			s := reference.call(string(c.Key))
			s.Ballot, s.RecordEpoch, s.Item = c.Ballot, c.RecordEpoch, c.Item
			singly = append(singly, callAndWait(s, reference.Install))
		})
		statuses := map[string]int{}
		for i, c := range singly {
			m := many[keys[i]]
			if m == nil {
				m = &replica.Call{Status: replica.OK, Installed: true, HighestBallot: c.Ballot}
			}
			if m.Status != c.Status || m.Installed != c.Installed || m.HighestBallot != c.HighestBallot {
				t.Errorf("%s at %v: got %d, %v, %v; want %d, %v, %v", keys[i], c.Ballot, m.Status, m.Installed, m.HighestBallot, c.Status, c.Installed, c.HighestBallot)
			}
			statuses[fmt.Sprint(c.Status, c.Installed)]++
			f, v, err := h.engine.Get(bucket, c.Hash, c.Key, nil, 0)
			g, w, _ := reference.engine.Get(bucket, c.Hash, c.Key, nil, 0)
			if f.Record.Item.Value, g.Record.Item.Value = nil, nil; err != nil || fmt.Sprint(f.Record) != fmt.Sprint(g.Record) || !bytes.Equal(v, w) {
				t.Errorf("%s: got %+v, want %+v", keys[i], f.Record, g.Record)
			}
		}
		if len(statuses) < 3 || len(many) < 100 || len(keys)-len(many) < 100 {
			t.Errorf("the test did not cover all outcomes: %v", statuses)
		}
		if a, b := h.Trees.TreeInfo(bucket), reference.Trees.TreeInfo(bucket); a.Root != b.Root || a.Records != b.Records || a.Root != h.treeFromScan(t, bucket, 3).Root() {
			t.Errorf("got tree %+v, want %+v", a, b)
		}
	})
}

// The Merkle tree stays correct while InstallAll races with accepts, rebuilds and purges.
func TestInstallAllWithConcurrentWritesAndPurges(t *testing.T) {
	forEachEngine(t, func(t *testing.T, h *harness) {
		const bucket = 3
		keys := h.keysInBucket(bucket, testenv.ByTier(600, 2000))
		if err := h.Trees.RebuildTree(t.Context(), bucket); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var others sync.WaitGroup
		others.Go(func() {
			for i := uint64(0); ctx.Err() == nil; i++ {
				c := h.call(keys[i*7%uint64(len(keys))])
				c.Ballot = kv.MakeBallot(100+i, 2) // Another seat than the installs
				callAndWait(c, h.Accept)           // a tombstone
			}
		})
		var expired []string
		s := h.sweeper(0, true, &expired)
		others.Go(func() {
			for ctx.Err() == nil {
				if err := s.Sweep(ctx, bucket); err != nil && ctx.Err() == nil {
					t.Error(err)
				}
			}
		})
		others.Go(func() {
			for ctx.Err() == nil {
				if err := h.Trees.RebuildTree(ctx, bucket); err != nil && ctx.Err() == nil {
					t.Error(err)
				}
			}
		})
		for round := range uint64(3) {
			h.installAll(t, keys, 1, func(c *replica.Call) {
				c.Ballot, c.RecordEpoch = ballot(1000*round+10), 1
				c.Item = kv.Item{Value: []byte("x"), CAS: uint64(c.Ballot)}
			})
		}
		cancel()
		others.Wait()
		if got, want := h.Trees.TreeInfo(bucket), h.treeFromScan(t, bucket, 3).Root(); !got.Built || got.Root != want {
			t.Errorf("got tree %+v, want root %d", got, want)
		}
		if n := h.TreeCorrections(bucket); n != 0 { // The next rebuild would hide a wrong tree
			t.Errorf("%d rebuilds found the tree wrong, want 0", n)
		}
	})
}

type hookEngine struct {
	store.Engine
	beforeWrite func()
}

func (e *hookEngine) Write(w *store.Write) {
	if e.beforeWrite != nil {
		e.beforeWrite()
	}
	e.Engine.Write(w)
}

func (e *hookEngine) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(e, b, entries, skipped, w)
}

// A purge between reading the minimum ballot and writing would resurrect an older value.
func TestInstallAllBlocksPurges(t *testing.T) {
	e := &hookEngine{Engine: memoryEngine(t)}
	h := openOver(t, e)
	const bucket = 3
	keys := h.keysInBucket(bucket, 10)
	h.accept(t, keys[9], "", ballot(50), 0)
	var expired []string
	s := h.sweeper(0, true, &expired)
	e.beforeWrite = func() {
		e.beforeWrite = nil
		if err := s.Sweep(t.Context(), bucket); err != nil {
			t.Error(err)
		}
	}
	h.installAll(t, keys, 1, func(c *replica.Call) {
		c.Ballot, c.RecordEpoch, c.Item = ballot(10), 1, kv.Item{Value: []byte("old"), CAS: uint64(ballot(10))}
	})
	if c := h.read(t, keys[9]); c.Found.Record.Ballot != ballot(50) || !c.Found.Record.Tombstone {
		t.Errorf("got %+v, want the tombstone", c.Found.Record)
	}
	if c := h.read(t, keys[0]); string(c.Buf) != "old" {
		t.Errorf("%q", c.Buf)
	}
}

func TestInstallAllIsFenced(t *testing.T) {
	forEachEngine(t, func(t *testing.T, h *harness) {
		keys := h.keysInBucket(3, 10)
		others := h.installAll(t, keys, 9, func(c *replica.Call) { c.Ballot, c.RecordEpoch = ballot(10), 1 })
		for _, key := range keys {
			if c := others[key]; c == nil || c.Status != replica.Fenced {
				t.Errorf("%s: %+v", key, c)
			}
		}
	})
}

// orderCheckingEngine fails the test if a bulk write is not sorted.
type orderCheckingEngine struct {
	store.Engine
	t *testing.T
}

func (e *orderCheckingEngine) WriteNew(b kv.Bucket, entries []store.Entry, left []int, w *store.Write) []int {
	if !slices.IsSortedFunc(entries, func(a, b store.Entry) int {
		return cmp.Or(cmp.Compare(a.Hash, b.Hash), bytes.Compare(a.Key, b.Key))
	}) {
		e.t.Error("records are not in the order of hashes and keys")
	}
	return e.Engine.WriteNew(b, entries, left, w)
}

// The source store may use another order than the engine requires.
func TestInstallAllSortsEntries(t *testing.T) {
	h := openOver(t, &orderCheckingEngine{memoryEngine(t), t})
	keys := h.keysInBucket(3, 600)
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	if others := h.installAll(t, keys, 1, func(c *replica.Call) { c.Ballot, c.RecordEpoch = ballot(10), 1 }); len(others) > 0 {
		t.Errorf("%d records installed individually, want 0", len(others))
	}
}
