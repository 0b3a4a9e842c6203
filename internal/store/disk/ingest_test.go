package disk

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// alwaysIngest makes e ingest every run, however small.
func alwaysIngest(e *Engine) *Engine {
	e.ingest.minTableBytes, e.ingest.minIngestBytes = 1, 1
	return e
}

// waitForTableStats waits until Pebble has finished reading the SSTables of a newly opened store.
func waitForTableStats(e *Engine) {
	for !e.db.Metrics().Table.InitialStatsCollectionComplete {
		runtime.Gosched()
	}
}

// newRunEntries returns n sorted new records of one bucket, and registers them with the ledger.
func newRunEntries(l *ledger, b unkai.Bucket, from, n int) (entries []store.Entry, d runAcker) {
	first := unkai.MakeBallot(1, 1)
	d.l = l
	for i := from; len(entries) < n; i++ {
		key := fmt.Sprint("new-", i)
		if h := testHash(key); unkai.Bucket(h%storetest.Buckets) == b {
			entries = append(entries, store.Entry{Hash: h, Key: []byte(key), Record: crashRecord(key, unkai.MakeBallot(1, 1))})
			d.keys = append(d.keys, key)
			l.written[key] = first
		}
	}
	slices.SortFunc(entries, func(x, y store.Entry) int {
		if isOrdered(&x, &y) {
			return -1
		}
		return 1
	})
	return entries, d
}

// withCommitsPaused runs f while the committer is blocked, so all of f's writes form one group.
func withCommitsPaused(e *Engine, f func()) {
	paused, release, finished := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(finished)
		_ = e.runExclusive(func() error { close(paused); <-release; return nil })
	}()
	select {
	case <-paused:
	case <-finished: // The store has failed
	}
	f()
	close(release)
}

// writeNext writes the next version of a key.
func writeNext(e *Engine, l *ledger, key string) {
	h, previous := testHash(key), l.written[key]
	next := unkai.MakeBallot(previous.Counter()+1, 1)
	l.written[key] = next
	e.Write(&store.Write{
		Bucket: unkai.Bucket(h % storetest.Buckets), Hash: h, Key: []byte(key),
		ExpectedBallot: previous, ExpectedPromise: previous, Record: crashRecord(key, next), Callback: l,
	})
}

// runIngestWorkload runs ingestTwoRounds and drops one of its buckets between the rounds. It then
// drops the other bucket and an empty one, and ingests some records again.
func runIngestWorkload(e *Engine, l *ledger) {
	ingestTwoRounds(e, l, func() { _ = l.dropBucket(e, 3) }) // The store may fail here
	_ = l.dropBucket(e, 5)
	_ = l.dropBucket(e, 9)
	entries, d := newRunEntries(l, 5, 5000, 20)
	writeNewTracked(e, l, 5, entries, d)
}

// writeNewTracked calls WriteNew and removes the skipped keys from the acknowledged set.
func writeNewTracked(e *Engine, l *ledger, b unkai.Bucket, batch []store.Entry, d runAcker) {
	skipped := e.WriteNew(b, batch, nil, &store.Write{Callback: d})
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range skipped {
		delete(l.acked, string(batch[at].Key))
	}
}

// ingestTwoRounds writes overlapping runs to two buckets, in two commit groups. It overwrites some
// of their keys in the same group, and writes other keys in later groups.
func ingestTwoRounds(e *Engine, l *ledger, between func()) {
	for round := range 2 {
		if round > 0 {
			between()
		}
		withCommitsPaused(e, func() {
			for _, b := range []unkai.Bucket{3, 5} {
				entries, d := newRunEntries(l, b, 1000*round, 40)
				odd, even := runAcker{l: l}, runAcker{l: l}
				var batches [2][]store.Entry
				for i, x := range entries {
					batches[i%2] = append(batches[i%2], x)
					if i%2 == 0 {
						even.keys = append(even.keys, string(x.Key))
					} else {
						odd.keys = append(odd.keys, string(x.Key))
					}
				}
				for i, d := range []runAcker{even, odd} {
					writeNewTracked(e, l, b, batches[i], d)
				}
				for _, key := range d.keys[:5] {
					writeNext(e, l, key)
				}
			}
		})
		for i := range 5 {
			writeNext(e, l, fmt.Sprint("other-", i))
		}
	}
}

// listStrayFiles returns the SSTables that were never ingested.
func listStrayFiles(t *testing.T, fs vfs.FS) (out []string) {
	t.Helper()
	names, err := fs.List("store")
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		if isIncoming(n) {
			out = append(out, n)
		}
	}
	return out
}

// powerCutInjector simulates a power failure before the at-th file system write.
type powerCutInjector struct {
	mem             *vfs.MemFS
	at              int64
	rng             *rand.Rand
	unsyncedPercent int
	l               *ledger
	n               atomic.Int64
	armed           atomic.Bool
	once            sync.Once
	acked           map[string]unkai.Ballot
	dropped         map[string]bool
	crashed         *vfs.MemFS
}

func (c *powerCutInjector) String() string { return "power cut" }

func (c *powerCutInjector) MaybeError(op errorfs.Op) error {
	if c.armed.Load() && isWriteOp(op) && c.n.Add(1) >= c.at {
		c.once.Do(func() {
			c.acked = c.l.copyAcked() // First, so that later acknowledgments need not survive
			c.l.mu.Lock()
			c.dropped = maps.Clone(c.l.dropped)
			c.l.mu.Unlock()
			c.crashed = c.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: c.unsyncedPercent, RNG: c.rng})
			c.l.mu.Lock()
			for key := range c.l.dropping { // A drop may have started since the snapshot
				delete(c.acked, key)
			}
			c.l.mu.Unlock()
		})
	}
	return nil
}

// Acknowledged writes survive a power failure at every file operation of an ingestion.
func TestPowerCutDuringIngestion(t *testing.T) {
	for at := int64(1); ; at += faultStride(3) {
		cut := false
		for _, keep := range []int{50, 0, 100}[:iterations(3, 1)] {
			mem, l := vfs.NewCrashableMem(), newLedger()
			c := &powerCutInjector{mem: mem, at: at, unsyncedPercent: keep, l: l, rng: rand.New(rand.NewPCG(uint64(at), uint64(keep)))}
			e := alwaysIngest(mustOpen(t, testConfig(errorfs.Wrap(mem, c))))
			for i := range 5 {
				writeNext(e, l, fmt.Sprint("other-", i))
			}
			mustBarrier(t, e)
			c.armed.Store(true)
			runIngestWorkload(e, l)
			mustBarrier(t, e)
			c.armed.Store(false)
			if e.ingest.tablesIngested.Load() == 0 {
				t.Fatal("no SSTable was ingested")
			}
			if l.failed != nil {
				t.Fatal(l.failed)
			}
			checkSurvivors(t, e, l.written, l.maxBallots(l.dropped))
			if s := listStrayFiles(t, mem); len(s) > 0 {
				t.Errorf("stray files: %v", s)
			}
			mustClose(t, e)
			if c.crashed == nil {
				continue
			}
			cut = true
			for range 2 {
				e = mustOpen(t, testConfig(c.crashed))
				checkSurvivors(t, e, c.acked, l.maxBallots(c.dropped))
				if s := listStrayFiles(t, c.crashed); len(s) > 0 {
					t.Errorf("stray files: %v", s)
				}
				mustClose(t, e)
			}
			if t.Failed() {
				t.Fatalf("failed at operation %d with %d%% of unsynced data kept", at, keep)
			}
		}
		if !cut {
			t.Logf("%d operations", at-1)
			return
		}
	}
}

// Each file operation of an ingestion fails in turn. Every write completes once. A full disk that
// affects only the new SSTables does not stop the store.
func TestIngestionFaults(t *testing.T) {
	incomingOnly := func(op errorfs.Op) bool {
		return isWriteOp(op) && op.Kind != errorfs.OpRemove && strings.Contains(op.Path, incomingPrefix)
	}
	for _, c := range []struct {
		name       string
		kinds      func(errorfs.Op) bool
		err        error
		persistent bool
		survives   bool // The store keeps running
		skipDrops  bool // A drop would have to count unreadable records
	}{
		{"ENOSPC on new tables", incomingOnly, syscall.ENOSPC, true, true, false},
		{"EIO on new tables", incomingOnly, syscall.EIO, false, false, false},
		{"links fail", func(op errorfs.Op) bool { return op.Kind == errorfs.OpLink }, syscall.EPERM, true, true, false},
		{"EIO on anything", isWriteOp, syscall.EIO, false, false, false},
		{"EIO on anything, persistent", isWriteOp, syscall.EIO, true, false, false},
		{"tables cannot be read", func(op errorfs.Op) bool {
			return op.Kind.ReadOrWrite() == errorfs.OpIsRead && strings.HasSuffix(op.Path, ".sst")
		}, syscall.EIO, true, true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			for at := int64(1); ; at += faultStride(5) {
				p := &faultInjector{matches: c.kinds, at: at, persistent: c.persistent, err: c.err}
				workload := runIngestWorkload
				if c.skipDrops {
					workload = func(e *Engine, l *ledger) { ingestTwoRounds(e, l, func() {}) }
				}
				testIngestionFault(t, p, c.survives, workload)
				if t.Failed() {
					t.Fatalf("failed at operation %d", at)
				}
				if !p.fired.Load() {
					return
				}
			}
		})
	}
}

func testIngestionFault(t *testing.T, p *faultInjector, survives bool, workload func(*Engine, *ledger)) {
	mem, l := vfs.NewMem(), newLedger()
	e := alwaysIngest(mustOpen(t, testConfig(errorfs.Wrap(mem, p))))
	for i := range 5 {
		writeNext(e, l, fmt.Sprint("other-", i))
	}
	mustBarrier(t, e)
	p.armed.Store(true)
	workload(e, l)
	d := newWaiter()
	e.Barrier(&store.Write{Callback: d})
	err := d.wait()
	p.armed.Store(false)
	if survives && (err != nil || e.hasFailed.Load()) {
		t.Errorf("the store failed: %v", err)
	}
	if s := listStrayFiles(t, mem); survives && len(s) > 0 {
		t.Errorf("stray files: %v", s)
	}
	if err := e.Close(); e.hasFailed.Load() != errors.Is(err, store.ErrFailed) { // Background work may have failed the store
		t.Error(err)
	}
	e = mustOpen(t, testConfig(mem))
	checkSurvivors(t, e, l.copyAcked(), l.maxBallots(l.dropped))
	if s := listStrayFiles(t, mem); len(s) > 0 {
		t.Errorf("stray files: %v", s)
	}
	mustClose(t, e)
}

// A drop removes records that were just ingested, but not records that are ingested after it.
func TestIngestionIsOrderedWithDrops(t *testing.T) {
	mem, l := vfs.NewCrashableMem(), newLedger()
	e := alwaysIngest(mustOpen(t, testConfig(mem)))
	for range 3 {
		entries, d := newRunEntries(l, 3, 0, 50)
		if skipped := e.WriteNew(3, entries, nil, &store.Write{Callback: d}); len(skipped) > 0 {
			t.Fatal(skipped)
		}
		if err := e.DropBucket(3); err != nil {
			t.Fatal(err)
		}
		if st := e.Stats(); st.Items+st.Tombstones+st.Bytes != 0 {
			t.Errorf("after a drop: %+v", st)
		}
		checkCounts(t, e)
	}
	entries, d := newRunEntries(l, 3, 0, 50)
	e.WriteNew(3, entries, nil, &store.Write{Callback: d})
	mustBarrier(t, e)
	crashed := mem.CrashClone(vfs.CrashCloneCfg{})
	mustClose(t, e)
	e = mustOpen(t, testConfig(crashed))
	defer mustClose(t, e)
	checkSurvivors(t, e, l.copyAcked(), l.written)
	if st := e.Stats(); st.Items+st.Tombstones != 50 || st.Tombstones != 0 {
		t.Errorf("%+v", st)
	}
}

// Ingested tombstones are counted as tombstones, also after the store is reopened.
func TestIngestionCountsTombstones(t *testing.T) {
	mem := vfs.NewMem()
	e := alwaysIngest(mustOpen(t, testConfig(mem)))
	at, done := unkai.MakeBallot(1, 1), make(writeChan, 1)
	var entries []store.Entry
	for hash := range uint64(300) {
		rec := store.Record{Ballot: at, Promise: at, Tombstone: true}
		if hash%3 == 0 {
			rec = benchRecord(at, []byte("v"))
		}
		entries = append(entries, store.Entry{Hash: hash, Key: []byte("k"), Record: rec})
	}
	e.WriteNew(1, entries, nil, &store.Write{Callback: done})
	if w := <-done; w.Err != nil || e.ingest.tablesIngested.Load() == 0 {
		t.Fatal(w.Err, e.ingest.tablesIngested.Load())
	}
	for range 2 {
		if st := e.Stats(); st.Items != 100 || st.Tombstones != 200 || st.Bytes != 200 {
			t.Errorf("%+v", st)
		}
		checkCounts(t, e)
		mustClose(t, e)
		e = mustOpen(t, testConfig(mem))
	}
	mustClose(t, e)
}

// An SSTable is ingested into the lowest level without a flush, even between the keys of another
// SSTable. A run that overlaps existing records goes through the WAL.
func TestIngestionTargetsLowestLevel(t *testing.T) {
	e := alwaysIngest(mustOpen(t, testConfig(vfs.NewMem())))
	defer mustClose(t, e)
	at, done := unkai.MakeBallot(1, 1), make(writeChan, 16)
	writeRun := func(b unkai.Bucket, from, step, n uint64) {
		var entries []store.Entry
		for i := range n {
			entries = append(entries, store.Entry{Hash: from + i*step, Key: []byte("k"), Record: benchRecord(at, []byte("v"))})
		}
		if skipped := e.WriteNew(b, entries, nil, &store.Write{Callback: done}); len(skipped) > 0 {
			t.Fatal(skipped)
		}
	}
	wantTables := func(want int64, f func(), n int) {
		t.Helper()
		before := e.ingest.tablesIngested.Load()
		withCommitsPaused(e, f)
		for range n {
			if w := <-done; w.Err != nil {
				t.Fatal(w.Err)
			}
		}
		if got := e.ingest.tablesIngested.Load() - before; got != want {
			t.Errorf("%d tables, want %d", got, want)
		}
	}
	wantTables(1, func() { writeRun(1, 0, 1, 100); writeRun(2, 0, 1, 100); writeRun(7, 0, 1, 100) }, 3) // No existing keys between the runs
	wantTables(2, func() { writeRun(1, 1000, 1, 100); writeRun(2, 1000, 1, 100) }, 2)                   // Bucket 2's first keys lie between the runs
	wantTables(2, func() { writeRun(1, 5000, 10, 100); writeRun(1, 5005, 10, 100); writeRun(6, 0, 1, 100) }, 3)
	wantTables(0, func() { writeRun(6, 1<<40, 1, 0) }, 1)
	e.Write(&store.Write{Bucket: 4, Hash: 500, Key: []byte("k"), Record: benchRecord(at, nil), Callback: done})
	<-done
	wantTables(1, func() { writeRun(4, 600, 1, 100); writeRun(4, 499, 2, 2) }, 2) // The second run overlaps the existing key
	m := e.db.Metrics()
	if m.Levels[0].TablesIngested != 0 || m.Levels[6].TablesIngested != 6 || m.Flush.AsIngestCount != 0 || m.MemTable.Count != 1 {
		t.Errorf("%v", m)
	}
	checkCounts(t, e)
}

// Ingestion is skipped for small runs, if there are too many SSTables, and under a weak sync
// policy.
func TestIngestionIsSkipped(t *testing.T) {
	for name, set := range map[string]func(*Engine){
		"small run":       func(e *Engine) { e.ingest.minTableBytes = 1 << 20 },
		"small group":     func(e *Engine) { e.ingest.minIngestBytes = 1 << 20 },
		"too many tables": func(e *Engine) { e.ingest.extraTables.Store(-maxSmallTables - 1); e.samplePebble() },
		"weak policy":     func(e *Engine) { e.cfg.Sync = SyncInterval },
	} {
		t.Run(name, func(t *testing.T) {
			e := alwaysIngest(mustOpen(t, testConfig(vfs.NewMem())))
			set(e)
			l := newLedger()
			runIngestWorkload(e, l)
			mustBarrier(t, e)
			if n := e.ingest.tablesIngested.Load(); n > 0 {
				t.Errorf("got %d ingested SSTables, want 0", n)
			}
			checkSurvivors(t, e, l.written, l.written)
			mustClose(t, e)
		})
	}
	var m pebble.Metrics
	m.Levels[6].TablesCount, m.Levels[6].TablesSize = maxSmallTables+11, 10*defaultSizes.table
	if !hasTooManyTables(&m, defaultSizes.table, 0) {
		t.Error("hasTooManyTables = false, want true")
	}
	if m.Levels[5].TablesSize = defaultSizes.table; hasTooManyTables(&m, defaultSizes.table, 0) {
		t.Error("hasTooManyTables = true, want false")
	}
}

// New records are written even if existing SSTables between them are unreadable. SSTables outside
// their key range are not read.
func TestIngestionNextToUnreadableTables(t *testing.T) {
	for _, c := range []struct {
		to           []unkai.Bucket
		wantIngested bool
	}{{[]unkai.Bucket{3, 7}, false}, {[]unkai.Bucket{3}, true}} {
		mem, l := vfs.NewMem(), newLedger()
		e := alwaysIngest(mustOpen(t, testConfig(mem)))
		for _, b := range []unkai.Bucket{5, 6} { // Open reads the most recently ingested SSTable
			entries, d := newRunEntries(l, b, 0, 50)
			e.WriteNew(b, entries, nil, &store.Write{Callback: d})
			mustBarrier(t, e)
		}
		mustClose(t, e)
		var previous []string
		names, err := mem.List("store")
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range names {
			if strings.HasSuffix(n, ".sst") {
				previous = append(previous, n)
			}
		}
		reads := func(op errorfs.Op) bool {
			return op.Kind.ReadOrWrite() == errorfs.OpIsRead && slices.Contains(previous, mem.PathBase(op.Path))
		}
		p := &faultInjector{matches: reads, at: 1, persistent: true, err: syscall.EIO}
		e = alwaysIngest(mustOpen(t, testConfig(errorfs.Wrap(mem, p))))
		waitForTableStats(e)
		withCommitsPaused(e, func() {
			for _, b := range c.to {
				entries, d := newRunEntries(l, b, 0, 50)
				if skipped := e.WriteNew(b, entries, nil, &store.Write{Callback: d}); len(skipped) > 0 {
					t.Error(skipped)
				}
			}
			p.armed.Store(true)
		})
		mustBarrier(t, e)
		p.armed.Store(false)
		if ingested := e.ingest.tablesIngested.Load() > 0; ingested != c.wantIngested || p.fired.Load() == c.wantIngested {
			t.Errorf("buckets %v: ingested = %v, existing SSTable read = %v", c.to, ingested, p.fired.Load())
		}
		checkSurvivors(t, e, l.written, l.written)
		mustClose(t, e)
	}
}

// ioErrorThenFull fails the first fsync of a new SSTable with EIO, and the others with ENOSPC.
type ioErrorThenFull struct {
	armed atomic.Bool
	n     atomic.Int64
}

func (b *ioErrorThenFull) String() string { return "EIO, then ENOSPC" }

func (b *ioErrorThenFull) MaybeError(op errorfs.Op) error {
	switch {
	case !b.armed.Load() || op.Kind != errorfs.OpFileSync || !strings.Contains(op.Path, incomingPrefix):
		return nil
	case b.n.Add(1) == 1:
		return syscall.EIO
	}
	return syscall.ENOSPC
}

// An I/O error stops the store even if the disk is also full.
func TestIngestionIOErrorOnFullDiskFailsStore(t *testing.T) {
	b := &ioErrorThenFull{}
	e := alwaysIngest(mustOpen(t, testConfig(errorfs.Wrap(vfs.NewMem(), b))))
	done := make(writeChan, 3)
	e.Write(&store.Write{Bucket: 4, Hash: 1, Key: []byte("k"), Record: benchRecord(1<<16, nil), Callback: done})
	<-done
	b.armed.Store(true)
	withCommitsPaused(e, func() {
		for _, bucket := range []unkai.Bucket{3, 5} {
			entries, _ := newRunEntries(newLedger(), bucket, 0, 50)
			e.WriteNew(bucket, entries, nil, &store.Write{Callback: done})
		}
	})
	for range 2 {
		if w := <-done; !errors.Is(w.Err, store.ErrFailed) {
			t.Error(w.Err)
		}
	}
	if n := b.n.Load(); n != 2 {
		t.Errorf("got %d SSTable fsyncs, want 2", n)
	}
	if err := e.Close(); !errors.Is(err, store.ErrFailed) {
		t.Error(err)
	}
}

// Drops and ingestions do not wait for a flush that is out of space.
func TestIngestionDoesNotWaitForFlush(t *testing.T) {
	p := &faultInjector{matches: func(op errorfs.Op) bool {
		return op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") && !strings.Contains(op.Path, incomingPrefix)
	}, at: 1, persistent: true, err: syscall.ENOSPC}
	e := alwaysIngest(mustOpen(t, testConfig(errorfs.Wrap(vfs.NewMem(), p))))
	defer mustClose(t, e)
	p.armed.Store(true)
	defer p.armed.Store(false) // Lets the store close
	limit := time.Now().Add(time.Minute)
	for i := 0; i < 8 || !p.fired.Load() && time.Now().Before(limit); i++ { // The flush starts asynchronously
		if err := e.DropBucket(3); err != nil {
			t.Fatal(err)
		}
		entries, _ := newRunEntries(newLedger(), 3, 0, 50)
		done := make(writeChan, 1)
		if skipped := e.WriteNew(3, entries, nil, &store.Write{Callback: done}); len(skipped) > 0 {
			t.Fatal(skipped)
		}
		select {
		case w := <-done:
			if w.Err != nil {
				t.Fatal(w.Err)
			}
		case <-time.After(time.Minute):
			t.Fatal("the write is blocked on a flush")
		}
	}
	if !p.fired.Load() || e.ingest.tablesIngested.Load() == 0 {
		t.Error("no flush started, or no SSTable was ingested")
	}
}

// Close replaces provisional counts with final ones, including those that a crash left.
func TestCloseFinalizesProvisionalCounts(t *testing.T) {
	mem := vfs.NewCrashableMem()
	for _, crash := range []bool{false, true} {
		e := alwaysIngest(mustOpen(t, testConfig(mem)))
		entries, _ := newRunEntries(newLedger(), 3, 0, 50)
		if crash {
			entries, _ = newRunEntries(newLedger(), 5, 0, 50)
		}
		done := make(writeChan, 1)
		e.WriteNew(unkai.Bucket(entries[0].Hash%storetest.Buckets), entries, nil, &store.Write{Callback: done})
		<-done
		if crash {
			crashed := mem.CrashClone(vfs.CrashCloneCfg{})
			mustClose(t, e)
			mem = crashed
			mustClose(t, mustOpen(t, testConfig(mem)))
		} else {
			mustClose(t, e)
		}
		e = mustOpen(t, testConfig(mem))
		v, closer, err := e.db.Get(countsKey)
		if err != nil {
			t.Fatal(err)
		}
		var c counts
		if _, key, err := c.decode(slices.Clone(v)); err != nil || key != nil {
			t.Errorf("crash=%v: got provisional key %q and error %v, want neither", crash, key, err)
		}
		if err := closer.Close(); err != nil {
			t.Error(err)
		}
		checkCounts(t, e)
		mustClose(t, e)
	}
}
