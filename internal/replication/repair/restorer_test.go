package repair_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/scrub"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/nodetest"
)

// corruptEngine reports selected records as corrupt until they are replaced.
type corruptEngine struct {
	store.Engine
	mu  sync.Mutex
	bad map[string]bool
	// hideKeys makes scans omit the key of a corrupt record.
	hideKeys bool
	// rejectValues makes the engine reject every write except that of an empty record.
	rejectValues atomic.Bool
}

func (f *corruptEngine) corruptKeys(keys ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, k := range keys {
		f.bad[k] = true
	}
}

func (f *corruptEngine) isCorrupt(key []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bad[string(key)]
}

func (f *corruptEngine) Get(b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	if f.isCorrupt(key) {
		return store.ReadResult{}, dst, store.ErrCorrupt
	}
	return f.Engine.Get(b, hash, key, dst, a)
}

func (f *corruptEngine) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	if f.isCorrupt(key) {
		return store.ReadResult{}, store.ErrCorrupt
	}
	return f.Engine.Head(b, hash, key)
}

func (f *corruptEngine) Write(w *store.Write) {
	switch bad := f.isCorrupt(w.Key); {
	case bad != w.ReplaceCorrupt:
		w.Err = store.ErrConflict
		if bad {
			w.Err = store.ErrCorrupt
		}
		w.Callback.WriteDone(w)
		return
	case f.rejectValues.Load() && w.Record.Ballot != 0:
		w.Err = store.ErrFull
		w.Callback.WriteDone(w)
		return
	case bad:
		old, err := f.Engine.Head(w.Bucket, w.Hash, w.Key)
		if err != nil {
			panic(err)
		}
		f.mu.Lock()
		delete(f.bad, string(w.Key))
		f.mu.Unlock()
		w.ReplaceCorrupt, w.ExpectedBallot, w.ExpectedPromise = false, old.Record.Ballot, old.Record.Promise
	}
	f.Engine.Write(w)
}

func (f *corruptEngine) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(f, b, entries, skipped, w)
}

// Snapshot implements store.Engine. The snapshot reports the same records as corrupt.
func (f *corruptEngine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	return liveSnapshot{f, b}, nil
}

// liveSnapshot reads the engine directly, so the test must not write while it is in use.
type liveSnapshot struct {
	f *corruptEngine
	b kv.Bucket
}

func (m liveSnapshot) All() iter.Seq2[store.Entry, error] { return m.f.Scan(m.b) }
func (m liveSnapshot) Close() error                       { return nil }

func (f *corruptEngine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return f.ScanRanges(b, []store.HashRange{{Last: math.MaxUint64}})
}

func (f *corruptEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for e, err := range f.Engine.ScanRanges(b, ranges) {
			if f.isCorrupt(e.Key) {
				e, err = store.Entry{Hash: e.Hash, Key: e.Key}, store.ErrCorrupt
				if f.hideKeys {
					e = store.Entry{}
				}
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

func (f *corruptEngine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(f.ScanRanges(b, ranges))
}

// corruptCluster is a cluster in which one node has a corruptEngine and a Restorer.
type corruptCluster struct {
	*cluster
	*corruptEngine
	restorer   *repair.Restorer
	renewed    []topology.EpochRenewal
	renewCalls int
}

func newCorruptCluster(t *testing.T, size, victim int) *corruptCluster {
	h := &corruptCluster{}
	h.corruptEngine = &corruptEngine{bad: map[string]bool{}}
	opened := 0
	h.cluster = newCluster(t, size, 16, func(e store.Engine) store.Engine {
		if opened++; opened == victim {
			h.Engine = e
			return h.corruptEngine
		}
		return e
	})
	n := h.Nodes[victim-1]
	h.restorer = &repair.Restorer{
		Topology: func() *topology.Placement { return &h.Topology.Load().Placement },
		Self:     n.ID, Replica: n.Local, EnsureReplicated: n.Coordinator.EnsureKeyReplicated, Log: n.Log,
		RenewEpochs: func(_ context.Context, r []topology.EpochRenewal) error {
			h.renewCalls++
			next, ok := h.Topology.Load().RenewEpochs(r)
			if ok {
				h.renewed = append(h.renewed, r...)
				h.SetTopology(t, next)
			}
			return nil
		},
	}
	return h
}

func (h *corruptCluster) runRestorer(t *testing.T, d time.Duration) {
	for range int(d / time.Second) {
		h.restorer.Step(t.Context())
		time.Sleep(time.Second)
	}
}

// Other replicas serve a corrupt record until it is restored. The restored value is the chosen one,
// even if only the corrupt replica and one other had accepted it.
func TestCorruptRecordsAreRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for victim := 1; victim <= 3; victim++ {
			h := newCorruptCluster(t, 3, victim)
			n, other, third := h.Nodes[victim-1], h.Nodes[victim%3], h.Nodes[(victim+1)%3]
			var keys []string
			for i := range 60 {
				key := fmt.Sprint("key", i)
				keys = append(keys, key)
				nodetest.RunOps(h.Nodes[0].Coordinator, setOp(key, "everywhere"))
				if i%2 == 0 { // only the victim and one other node accept the last value
					third.DropsReplicaCalls.Store(true)
					nodetest.RunOps(other.Coordinator, setOp(key, "chosen"))
					third.DropsReplicaCalls.Store(false)
				}
			}
			h.RebuildTrees(t)
			h.Now.Store(1_800_000_000_000) // ballots rise with the clock
			h.corruptKeys(keys...)
			want := func(i int) string {
				if i%2 == 0 {
					return "chosen"
				}
				return "everywhere"
			}
			check := func(when string) {
				for i, key := range keys {
					first := h.Topology.Load().Route(h.NewCall(key).Bucket).Members[0]
					r := nodetest.RunOps(h.Nodes[first-1].Coordinator, kv.Op{Kind: kv.Get, Key: []byte(key)})
					if string(r[0].Item.Value) != want(i) {
						t.Fatalf("%s %s is %q (%v), want %q", when, key, r[0].Item.Value, r[0].Err, want(i))
					}
				}
			}
			check("before it is restored")
			for _, key := range keys { // not every read reaches this replica
				n.Local.Read(h.NewCall(key))
			}
			if got := n.Local.Corrupt.Count(); got != 60 {
				t.Errorf("got %d corrupt keys, want 60", got)
			}
			h.runRestorer(t, 5*time.Second)
			if len(h.bad) > 0 || n.Local.Corrupt.Count() != 0 || n.Local.Corrupt.RestoredCount() != 60 {
				t.Errorf("%d records are still corrupt; %d known, %d restored", len(h.bad), n.Local.Corrupt.Count(), n.Local.Corrupt.RestoredCount())
			}
			check("afterwards")
			for i, key := range keys {
				if got := h.StoredRecord(t, n, key); string(got.Item.Value) != want(i) {
					t.Errorf("restored value %q of %s, want %q", got.Item.Value, key, want(i))
				}
			}
			if h.renewCalls != 1 || len(h.renewed) > 16 {
				t.Errorf("the managers were asked %d times, for %d buckets", h.renewCalls, len(h.renewed))
			}
			h.RebuildTrees(t)
			h.runPass(t)
			h.runPass(t)
			if d := h.DifferingBuckets(); d != 0 {
				t.Errorf("%d buckets differ", d)
			}
		}
	})
}

// If the local accept fails, an empty record replaces the corrupt one. The other replicas must have
// the chosen value by then, even if only one of them had accepted it.
func TestChosenValueSurvivesFailedRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 2)
		holder, victim, stale := h.Nodes[0], h.Nodes[1], h.Nodes[2]
		nodetest.RunOps(holder.Coordinator, setOp("k", "old"))
		stale.DropsReplicaCalls.Store(true)
		nodetest.RunOps(holder.Coordinator, setOp("k", "chosen"))
		stale.DropsReplicaCalls.Store(false)
		h.RebuildTrees(t)
		h.Now.Store(1_800_000_000_000)
		h.corruptKeys("k")
		h.rejectValues.Store(true)
		victim.Local.Read(h.NewCall("k"))

		h.runRestorer(t, 5*time.Second)
		if got := h.StoredRecord(t, victim, "k"); got.Ballot != 0 || got.Promise == 0 {
			t.Fatalf("the restored record is %+v, want an empty one with a promise", got)
		}
		for _, n := range []*nodetest.Node{holder, stale} {
			if got := h.StoredRecord(t, n, "k"); string(got.Item.Value) != "chosen" {
				t.Errorf("node %v has %q, want the chosen value", n.ID, got.Item.Value)
			}
		}

		h.rejectValues.Store(false)
		h.RebuildTrees(t)
		h.runPass(t)
		h.runPass(t)
		if got := h.StoredRecord(t, victim, "k"); string(got.Item.Value) != "chosen" {
			t.Errorf("after repair, the restored replica has %q, want the chosen value", got.Item.Value)
		}
	})
}

// A replica must not overwrite a corrupt record in the same epoch, because a proposer may rely on
// the lost promise. The new epoch voids that promise on all replicas.
func TestCorruptRecordRejectsWritesUntilNewEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 2)
		n := h.Nodes[1]
		promised := kv.MakeBallot(1<<40, 3)
		p := h.NewCall("k")
		p.Ballot = promised
		n.Local.Prepare(p)
		late := h.NewCall("k")
		late.Ballot, late.Item = promised, kv.Item{Value: []byte("late"), CAS: 1}
		h.corruptKeys("k")
		low := kv.MakeBallot(1<<30, 1)
		for range 3 {
			if s := h.Accept(t, n, "k", "low", low); s != replica.Failed {
				t.Fatalf("got status %v, want Failed", s)
			}
		}
		h.restorer.EnsureReplicated = func([]byte) (kv.Ballot, error) { return 0, errors.New("not now") }
		h.runRestorer(t, 5*time.Second)
		if h.renewCalls != 1 {
			t.Fatalf("%d renewals", h.renewCalls)
		}
		for _, o := range h.Nodes {
			if o.Local.Accept(late); late.Status != replica.Fenced {
				t.Errorf("node %v: accept at the old promise got status %v, want Fenced", o.ID, late.Status)
			}
			late.Epoch = p.Epoch
		}
		q := h.NewCall("k")
		q.Ballot = low
		if n.Local.Prepare(q); q.Status != replica.Failed {
			t.Errorf("prepare on a corrupt record: got status %v, want Failed", q.Status)
		}
		if s := h.Accept(t, n, "k", "low", low); s != replica.OK {
			t.Errorf("accept in the new epoch: got status %v, want OK", s)
		}
	})
}

// A record that becomes readable, takes a promise and is corrupted again needs another epoch.
func TestRecurringCorruptionNeedsAnotherEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 2)
		n := h.Nodes[1]
		nodetest.RunOps(h.Nodes[0].Coordinator, setOp("k", "v"))
		counter := h.StoredRecord(t, n, "k").Promise.Counter()
		h.corruptKeys("k")
		read := h.NewCall("k")
		n.Local.Read(read)
		h.mu.Lock()
		clear(h.bad)
		h.mu.Unlock()
		next, ok := h.Topology.Load().RenewEpochs([]topology.EpochRenewal{{Bucket: read.Bucket, Epoch: read.Epoch}})
		if !ok {
			t.Fatal("not renewed")
		}
		h.SetTopology(t, next)
		p := h.NewCall("k")
		p.Ballot = kv.MakeBallot(counter+1<<20, 3)
		if n.Local.Prepare(p); p.Status != replica.OK {
			t.Fatalf("%v %v", p.Status, p.Err)
		}
		h.corruptKeys("k")
		if s := h.Accept(t, n, "k", "low", kv.MakeBallot(counter+1<<19, 1)); s != replica.Failed {
			t.Errorf("accept below a lost promise of this epoch: got status %v, want Failed", s)
		}
	})
}

// A corrupt value that no other replica accepted is discarded. That includes clusters of two, where
// a quorum needs both nodes.
func TestCorruptUnchosenRecordIsDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for size := 2; size <= 3; size++ {
			h := newCorruptCluster(t, size, 2)
			n := h.Nodes[1]
			h.Accept(t, n, "k", "alone", kv.MakeBallot(1<<20, 2))
			nodetest.RunOps(h.Nodes[0].Coordinator, setOp("both", "v"))
			h.corruptKeys("k", "both")
			for _, key := range []string{"k", "both"} {
				n.Local.Read(h.NewCall(key))
			}
			h.runRestorer(t, 5*time.Second)
			if len(h.bad) > 0 || n.Local.Corrupt.Count() != 0 {
				t.Errorf("%d nodes: still corrupt: %v", size, h.bad)
			}
			if got := h.StoredRecord(t, n, "k"); got.Item.Exists() {
				t.Errorf("%d nodes: got %q, want no value", size, got.Item.Value)
			}
			if got := h.StoredRecord(t, n, "both"); string(got.Item.Value) != "v" {
				t.Errorf("%d nodes: got %q, want v", size, got.Item.Value)
			}
		}
	})
}

// One corrupt record does not roll back a migration that other replicas can complete. The record is
// restored in the epoch that follows the migration. The migration is rolled back if it stalls, or
// if no other replica can send the bucket.
func TestCorruptionDuringMigration(t *testing.T) {
	for _, c := range []struct {
		name           string
		size           int
		completes      bool
		rollbackWithin time.Duration // the rollback must not happen in the first half
	}{
		{"others send it", 3, true, 0},
		{"others are corrupt", 3, false, 80 * time.Second},
		{"no other replica", 1, false, 5 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newCorruptCluster(t, c.size, 1)
				nodetest.RunOps(h.Nodes[0].Coordinator, setOp("k", "v"))
				setTopology := func(next topology.Topology, err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
					h.SetTopology(t, next)
				}
				top := h.Topology.Load
				setTopology(top().Join(topology.Node{ID: 9, Weight: 1}))
				setTopology(top().StartJob(topology.Change{Kind: topology.KindReplace, Nodes: []kv.NodeID{1, 9}}, nil, 1))
				setTopology(top().AdvanceMigrations(nil, nil, 16, nil), nil)
				h.corruptKeys("k")
				k := h.NewCall("k")
				h.Nodes[0].Local.Read(k)
				if h.Nodes[0].Local.Corrupt.Count() != 1 || !top().Route(k.Bucket).Joining {
					t.Fatalf("%d corrupt keys, %+v", h.Nodes[0].Local.Corrupt.Count(), top().ReplicaSets[k.Bucket])
				}
				h.runRestorer(t, max(c.rollbackWithin/2, 30*time.Second)*4/5)
				if c.rollbackWithin > 10*time.Second && h.renewCalls > 0 || c.completes && h.renewCalls > 0 {
					t.Errorf("migration was rolled back: %+v", top().ReplicaSets[k.Bucket])
				}
				if c.completes {
					tried := false // whether a restore was attempted
					h.restorer.EnsureReplicated = func([]byte) (kv.Ballot, error) { tried = true; return 0, errors.New("not now") }
					setTopology(top().AdvanceMigrations([]kv.Bucket{k.Bucket}, nil, 16, nil), nil)
					h.runRestorer(t, 5*time.Second)
					if h.renewCalls > 0 || !tried {
						t.Errorf("%d new epochs were asked for; restored: %v", h.renewCalls, tried)
					}
					return
				}
				h.runRestorer(t, c.rollbackWithin)
				if s := top().ReplicaSets[k.Bucket]; len(s.Joining) > 0 || h.renewCalls == 0 {
					t.Errorf("stalled migration was not rolled back: %+v", s)
				}
			})
		})
	}
}

// The scrubber finds corrupt records that no client reads, and spreads a full pass over three days.
func TestScrubFindsCorruptionAtLimitedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 2)
		n := h.Nodes[1]
		long := string(make([]byte, 64<<10))
		for i := range 320 { // 20 MiB
			nodetest.RunOps(h.Nodes[0].Coordinator, setOp(fmt.Sprint("key", i), long))
		}
		h.RebuildTrees(t)
		h.corruptKeys("key7", "key300")
		s := &scrub.Scrubber{
			Replica: n.Local, Position: noPosition{},
			OnError: func(b kv.Bucket, err error) { t.Errorf("bucket %d: %v", b, err) },
		}
		start := time.Now()
		for b := range kv.Bucket(16) {
			if err := s.Scrub(t.Context(), b, 0); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took < 19*time.Second/8 || took > 20*time.Second/2 {
			t.Errorf("scrubbing 20 MiB at the maximum rate took %v", took)
		}
		if got := s.Stats(); got.Corrupt != 2 || got.Records < 320 || n.Local.Corrupt.Count() != 2 {
			t.Errorf("%+v, %d keys are known to be corrupt", got, n.Local.Corrupt.Count())
		}
		h.runRestorer(t, 5*time.Second)
		if len(h.bad) > 0 {
			t.Errorf("still corrupt: %v", h.bad)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { s.Run(ctx); close(done) }()
		before := s.Stats().Records
		time.Sleep(36 * time.Hour)
		if got := s.Stats().Records - before; got < 100 || got > 220 {
			t.Errorf("%d records in half of the time", got)
		}
		time.Sleep(40 * time.Hour)
		if got := s.Stats(); got.Passes != 1 || got.Corrupt != 2 {
			t.Errorf("%+v", got)
		}
		cancel()
		<-done
	})
}

// If a corrupt record's key is unreadable, the tree is rebuilt and repair finds the difference.
func TestCorruptRecordWithUnknownKeyIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 2)
		n := h.Nodes[1]
		for i := range 50 {
			nodetest.RunOps(h.Nodes[0].Coordinator, setOp(fmt.Sprint("key", i), "v"))
		}
		h.RebuildTrees(t)
		h.Now.Store(1_800_000_000_000) // ballots rise with the clock
		h.corruptKeys("key7")
		h.hideKeys = true
		s := &scrub.Scrubber{Replica: n.Local}
		b := h.NewCall("key7").Bucket
		if err := s.Scrub(t.Context(), b, 0); err != nil {
			t.Fatal(err)
		}
		if !n.Local.Trees.NeedsRebuild(b) {
			t.Fatal("the tree was not marked for a rebuild")
		}
		h.RebuildTrees(t)
		for range 8 {
			h.runPass(t)
			h.runRestorer(t, time.Second)
			h.RebuildTrees(t)
		}
		if len(h.bad) > 0 || n.Local.Corrupt.Count() != 0 || h.DifferingBuckets() != 0 {
			t.Errorf("%v, %d buckets differ", h.bad, h.DifferingBuckets())
		}
	})
}

// A transfer completes although a replica in both sets has corrupt records. The corruption is
// recorded for a later restore.
func TestCorruptionDoesNotBlockTransfer(t *testing.T) {
	for _, restarted := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			h := newCorruptCluster(t, 3, 2)
			for i := range 200 {
				nodetest.RunOps(h.Nodes[0].Coordinator, setOp(fmt.Sprint("key", i), "value"))
			}
			h.RebuildTrees(t)
			h.corruptKeys(fmt.Sprint("key", 7), fmt.Sprint("key", 8), fmt.Sprint("key", 9))
			if restarted {
				h.Nodes[1].Local = replica.New(h.corruptEngine, 2, h.View)
				h.Nodes[1].Replica = h.Nodes[1].Local
				h.RebuildTrees(t)
			}
			h.StartAttach(t)
			h.RunMigrators(t, 5*time.Second)
			finished := 0
			for _, m := range h.Migrators[:3] {
				if transferred, _ := m.TransferredBuckets(); slices.Equal(transferred, h.MigratingBuckets()) {
					finished++
				}
			}
			if finished < 2 {
				t.Errorf("%d of 3 replicas have transferred everything", finished)
			}
			if h.Nodes[1].Local.Corrupt.Count() == 0 {
				t.Error("the corruption was not detected")
			}
		})
	}
}

func TestPurgeCheckDetectsCorruptTombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 2)
		nodetest.RunOps(h.Nodes[0].Coordinator, setOp("k", "v"))
		nodetest.RunOps(h.Nodes[0].Coordinator, kv.Op{Kind: kv.Delete, Key: []byte("k")})
		stored := h.StoredRecord(t, h.Nodes[0], "k")
		h.corruptKeys("k")
		c := h.NewCall("k")
		tombstones := []sweep.Tombstone{{Hash: c.Hash, Key: c.Key, Ballot: stored.Ballot, Epoch: stored.Epoch}}
		if blockers := h.Nodes[0].CanPurge(t.Context(), c.Bucket, tombstones); blockers[0].Reason != sweep.BlockedByStaleReplica {
			t.Errorf("got blocker %+v, want BlockedByStaleReplica", blockers[0])
		}
		if got := h.Nodes[1].Local.Corrupt.Count(); got != 1 {
			t.Errorf("got %d corrupt keys, want 1", got)
		}
	})
}

// A record is restored even if purges of other keys have raised the minimum ballot above its own.
func TestCorruptRecordBelowMinBallotIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 2)
		n := h.Nodes[1]
		for _, key := range []string{"kept", "gone"} {
			nodetest.RunOps(h.Nodes[0].Coordinator, setOp(key, "v"))
			if key == "gone" {
				nodetest.RunOps(h.Nodes[0].Coordinator, kv.Op{Kind: kv.Delete, Key: []byte(key)})
			}
			h.RebuildTrees(t)
			c := h.NewCall(key)
			high := kv.MakeBallot(1<<40, 1)
			done := make(chan error, 1)
			h.Engine.Write(&store.Write{Bucket: c.Bucket, Hash: 1, Key: []byte("other"), Record: store.Record{Promise: high}, Callback: errChanCallback(done)})
			if err := errors.Join(<-done, storetest.Purge(h, c.Bucket, 1, []byte("other"), 0)); err != nil {
				t.Fatal(err)
			}
			h.corruptKeys(key)
			n.Local.Read(c)
			h.runRestorer(t, 5*time.Second)
			want := h.StoredRecord(t, h.Nodes[0], key)
			if got := h.StoredRecord(t, n, key); n.Local.Corrupt.Count() != 0 || got.Ballot != want.Ballot || got.Tombstone != want.Tombstone {
				t.Errorf("%s: %d corrupt keys; got %+v, want %+v", key, n.Local.Corrupt.Count(), got, want)
			}
		}
	})
}

// A corrupt tombstone that the other replicas have purged must leave an equally high minimum
// ballot. Otherwise a round in doubt could conclude that its value never existed. In a cluster of
// two, one replica's promise is enough for that.
func TestCorruptTombstoneRaisesMinBallot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for size := 2; size <= 3; size++ {
			h := newCorruptCluster(t, size, 2)
			n := h.Nodes[1]
			nodetest.RunOps(h.Nodes[0].Coordinator, setOp("k", "v"))
			nodetest.RunOps(h.Nodes[0].Coordinator, kv.Op{Kind: kv.Delete, Key: []byte("k")})
			c := h.NewCall("k")
			var minBallot kv.Ballot
			for _, o := range h.Nodes {
				if o == n {
					continue
				}
				at := h.StoredRecord(t, o, "k").Ballot
				if err := storetest.Purge(o.Engine, c.Bucket, c.Hash, c.Key, at); err != nil {
					t.Fatal(err)
				}
				minBallot = max(minBallot, o.Engine.MinBallot(c.Bucket))
			}
			h.corruptKeys("k")
			n.Local.Read(c)
			h.runRestorer(t, 5*time.Second)
			if n.Local.Corrupt.Count() != 0 {
				t.Fatalf("%d nodes: the record is still corrupt", size)
			}
			if err := storetest.Purge(h, c.Bucket, c.Hash, c.Key, h.StoredRecord(t, n, "k").Ballot); err != nil {
				t.Fatal(err)
			}
			if got := h.MinBallot(c.Bucket); minBallot == 0 || got < minBallot {
				t.Errorf("%d nodes: got minimum ballot %v, want at least %v", size, got, minBallot)
			}
		}
	})
}

type errChanCallback chan error

// WriteDone implements store.WriteCallback.
func (d errChanCallback) WriteDone(w *store.Write) { d <- w.Err }

// The scan at startup finds all corrupt keys, so one renewal restores them without any read. An
// outage of the managers does not delay that.
func TestScannedCorruptionIsRestoredWithoutReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newCorruptCluster(t, 3, 2)
		n := h.Nodes[1]
		for i := range 50 {
			key := fmt.Sprint("key", i)
			nodetest.RunOps(h.Nodes[0].Coordinator, setOp(key, "v"))
			synctest.Wait()
			h.corruptKeys(key)
		}
		h.RebuildTrees(t)
		if keys, buckets := n.Local.Corrupt.Count(), n.Local.CorruptBuckets(); keys != 50 || len(buckets) == 0 {
			t.Fatalf("the scan found %d corrupt keys in buckets %v, want 50", keys, buckets)
		}
		renew := h.restorer.RenewEpochs
		h.restorer.RenewEpochs = func(context.Context, []topology.EpochRenewal) error { return errors.New("no majority") }
		h.runRestorer(t, 3*time.Minute)
		h.restorer.RenewEpochs = renew
		h.runRestorer(t, 12*time.Second)
		h.RebuildTrees(t)
		if buckets := n.Local.CorruptBuckets(); len(h.bad) > 0 || len(buckets) > 0 || h.renewCalls != 1 {
			t.Errorf("%d keys in buckets %v are corrupt after %d renewals", len(h.bad), buckets, h.renewCalls)
		}
	})
}

// noPosition is a scrub.PositionFile that stays empty.
type noPosition struct{}

func (noPosition) Load() ([]byte, error) { return nil, nil }
func (noPosition) Save([]byte) error     { return nil }
