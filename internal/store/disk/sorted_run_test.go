package disk

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// waitForTableStats waits until Pebble has finished reading the SSTables of a newly opened store.
func waitForTableStats(e *Engine) {
	for !e.db.Metrics().Table.InitialStatsCollectionComplete {
		runtime.Gosched()
	}
}

// newRunEntries returns n sorted new records of one bucket, and registers them with the ledger.
func newRunEntries(l *ledger, b kv.Bucket, from, n int) (entries []store.Entry, d runAcker) {
	first := kv.MakeBallot(1, 1)
	d.l = l
	for i := from; len(entries) < n; i++ {
		key := fmt.Sprint("new-", i)
		if h := testHash(key); kv.Bucket(h%storetest.Buckets) == b {
			entries = append(entries, store.Entry{Hash: h, Key: []byte(key), Record: crashRecord(key, kv.MakeBallot(1, 1))})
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
		_ = e.commits.runExclusive(func() error { close(paused); <-release; return nil })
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
	next := kv.MakeBallot(previous.Counter()+1, 1)
	l.written[key] = next
	e.Write(&store.Write{
		Bucket: kv.Bucket(h % storetest.Buckets), Hash: h, Key: []byte(key),
		ExpectedBallot: previous, ExpectedPromise: previous, Record: crashRecord(key, next), Callback: l,
	})
}

// runBulkWorkload runs writeTwoRounds and drops one of its buckets between the rounds. It then
// drops the other bucket and an empty one, and writes some records again.
func runBulkWorkload(e *Engine, l *ledger) {
	writeTwoRounds(e, l, func() { _ = l.dropBucket(e, 3) }) // The store may fail here
	_ = l.dropBucket(e, 5)
	_ = l.dropBucket(e, 9)
	entries, d := newRunEntries(l, 5, 5000, 20)
	writeNewTracked(e, l, 5, entries, d)
}

// writeNewTracked calls WriteNew and removes the skipped keys from the acknowledged set.
func writeNewTracked(e *Engine, l *ledger, b kv.Bucket, batch []store.Entry, d runAcker) {
	skipped := e.WriteNew(b, batch, nil, &store.Write{Callback: d})
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range skipped {
		delete(l.acked, string(batch[at].Key))
	}
}

// writeTwoRounds writes overlapping runs to two buckets, in two commit groups. It overwrites some
// of their keys in the same group, and writes other keys in later groups.
func writeTwoRounds(e *Engine, l *ledger, between func()) {
	for round := range 2 {
		if round > 0 {
			between()
		}
		withCommitsPaused(e, func() {
			for _, b := range []kv.Bucket{3, 5} {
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
	acked           map[string]kv.Ballot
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

// Acknowledged writes survive a power failure at every file operation of a commit with runs.
func TestPowerCutDuringRuns(t *testing.T) {
	testenv.SkipIfShort(t)
	for at := int64(1); ; at += faultStride(3) {
		cut := false
		for _, keep := range []int{50, 0, 100}[:testenv.ByTier(1, 3)] {
			mem, l := vfs.NewCrashableMem(), newLedger()
			c := &powerCutInjector{mem: mem, at: at, unsyncedPercent: keep, l: l, rng: rand.New(rand.NewPCG(uint64(at), uint64(keep)))}
			e := mustOpen(t, testConfig(errorfs.Wrap(mem, c)))
			for i := range 5 {
				writeNext(e, l, fmt.Sprint("other-", i))
			}
			mustBarrier(t, e)
			c.armed.Store(true)
			runBulkWorkload(e, l)
			mustBarrier(t, e)
			c.armed.Store(false)
			if l.failed != nil {
				t.Fatal(l.failed)
			}
			checkSurvivors(t, e, l.written, l.maxBallots(l.dropped))
			mustClose(t, e)
			if c.crashed == nil {
				continue
			}
			cut = true
			for range 2 {
				e = mustOpen(t, testConfig(c.crashed))
				checkSurvivors(t, e, c.acked, l.maxBallots(c.dropped))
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

// Each file write of a commit with runs fails in turn. Acknowledged writes survive.
func TestRunFaults(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, persistent := range []bool{false, true} {
		for at := int64(1); ; at += faultStride(5) {
			p := &faultInjector{matches: isWriteOp, at: at, persistent: persistent, err: syscall.EIO}
			testRunFault(t, p)
			if t.Failed() {
				t.Fatalf("failed at operation %d, persistent=%v", at, persistent)
			}
			if !p.fired.Load() {
				break
			}
		}
	}
}

func testRunFault(t *testing.T, p *faultInjector) {
	mem, l := vfs.NewMem(), newLedger()
	e := mustOpen(t, testConfig(errorfs.Wrap(mem, p)))
	for i := range 5 {
		writeNext(e, l, fmt.Sprint("other-", i))
	}
	mustBarrier(t, e)
	p.armed.Store(true)
	runBulkWorkload(e, l)
	d := newWaiter()
	e.Barrier(&store.Write{Callback: d})
	if err := d.wait(); err != nil && !p.fired.Load() {
		t.Errorf("the store failed without a fault: %v", err)
	}
	p.armed.Store(false)
	if err := e.Close(); e.health.hasFailed.Load() != errors.Is(err, store.ErrFailed) { // Background work may have failed the store
		t.Error(err)
	}
	e = mustOpen(t, testConfig(mem))
	checkSurvivors(t, e, l.copyAcked(), l.maxBallots(l.dropped))
	mustClose(t, e)
}

// A drop removes the runs that precede it, but not the runs that follow it.
func TestRunsAreOrderedWithDrops(t *testing.T) {
	mem, l := vfs.NewCrashableMem(), newLedger()
	e := mustOpen(t, testConfig(mem))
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

// Tombstones in a run are counted as tombstones, also after the store is reopened.
func TestRunCountsTombstones(t *testing.T) {
	mem := vfs.NewMem()
	e := mustOpen(t, testConfig(mem))
	at, done := kv.MakeBallot(1, 1), make(writeChan, 1)
	var entries []store.Entry
	for hash := range uint64(300) {
		rec := store.Record{Ballot: at, Promise: at, Tombstone: true}
		if hash%3 == 0 {
			rec = benchRecord(at, []byte("v"))
		}
		entries = append(entries, store.Entry{Hash: hash, Key: []byte("k"), Record: rec})
	}
	e.WriteNew(1, entries, nil, &store.Write{Callback: done})
	if w := <-done; w.Err != nil {
		t.Fatal(w.Err)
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
