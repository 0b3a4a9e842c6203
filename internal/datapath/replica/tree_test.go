package replica_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/ring"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/store/disk"
	"unkai/internal/store/memory"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

func forEachEngine(t *testing.T, run func(*testing.T, *harness)) {
	t.Run("memory", func(t *testing.T) { run(t, open(t)) })
	t.Run("disk", func(t *testing.T) {
		e, err := disk.Open(disk.Config{Dir: t.TempDir() + "/store", Buckets: buckets, Sync: disk.SyncOff, CacheBytes: 8 << 20})
		if err != nil {
			t.Fatal(err)
		}
		run(t, openOver(t, e))
	})
}

type doneSignal chan struct{}

func (h doneSignal) OnCallDone(*replica.Call) { close(h) }

func callAndWait(c *replica.Call, method func(*replica.Call) bool) *replica.Call {
	h := make(doneSignal)
	c.Done = h
	if !method(c) {
		<-h
	}
	return c
}

// treeFromScan builds the expected Merkle tree of an idle bucket.
func (h *harness) treeFromScan(t *testing.T, b kv.Bucket, depth int) *merkle.Tree {
	t.Helper()
	tree := merkle.New(4, depth)
	s, err := h.engine.Snapshot(b)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close() }()
	for e, err := range s.All() {
		if err != nil {
			t.Fatal(err)
		}
		tree.Update(e.Hash, 0, e.Record.Ballot)
	}
	return tree
}

func (h *harness) checkTrees(t *testing.T) {
	t.Helper()
	for b := range kv.Bucket(buckets) {
		tree := h.Trees.TreeInfo(b)
		if !tree.Built {
			t.Fatalf("bucket %d: the tree is not built", b)
		}
		want := h.treeFromScan(t, b, tree.Depth)
		if tree.Root != want.Root() || tree.Records != want.Records() {
			t.Errorf("bucket %d: got %d records and root %x, want %d and %x", b, tree.Records, tree.Root, want.Records(), want.Root())
		}
		digests, ok := h.Trees.AppendDigests(nil, b, tree.Depth, func(yield func(uint32) bool) {
			for n := range uint32(1) << tree.Depth {
				if !yield(n) {
					return
				}
			}
		})
		if !ok {
			t.Fatalf("bucket %d: no leaves", b)
		}
		for n, s := range digests {
			if s != want.Digest(tree.Depth, uint32(n)) {
				t.Errorf("bucket %d: leaf %d differs from a scan", b, n)
			}
		}
	}
}

// The trees match a scan after concurrent writes, promises, deletes, purges and rebuilds.
func TestTreeMatchesScan(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	forEachEngine(t, func(t *testing.T, h *harness) {
		for b := range kv.Bucket(buckets) {
			if err := h.Trees.RebuildTree(t.Context(), b); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		var writers, others sync.WaitGroup
		for w := range 4 {
			writers.Go(func() {
				r := rand.New(rand.NewPCG(uint64(w), 5))
				for n := uint64(1); ctx.Err() == nil; n++ {
					c := h.call(fmt.Sprint("key", r.IntN(100)))
					// Ballots arrive out of order. The last digit keeps them unique, as a proposer does.
					c.Ballot = kv.MakeBallot((n+r.Uint64N(10))*1000+n%10, kv.Seat(w+1))
					if r.IntN(3) > 0 {
						c.Item = kv.Item{Value: []byte("v"), CAS: uint64(c.Ballot)}
					}
					if r.IntN(5) == 0 {
						callAndWait(c, h.Prepare)
					} else {
						callAndWait(c, h.Accept)
					}
				}
			})
		}
		var expired []string
		s := h.sweeper(0, true, &expired)
		others.Go(func() {
			for ctx.Err() == nil {
				for b := range kv.Bucket(buckets) {
					if err := s.Sweep(ctx, b); err != nil && ctx.Err() == nil {
						t.Error(err)
					}
				}
			}
		})
		for range testenv.ByTier(8, 40) {
			for b := range kv.Bucket(buckets) {
				if err := h.Trees.RebuildTree(ctx, b); err != nil {
					t.Error(err)
				}
			}
		}
		cancel()
		writers.Wait()
		others.Wait()
		h.checkTrees(t)
		for i := range testenv.ByTier(300, 2000) { // Incremental updates keep them correct
			h.acceptWait(t, fmt.Sprint("late", i), kv.MakeBallot(1<<41, 1))
		}
		h.checkTrees(t)
	})
}

func (h *harness) acceptWait(t *testing.T, key string, b kv.Ballot) {
	t.Helper()
	c := h.call(key)
	c.Ballot, c.Item = b, kv.Item{Value: []byte("v"), CAS: uint64(b)}
	if callAndWait(c, h.Accept); c.Status != replica.OK {
		t.Fatalf("%s: %+v", key, c)
	}
}

func TestRejectedWriteLeavesTreeUnchanged(t *testing.T) {
	h := openOver(t, &fullEngine{Engine: memoryEngine(t)})
	h.acceptWait(t, "k", ballot(1))
	c := h.call("k")
	b := c.Bucket
	if err := h.Trees.RebuildTree(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	before := h.Trees.TreeInfo(b)
	h.engine.(*fullEngine).full.Store(true)
	c.Ballot, c.Item = ballot(2), kv.Item{CAS: 2}
	if callAndWait(c, h.Accept); c.Status != replica.Failed {
		t.Fatalf("%+v", c)
	}
	if got := h.Trees.TreeInfo(b); got != before {
		t.Errorf("got %+v, want %+v", got, before)
	}
}

// fullEngine rejects writes while full is set.
type fullEngine struct {
	store.Engine
	full atomic.Bool
}

func (e *fullEngine) Write(w *store.Write) {
	if !e.full.Load() {
		e.Engine.Write(w)
		return
	}
	w.Err = store.ErrFull
	w.Callback.WriteDone(w)
}

func (e *fullEngine) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(e, b, entries, skipped, w)
}

// A growing bucket is not scanned again until repair has listed as many records, or a
// migration needs the depth. A tree takes at most two bytes for each record.
func TestTreeGrowsOnDemand(t *testing.T) {
	h := open(t)
	h.rebuildIfNeeded(t)
	for i := range 20_000 {
		h.acceptWait(t, fmt.Sprint("key", i), ballot(1))
	}
	if n := h.rebuildIfNeeded(t); n > 0 || h.ScannedRecords()["rebuild"] > 0 {
		t.Fatalf("%d buckets were rebuilt during the fill", n)
	}
	for leaf := range uint32(1) << merkle.MinDepth {
		if h.Trees.NeedsRebuild(0) {
			t.Fatalf("a rebuild is due after %d leaves were listed", leaf)
		}
		if err := h.ScanSubtrees(0, merkle.MinDepth, map[uint32]struct{}{leaf: {}}, func(*store.Entry) bool { return true }); err != nil {
			t.Fatal(err)
		}
	}
	if n := h.rebuildIfNeeded(t); n != 1 {
		t.Fatalf("%d buckets were rebuilt after repair listed one", n)
	}
	for _, minDepth := range []int{merkle.MinDepth, merkle.MaxDepth, merkle.MaxDepth} {
		for b := range kv.Bucket(buckets) {
			if err := h.Trees.EnsureTree(t.Context(), b, minDepth); err != nil {
				t.Fatal(err)
			}
			tree := h.Trees.TreeInfo(b)
			if wantShallow := b > 0 && minDepth == merkle.MinDepth; tree.Shallow != wantShallow || int64(8)<<tree.Depth > 2*tree.Records {
				t.Errorf("bucket %d at minimum depth %d: %+v", b, minDepth, tree)
			}
		}
	}
	if got := h.ScannedRecords()["rebuild"]; got != 20_000 {
		t.Errorf("rebuilds scanned %d records, want each of 20000 once", got)
	}
	h.checkTrees(t)
}

// A presized tree reveals its levels as the bucket grows or a migration asks for them.
func TestPresizedTreeGrowsWithoutScan(t *testing.T) {
	h := open(t)
	h.Trees.Presize = true
	h.rebuildIfNeeded(t)
	if err := h.Trees.RebuildTreeToDepth(t.Context(), 1, 6); err != nil {
		t.Fatal(err)
	}
	if a, b := h.Trees.TreeInfo(0), h.Trees.TreeInfo(1); a.Depth != merkle.MinDepth || b.Depth != 6 {
		t.Errorf("empty trees have depths %d and %d, want %d and 6", a.Depth, b.Depth, merkle.MinDepth)
	}
	for i := range 20_000 {
		h.acceptWait(t, fmt.Sprint("key", i), ballot(1))
	}
	h.rebuildIfNeeded(t)
	if tree := h.Trees.TreeInfo(0); tree.Shallow || tree.Depth != merkle.DepthFor(tree.Records) || h.ScannedRecords()["rebuild"] > 0 {
		t.Errorf("got %+v after scans of %v", tree, h.ScannedRecords())
	}
	h.checkTrees(t)
}

// A dropped bucket's tree is built and empty. It can be deepened without a scan, and tracks later
// writes.
func TestDroppedBucketHasEmptyTree(t *testing.T) { forEachEngine(t, testDroppedBucket) }

func testDroppedBucket(t *testing.T, h *harness) {
	h.acceptWait(t, "k", ballot(1))
	b := h.call("k").Bucket
	if err := h.Trees.RebuildTree(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	top := topology.New(7, buckets, 3, 2, 2, topology.Node{ID: 2, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	original := h.top.Load()
	h.top.Store(&top)
	if err := h.Drop(b, top.Route(b).ChangedEpoch); err != nil {
		t.Fatal(err)
	}
	h.top.Store(original)
	if tree := h.Trees.TreeInfo(b); !tree.Built || tree.Records != 0 || tree.Root != 0 {
		t.Errorf("%+v", tree)
	}
	if err := h.Trees.RebuildTreeToDepth(t.Context(), b, 7); err != nil {
		t.Fatal(err)
	}
	h.acceptWait(t, "k", ballot(2))
	if tree, want := h.Trees.TreeInfo(b), h.treeFromScan(t, b, 7); tree.Depth != 7 || tree.Records != 1 || tree.Root != want.Root() {
		t.Errorf("got %+v, want root %x", tree, want.Root())
	}
}

func TestTreeAllocatesNothing(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	h := open(t)
	c := h.call("k")
	if err := h.Trees.RebuildTree(t.Context(), c.Bucket); err != nil {
		t.Fatal(err)
	}
	n := uint64(0)
	if a := testing.AllocsPerRun(1000, func() {
		n++
		c.Ballot, c.Item = ballot(n), kv.Item{CAS: n}
		if !h.Accept(c) || c.Status != replica.OK {
			t.Fatal(c)
		}
	}); a != 0 {
		t.Errorf("an accept allocates %v times", a)
	}
}

func BenchmarkAccept(b *testing.B) {
	e, err := memory.Open(memory.Config{Buckets: 1024})
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = e.Close() }()
	top := topology.New(7, 1024, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		b.Fatal(err)
	}
	r := replica.New(e, 1, func() *topology.View { return &top.View })
	space := ring.NewSpace(7, 1024)
	const keys = 1 << 16
	calls := make([]replica.Call, keys)
	value := make([]byte, 100)
	for i := range calls {
		key := []byte(fmt.Sprint("a key of some length ", i))
		hash := space.Hash(key)
		calls[i] = replica.Call{Epoch: top.Epoch, Bucket: space.Bucket(hash), Hash: hash, Key: key, Item: kv.Item{Value: value}}
	}
	n := 0
	accept := func() {
		c := &calls[n%keys]
		n++
		c.Ballot = kv.MakeBallot(uint64(n), 1)
		c.Item.CAS = uint64(c.Ballot)
		if !r.Accept(c) || c.Status != replica.OK {
			b.Fatal(c)
		}
	}
	for range keys {
		accept()
	}
	rebuildAllTrees(b, r)
	for b.Loop() {
		accept()
	}
}

func rebuildAllTrees(b *testing.B, r *replica.Local) {
	for i := range 1024 {
		if err := r.Trees.RebuildTree(context.Background(), kv.Bucket(i)); err != nil {
			b.Fatal(err)
		}
	}
}

// A write that is in the snapshot but has not reached the tree yet is counted once.
func TestRebuildDuringWrite(t *testing.T) {
	e := &pausingEngine{Engine: memoryEngine(t)}
	h := openOver(t, e)
	b := h.call("k").Bucket
	for i := range uint64(200) {
		e.applied, e.resume = make(chan struct{}), make(chan struct{})
		done := make(chan struct{})
		go func() {
			defer close(done)
			h.acceptWait(t, "k", ballot(i+1))
		}()
		<-e.applied
		if err := h.Trees.RebuildTree(t.Context(), b); err != nil {
			t.Fatal(err)
		}
		<-done
		if tree := h.Trees.TreeInfo(b); tree.Records != 1 || tree.Root != h.treeFromScan(t, b, tree.Depth).Root() {
			t.Fatalf("round %d: %+v", i, tree)
		}
	}
}

// pausingEngine blocks each write after applying it, until a snapshot is taken.
type pausingEngine struct {
	store.Engine
	applied, resume chan struct{}
}

func (e *pausingEngine) Write(w *store.Write) {
	resume := e.resume
	e.Engine.Write(w)
	close(e.applied)
	<-resume
}

func (e *pausingEngine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	s, err := e.Engine.Snapshot(b)
	if e.resume != nil {
		close(e.resume)
		e.resume = nil
	}
	return s, err
}
