package indexes_test

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/query/indexes"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

type memFile []byte

func (f *memFile) Load() ([]byte, error) {
	if *f == nil {
		return nil, fs.ErrNotExist
	}
	return *f, nil
}

func (f *memFile) Save(b []byte) error {
	*f = b
	return nil
}

// faultyEngine injects faults into index operations, and counts them.
type faultyEngine struct {
	store.Engine
	corrupt bool
	full    bool // DropIndex and RemoveTerms fail
	busy    bool // RemoveTerms treats every entry as rewritten
	scans   int  // Calls of ScanCandidates
	durable bool // Barrier was called before the first scan
	waited  bool // Barrier was called
	lookups int  // Single-hash lookups
}

func (e *faultyEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	for _, r := range ranges {
		if r.First == r.Last {
			e.lookups++
		}
	}
	return e.Engine.ScanRanges(b, ranges)
}

func (e *faultyEngine) Barrier(w *store.Write) {
	e.waited = true
	e.Engine.Barrier(w)
}

func (e *faultyEngine) RemoveTerms(entries []store.Candidate) ([]store.Candidate, error) {
	if e.full {
		return nil, store.ErrFull
	}
	if e.busy {
		return entries, nil
	}
	return e.Engine.RemoveTerms(entries)
}

func (e *faultyEngine) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	if e.scans++; e.scans == 1 {
		e.durable = e.waited
	}
	if e.corrupt {
		return func(yield func(store.Candidate, error) bool) { yield(store.Candidate{}, store.ErrCorrupt) }
	}
	return e.Engine.ScanCandidates(from, last)
}

func (e *faultyEngine) DropIndex(index uint32) error {
	if e.full {
		return store.ErrFull
	}
	e.corrupt = false
	return e.Engine.DropIndex(index)
}

type fixture struct {
	*nodetest.Cluster
	t              *testing.T
	engine         *faultyEngine
	file           memFile
	maintainer     *indexes.Maintainer
	checkpoint     []byte // For the next openMaintainer
	behind         bool   // Another replica may hold older records
	throttleCalls  int
	throttledBytes int
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t}
	f.Cluster = nodetest.New(t, 1, 16, func(e store.Engine) store.Engine {
		f.engine = &faultyEngine{Engine: e}
		return f.engine
	})
	f.openMaintainer(false)
	return f
}

const seekCost = 1 << 20

// openMaintainer opens a new Maintainer, as a restart would.
func (f *fixture) openMaintainer(relaxedSync bool) {
	n := f.Nodes[0]
	canPurge := func(ctx context.Context, b kv.Bucket, entries []sweep.Tombstone) []sweep.PurgeBlocker {
		if f.behind {
			return slices.Repeat([]sweep.PurgeBlocker{{Reason: sweep.BlockedByStaleReplica}}, len(entries))
		}
		return n.CanPurge(ctx, b, entries)
	}
	throttle := func(ctx context.Context, bytes int) error {
		f.throttleCalls++
		f.throttledBytes += bytes
		return n.WaitForThrottle(ctx, bytes)
	}
	f.maintainer = indexes.Open(indexes.Config{Engine: f.engine, Topology: f.Topology.Load, StateFile: &f.file, RelaxedSync: relaxedSync, WaitForThrottle: throttle, SeekCost: seekCost, CanPurge: canPurge, Log: n.Log, SavedDirtySet: f.checkpoint})
	f.checkpoint = nil
}

func (f *fixture) changeTopology(change func(t *topology.Topology) (topology.Topology, error)) {
	f.t.Helper()
	top, err := change(f.Topology.Load())
	if err != nil {
		f.t.Fatal(err)
	}
	f.SetTopology(f.t, top)
}

func addUserIndex(t *topology.Topology) (topology.Topology, error) { return t.AddIndex(nil, "user") }

func (f *fixture) buildIndexes() {
	f.t.Helper()
	for done := false; !done; {
		var err error
		if done, err = f.maintainer.Step(f.t.Context()); err != nil {
			f.t.Fatal(err)
		}
	}
}

func (f *fixture) dropBucket(b kv.Bucket) {
	f.t.Helper()
	f.maintainer.BeforeDrop(b)
	if err := f.engine.DropBucket(b); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) countEntries(number uint32) (n int) {
	f.t.Helper()
	first, last := store.TermBounds(number)
	for _, err := range f.engine.Engine.ScanCandidates(store.Candidate{Term: first}, last) {
		if err != nil {
			f.t.Fatal(err)
		}
		n++
	}
	return n
}

// A build indexes existing records, garbage collection removes replaced terms, and dropping an
// index removes all its entries. Adding the index again rebuilds it.
func TestIndexesFollowTheTopology(t *testing.T) {
	f := newFixture(t)
	for i := range 20 {
		f.Accept(t, f.Nodes[0], fmt.Sprint("k", i), `{"user":"joe"}`, 1<<20)
	}
	f.changeTopology(addUserIndex)
	if f.maintainer.IsBuilt(1) {
		t.Error("the index is built before the first step")
	}
	f.buildIndexes()
	for i := range 5 {
		f.Accept(t, f.Nodes[0], fmt.Sprint("k", i), `{"user":"ann"}`, 1<<30)
	}
	if n := f.countEntries(1); !f.maintainer.IsBuilt(1) || n != 25 {
		t.Errorf("%d entries, built: %v", n, f.maintainer.IsBuilt(1))
	}
	if err := f.maintainer.CollectGarbage(t.Context()); err != nil || f.countEntries(1) != 20 || !f.engine.durable {
		t.Errorf("got %d entries, want 20; barrier before scan: %v; error: %v", f.countEntries(1), f.engine.durable, err)
	}
	f.changeTopology(func(t *topology.Topology) (topology.Topology, error) { return t.RemoveIndex(nil, "user") })
	f.engine.full = true
	if _, err := f.maintainer.Step(t.Context()); err == nil {
		t.Error("Step succeeded although DropIndex failed")
	}
	f.engine.full = false
	f.openMaintainer(false) // The pending drop survives a restart
	f.buildIndexes()
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	if f.countEntries(1) != 0 || f.countEntries(2) != 20 || f.maintainer.IsBuilt(1) || !f.maintainer.IsBuilt(2) {
		t.Errorf("got %d entries in the removed index and %d in the new one, want 0 and 20", f.countEntries(1), f.countEntries(2))
	}
}

// Only a change to an indexed field triggers garbage collection.
func TestOnlyChangedFieldsTriggerGC(t *testing.T) {
	f := newFixture(t)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	for i, value := range []string{`{"user":"joe"}`, `{"user":"joe","n":1}`, `{"user":"ann"}`} {
		for k := range 200 {
			f.Accept(t, f.Nodes[0], fmt.Sprint("k", k), value, kv.Ballot(i+1)<<20)
		}
		f.buildIndexes()
		if f.engine.scans > 0 != (i == 2) {
			t.Errorf("after %s the entries were read %d times", value, f.engine.scans)
		}
	}
}

// If clients create stale entries faster than a throttled collection removes them, it runs
// unthrottled. Otherwise the entries would use all memory.
func TestGCIsUnthrottledWithManyStaleEntries(t *testing.T) {
	testenv.SkipIfShort(t)
	f := newFixture(t)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	for i, changes := range []int{1, 80} {
		for n := range changes {
			for k := range 1000 {
				f.Accept(t, f.Nodes[0], fmt.Sprint("k", k), fmt.Sprintf(`{"user":%d}`, n), kv.Ballot(i*100+n+1)<<20)
			}
		}
		f.throttleCalls = 0
		if err := f.maintainer.CollectGarbage(t.Context()); err != nil || f.countEntries(1) != 1000 || (f.throttleCalls > 0) != (i == 0) {
			t.Errorf("after %d changes: got %d entries and %d throttle calls; error: %v", changes, f.countEntries(1), f.throttleCalls, err)
		}
	}
}

// The threshold for unthrottled collection depends on the number of keys, even before the entries
// were first counted.
func TestFirstGCOfManyKeysIsThrottled(t *testing.T) {
	testenv.SkipIfShort(t)
	f := newFixture(t)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	for n, keys := range []int{80_000, 70_000} {
		for k := range keys {
			f.Accept(t, f.Nodes[0], fmt.Sprint("k", k), fmt.Sprintf(`{"user":%d}`, n), kv.Ballot(n+1)<<20)
		}
	}
	f.throttleCalls = 0
	if err := f.maintainer.CollectGarbage(t.Context()); err != nil || f.throttleCalls == 0 {
		t.Errorf("got %d throttle calls, want some; error: %v", f.throttleCalls, err)
	}
}

// A full collection must not look up every entry's record, which takes minutes of CPU time for
// millions of entries. Each lookup is charged SeekCost.
func TestFullGCDoesFewLookupsAndThrottlesThem(t *testing.T) {
	const keys, changed = 5000, 20
	f := newFixture(t)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	for k := range keys {
		f.Accept(t, f.Nodes[0], fmt.Sprint("k", k), fmt.Sprintf(`{"user":[%d,"all","all"]}`, k), 1<<20)
	}
	for k := range changed {
		f.Accept(t, f.Nodes[0], fmt.Sprint("k", k), `{"user":"all"}`, 1<<30)
	}
	f.openMaintainer(false)         // A crash loses the dirty set
	f.maintainer.OnStoreDiscarded() // Forces a full collection
	f.throttledBytes = 0
	if err := f.maintainer.CollectGarbage(t.Context()); err != nil || f.countEntries(1) != 2*keys-changed {
		t.Errorf("%d entries are left, want %d: %v", f.countEntries(1), 2*keys-changed, err)
	}
	if n := f.engine.lookups; n < changed || n > 3*changed || f.throttledBytes < n*seekCost {
		t.Errorf("got %d lookups for %d changed keys, and %d throttled bytes", n, changed, f.throttledBytes)
	}
}

// Restarts and topology changes cause no scan. The entries whose dirty set a crash has lost are
// removed once as many records have changed as the scan reads.
func TestGCIsProportionalToChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 1000
		f := newFixture(t)
		f.changeTopology(addUserIndex)
		f.buildIndexes()
		version := kv.Ballot(0)
		change := func(from, to int) {
			version += 1 << 20
			for k := from; k < to; k++ {
				f.Accept(t, f.Nodes[0], fmt.Sprint("k", k), fmt.Sprintf(`{"user":%d}`, version), version)
			}
		}
		expect := func(when string, entries int, scanned, backlog int64) {
			t.Helper()
			<-time.After(time.Hour)
			f.buildIndexes()
			if e, s, b := f.countEntries(1), f.maintainer.ScannedRecords(), f.maintainer.Backlog(); e != entries || s != scanned || b != backlog {
				t.Fatalf("%s: got %d entries, %d scanned records and a backlog of %d, want %d, %d and %d", when, e, s, b, entries, scanned, backlog)
			}
		}
		change(0, keys)
		change(0, 10)
		f.checkpoint = f.maintainer.Checkpoint()
		f.openMaintainer(false)
		f.changeTopology(func(t *topology.Topology) (topology.Topology, error) {
			return t.FlushKeys(topology.FlushScope{}, 1<<60)
		})
		f.buildIndexes()
		expect("after a graceful restart and a new topology", keys+10, 0, 10)
		change(100, 300)
		expect("after 200 more changes", keys, 210, 0)

		change(0, 10)
		f.openMaintainer(false)
		expect("after a crash", keys+10, 0, 0)
		change(500, keys)
		expect("after half of the keys changed", keys+10, 500, 0)
		f.checkpoint = f.maintainer.Checkpoint()
		f.openMaintainer(false) // A graceful restart keeps the number of changes
		change(500, keys)
		if f.buildIndexes(); f.countEntries(1) != keys {
			t.Fatalf("%d entries are left after as many changes as keys, want %d", f.countEntries(1), keys)
		}
	})
}

// An earlier release stored JSON with a byte-order mark without indexing it. Its state file lacks has_unreadable, so
// the backfill runs again.
func TestBackfillIndexesOldValueWithByteOrderMark(t *testing.T) {
	f := newFixture(t)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	f.engine.SetIndexer(nil)
	f.Accept(t, f.Nodes[0], "k", "\ufeff"+`{"user":"joe"}`, 1<<20)
	state, err := f.file.Load()
	if err == nil {
		err = f.file.Save(bytes.ReplaceAll(state, []byte("has_unreadable"), []byte("unknown")))
	}
	if err != nil {
		t.Fatal(err)
	}
	f.openMaintainer(false)
	f.Accept(t, f.Nodes[0], "k", `{"user":"joe"}`, 1<<30) // The terms seem unchanged, so this write adds none
	f.buildIndexes()
	if n := f.countEntries(1); n != 1 {
		t.Errorf("%d entries", n)
	}
	f.engine.scans = 0
	for i := range 200 { // An unchanged field creates no garbage
		f.Accept(t, f.Nodes[0], "k", "\ufeff"+`{"user":"joe"}`, kv.Ballot(i+2)<<30)
	}
	if f.buildIndexes(); f.engine.scans > 0 {
		t.Error("the entries were read")
	}
}

// The collection after the drop of a bucket is retried until it succeeds, also after a crash.
func TestFailedGCIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.changeTopology(addUserIndex)
		f.buildIndexes()
		f.Accept(t, f.Nodes[0], "k", `{"user":"joe"}`, 1<<20)
		f.dropBucket(f.NewCall("k").Bucket)
		f.buildIndexes()
		f.openMaintainer(false)
		for _, full := range []bool{true, false} {
			<-time.After(time.Hour)
			f.engine.full = full
			if _, err := f.maintainer.Step(t.Context()); (err != nil) != full {
				t.Fatalf("full: %v: %v", full, err)
			}
		}
		if n := f.countEntries(1); n != 0 {
			t.Errorf("%d entries are left", n)
		}
	})
}

// A small index does not cause a full scan of a large store.
func TestGCOfSmallIndexAvoidsFullScan(t *testing.T) {
	testenv.SkipIfShort(t)
	f := newFixture(t)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	const large = 4 * seekCost
	for k := range 64 {
		f.Accept(t, f.Nodes[0], fmt.Sprint("blob", k), strconv.Quote(strings.Repeat("x", large/16)), 1<<20)
	}
	f.Accept(t, f.Nodes[0], "k", `{"user":"joe"}`, 1<<20)
	f.Accept(t, f.Nodes[0], "k", `{"user":"ann"}`, 1<<30)
	f.maintainer.OnStoreDiscarded() // Forces a full collection
	f.throttledBytes = 0
	if err := f.maintainer.CollectGarbage(t.Context()); err != nil || f.countEntries(1) != 1 || f.throttledBytes > large {
		t.Errorf("%d entries are left, after %d bytes: %v", f.countEntries(1), f.throttledBytes, err)
	}
}

// The entries of dropped buckets do not cause lookups in the other buckets.
func TestGCLooksUpOnlyDroppedBuckets(t *testing.T) {
	const keys = 4000
	f := newFixture(t)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	for k := range keys {
		f.Accept(t, f.Nodes[0], fmt.Sprint("k", k), fmt.Sprintf(`{"user":%d}`, k), 1<<20)
	}
	for b := range kv.Bucket(12) {
		f.dropBucket(b)
	}
	remaining := int(f.engine.Stats().Items)
	if err := f.maintainer.CollectGarbage(t.Context()); err != nil || f.countEntries(1) != remaining || f.engine.lookups != keys-remaining {
		t.Errorf("%d entries are left for %d keys, and %d were looked up: %v", f.countEntries(1), remaining, f.engine.lookups, err)
	}
}

// An entry that is kept because of a stale replica or a concurrent write is removed by a later
// collection.
func TestGCRechecksRetainedEntries(t *testing.T) {
	f := newFixture(t)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	f.Accept(t, f.Nodes[0], "k", `{"user":"joe"}`, 1<<20)
	f.Accept(t, f.Nodes[0], "k", `{"user":"ann"}`, 1<<30)
	for i, want := range []int{2, 2, 2, 1} {
		f.behind, f.engine.busy = i < 2, i == 2
		if err := f.maintainer.CollectGarbage(t.Context()); err != nil || f.countEntries(1) != want {
			t.Errorf("%d entries, want %d: %v", f.countEntries(1), want, err)
		}
	}
}

// The build progress survives a restart, unless a power loss may have undone writes.
func TestBuildProgressSurvivesRestart(t *testing.T) {
	f := newFixture(t)
	for _, c := range []struct{ relaxed, closed, nextRelaxed, built bool }{
		{false, false, false, true}, {true, true, true, true}, {true, false, true, false}, {true, true, false, true},
		{true, false, false, false}, {false, false, true, true}, // The sync policy changes at the restart
	} {
		f.file = nil
		f.openMaintainer(c.relaxed)
		if len(f.Topology.Load().Indexes) == 0 {
			f.changeTopology(addUserIndex)
		}
		f.buildIndexes()
		if c.closed {
			if err := f.maintainer.Close(); err != nil {
				t.Fatal(err)
			}
		}
		f.openMaintainer(c.nextRelaxed)
		if f.maintainer.IsBuilt(1) != c.built {
			t.Errorf("%+v: got IsBuilt %v", c, f.maintainer.IsBuilt(1))
		}
	}
}

// A query that finds corrupt entries triggers a rebuild.
func TestCorruptIndexesAreRebuilt(t *testing.T) {
	f := newFixture(t)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	f.Accept(t, f.Nodes[0], "k", `{"user":"joe"}`, 1<<20)
	f.engine.corrupt = true
	first, last := store.TermBounds(1)
	for _, err := range f.maintainer.Candidates(store.Candidate{Term: first}, last) {
		if err == nil {
			t.Error("got no error for corrupt entries")
		}
	}
	f.buildIndexes()
	if f.engine.corrupt || !f.maintainer.IsBuilt(1) || f.countEntries(1) != 1 {
		t.Errorf("corrupt %v, built %v, %d entries", f.engine.corrupt, f.maintainer.IsBuilt(1), f.countEntries(1))
	}
}

// The estimated time follows the current build rate, for example after a throttle is lifted.
func TestTimeLeftFollowsBuildRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 1, 256)
		top, err := addUserIndex(c.Topology.Load())
		if err != nil {
			t.Fatal(err)
		}
		c.SetTopology(t, top)
		n, perBucket := c.Nodes[0], 10*time.Second
		k := indexes.Open(indexes.Config{
			Engine: n.Engine, Topology: c.Topology.Load, StateFile: new(memFile), CanPurge: n.CanPurge, Log: n.Log,
			WaitForThrottle: func(context.Context, int) error { <-time.After(perBucket); return nil },
		})
		for _, until := range []float64{0.25, 0.5} {
			var p indexes.Progress
			for p.FractionDone < until {
				if _, err := k.Step(t.Context()); err != nil {
					t.Fatal(err)
				}
				p = k.Report().Indexes[0]
			}
			if want := (1 - p.FractionDone) * 256 * perBucket.Seconds(); p.SecondsLeft < 0.8*want || p.SecondsLeft > 1.2*want {
				t.Errorf("at %v per bucket: got %.0f s left, want about %.0f", perBucket, p.SecondsLeft, want)
			}
			perBucket /= 10
		}
	})
}
