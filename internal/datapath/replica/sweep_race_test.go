package replica

import (
	"iter"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// A pass that began before a mode change keeps the records that are written in the new mode.
func TestSweepKeepsWriteAfterModeChange(t *testing.T) {
	e := newEmptyEngine(t)
	top := new(topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1}))
	apply := func(next topology.Topology, err error) {
		t.Helper()
		if err == nil {
			err = next.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		top = &next
	}
	apply(*top, nil)
	r, key := New(e, 1, func() *topology.View { return &top.View }), []byte("cart:1")
	hash := top.Space().Hash(key)
	b := top.Space().Bucket(hash)
	apply(top.Flush(), nil) // The next sweep scans the bucket
	apply(top.UpdateNamespace([]byte("cart:"), topology.NamespaceUpdate{R: 1, W: 1}, 1))
	changeModeAndWrite := func() {
		apply(top.CommitModeChange([]topology.KeyCount{{Node: 1, Epoch: top.Epoch}}))
		c := &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: key, Done: ignoreDone{}}
		c.Causal = &CausalArgs{Mutate: func(stored causal.Record) (causal.Record, bool) {
			env := causal.Env{Now: 1, MaxValueLen: 1 << 20, Epoch: c.Epoch, Dot: kv.MakeBallot(100, 1)}
			out, _ := env.Apply(stored, &kv.Op{Kind: kv.Set, Key: key, Value: []byte("value")}, nil)
			return out.Record, true
		}}
		if !r.Update(c) || c.Status != OK {
			t.Fatalf("write: %v, %v", c.Status, c.Err)
		}
	}
	s := sweep.Sweeper{
		Replica:  beforeScanReplica{r, changeModeAndWrite},
		Schedule: r.Sweeps,
		Now:      func() int64 { return 1 },
	}
	if err := s.Sweep(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	if got := e.Stats().Items; got != 1 {
		t.Errorf("got %d items after the sweep, want 1", got)
	}
}

type beforeScanReplica struct {
	*Local
	beforeScan func()
}

func (r beforeScanReplica) ScanForSweep(b kv.Bucket) iter.Seq2[store.Entry, error] {
	r.beforeScan()
	return r.Local.ScanForSweep(b)
}

// The disk engine adds index entries only when it commits. A sweep before the commit finds nothing
// and clears the schedule, so the install must schedule the bucket again.
func TestBulkInstallSchedulesSweepAfterCommit(t *testing.T) { synctest.Test(t, testSweepAfterCommit) }

func testSweepAfterCommit(t *testing.T) {
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	r, key := New(newEmptyEngine(t), 1, func() *topology.View { return &top.View }), []byte("key")
	cleared := sweep.NewSchedule(r.engine, r.topology)
	hash := top.Space().Hash(key)
	b, ballot := top.Space().Bucket(hash), kv.MakeBallot(100, 1)
	install := r.InstallAll(b, top.Epoch, []store.Entry{{Hash: hash, Key: key, Record: store.Record{
		Ballot: ballot, Promise: ballot, Epoch: top.Epoch, Item: kv.Item{Value: []byte("value"), CAS: uint64(ballot), Expiry: 1000},
	}}})
	r.Sweeps = cleared
	if installed, _, err := install.Wait(); installed != 1 || err != nil {
		t.Fatalf("installed %d records: %v", installed, err)
	}
	expired := false
	s := sweep.Sweeper{
		Replica:  r,
		Schedule: r.Sweeps,
		Now:      func() int64 { return 1000 },
		Expire:   func([][]byte) { expired = true },
	}
	s.Reclaim(func() bool { return true })
	if !expired {
		t.Error("the bucket is not due when its item expires")
	}
}

// afterWriteEngine calls afterWrite between a write and the update of the Merkle tree.
type afterWriteEngine struct {
	store.Engine
	afterWrite func()
}

func (e *afterWriteEngine) Write(w *store.Write) {
	e.Engine.Write(w)
	e.afterWrite()
}

// A sweep can purge a tombstone before its write has updated the tree. The tree must not subtract
// the tombstone first, and a rebuild that starts at that moment must not keep it.
func TestPurgeDuringWriteKeepsTreeCorrect(t *testing.T) {
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	e := &afterWriteEngine{Engine: newEmptyEngine(t)}
	r, key := New(e, 1, func() *topology.View { return &top.View }), []byte("key")
	r.Trees.InitTreesIfEmpty()
	hash := top.Space().Hash(key)
	b, ballot := top.Space().Bucket(hash), kv.MakeBallot(100, 1)
	hasRebuildStarted := func() bool {
		r.Trees.buckets[b].mu.Lock()
		defer r.Trees.buckets[b].mu.Unlock()
		return r.Trees.buckets[b].blockPurges
	}
	var others sync.WaitGroup
	e.afterWrite = func() {
		others.Go(func() {
			if purged, _, err := r.PurgeRecords(b, []sweep.Tombstone{{Hash: hash, Key: key, Ballot: ballot}}); purged != 1 || err != nil {
				t.Errorf("purged %d records, want 1: %v", purged, err)
			}
		})
		for e.Stats().Tombstones > 0 && !t.Failed() {
			runtime.Gosched()
		}
		for range 1000 { // The purge now waits for the key lock, which a test cannot observe
			runtime.Gosched()
		}
		if got := r.Trees.TreeInfo(b).Records; got != 0 {
			t.Errorf("got %d records in the tree before the write has updated it, want 0", got)
		}
		others.Go(func() {
			if err := r.Trees.RebuildTree(t.Context(), b); err != nil {
				t.Error(err)
			}
		})
		for !hasRebuildStarted() { // The rebuild cannot end while this write holds the key lock
			runtime.Gosched()
		}
	}
	c := &Call{Epoch: top.Route(b).Epoch, Bucket: b, Hash: hash, Key: key, Ballot: ballot, Done: ignoreDone{}}
	if !r.Accept(c) || c.Status != OK {
		t.Fatalf("write: %v, %v", c.Status, c.Err)
	}
	others.Wait()
	if got := r.Trees.TreeInfo(b); !got.Built || got.Records != 0 || got.Root != 0 {
		t.Errorf("got tree %+v, want an empty tree", got)
	}
}
