package disk

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// ledger records the last acknowledged and the last written ballot of each key. After a crash, a
// key's ballot must lie between the two.
type ledger struct {
	mu       sync.Mutex
	acked    map[string]kv.Ballot
	written  map[string]kv.Ballot
	dropping map[string]kv.Ballot // Last written ballot of keys whose drop has started
	dropped  map[string]bool      // Keys whose drop has completed
	failed   error
}

func newLedger() *ledger {
	return &ledger{
		acked: map[string]kv.Ballot{}, written: map[string]kv.Ballot{},
		dropping: map[string]kv.Ballot{}, dropped: map[string]bool{},
	}
}

// WriteDone implements store.WriteCallback.
func (l *ledger) WriteDone(w *store.Write) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if w.Err != nil {
		l.failed = w.Err
		return
	}
	if _, isDropping := l.dropping[string(w.Key)]; !isDropping {
		l.acked[string(w.Key)] = max(l.acked[string(w.Key)], w.Record.Ballot)
	}
}

func (l *ledger) copyAcked() map[string]kv.Ballot {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := make(map[string]kv.Ballot, len(l.acked))
	maps.Copy(m, l.acked)
	return m
}

// dropBucket drops a bucket and updates the ledger. Its keys must not be written again.
func (l *ledger) dropBucket(e *Engine, b kv.Bucket) error {
	var keys []string
	l.mu.Lock()
	for key, last := range l.written {
		if kv.Bucket(testHash(key)%storetest.Buckets) == b {
			keys = append(keys, key)
			l.dropping[key] = last
			delete(l.acked, key)
			delete(l.written, key)
		}
	}
	l.mu.Unlock()
	if err := e.DropBucket(b); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		l.dropped[key] = true
	}
	return nil
}

// maxBallots returns the highest ballot that each key may have: 0 for keys in dropped.
func (l *ledger) maxBallots(dropped map[string]bool) map[string]kv.Ballot {
	ballots := maps.Clone(l.written)
	for key, last := range l.dropping {
		if ballots[key] = last; dropped[key] {
			ballots[key] = 0
		}
	}
	return ballots
}

func testHash(key string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(key) {
		h = (h ^ uint64(key[i])) * 1099511628211
	}
	return h
}

// crashRecord derives a record from a key and a ballot. Every third is a tombstone, and every
// fourth has causal metadata.
func crashRecord(key string, b kv.Ballot) store.Record {
	r := store.Record{Ballot: b, Promise: b, Epoch: 7}
	if b.Counter()%4 == 0 {
		r.CausalMeta = fmt.Appendf(nil, "the tail of %s@%v", key, b)
	}
	if b.Counter()%3 == 0 {
		r.Tombstone = true
		return r
	}
	r.Item.CAS = uint64(b)
	for range 1 + b.Counter()%40 {
		r.Item.Value = fmt.Appendf(r.Item.Value, "%s@%v;", key, b)
	}
	return r
}

// writeRandomKeys writes n records to random keys, with occasional barriers.
func writeRandomKeys(t testing.TB, e *Engine, l *ledger, rng *rand.Rand, n int) {
	for range n {
		writeRandomKey(e, l, rng)
		if rng.IntN(20) == 0 {
			mustBarrier(t, e)
		}
	}
}

// writeRandomKey writes one record without waiting for it.
func writeRandomKey(e *Engine, l *ledger, rng *rand.Rand) {
	key := fmt.Sprintf("key-%d", rng.IntN(50))
	old := l.written[key]
	b := kv.MakeBallot(old.Counter()+1, 1)
	l.written[key] = b
	h := testHash(key)
	e.Write(&store.Write{
		Bucket: kv.Bucket(h % storetest.Buckets), Hash: h, Key: []byte(key),
		ExpectedBallot: old, ExpectedPromise: old, Record: crashRecord(key, b), Callback: l,
	})
}

func mustBarrier(t testing.TB, e *Engine) {
	t.Helper()
	d := newWaiter()
	e.Barrier(&store.Write{Callback: d})
	if err := d.wait(); err != nil {
		t.Fatal(err)
	}
}

// checkSurvivors checks that each key has an intact record between its acknowledged and written
// ballots.
func checkSurvivors(t *testing.T, e *Engine, acked, written map[string]kv.Ballot) {
	t.Helper()
	for key, last := range written {
		h := testHash(key)
		f, _, err := e.Get(kv.Bucket(h%storetest.Buckets), h, []byte(key), nil, store.NoAccess)
		if err != nil {
			t.Errorf("%s: %v", key, err)
			continue
		}
		got := f.Record.Ballot
		if got < acked[key] || got > last {
			t.Errorf("%s: got ballot %v, want between %v (acknowledged) and %v (written)", key, got, acked[key], last)
		}
		if got != 0 {
			want := crashRecord(key, got)
			if string(f.Record.Item.Value) != string(want.Item.Value) || string(f.Record.CausalMeta) != string(want.CausalMeta) || f.Record.Tombstone != want.Tombstone {
				t.Errorf("%s at %v has value %.40q and causal metadata %q", key, got, f.Record.Item.Value, f.Record.CausalMeta)
			}
		}
	}
	checkCounts(t, e)
}

// checkCounts compares the record counts and the due index with a full scan.
func checkCounts(t *testing.T, e *Engine) {
	t.Helper()
	var c store.Counts
	for b := range e.cfg.Buckets {
		for r, err := range e.Scan(kv.Bucket(b)) {
			if err != nil {
				t.Fatal(err)
			}
			c.Add(layout.CountOfEntry(&r))
		}
	}
	st := e.Stats()
	if got := (store.Counts{Items: st.Items, Tombstones: st.Tombstones, Promises: st.Promises, Bytes: st.Bytes}); got != c {
		t.Errorf("counts are %+v, a scan finds %+v", got, c)
	}
	checkDueIndex(t, e)
}

// TestPowerCut simulates power failures that keep a random part of the unsynced data.
func TestPowerCut(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	for _, policy := range []SyncPolicy{SyncAlways, SyncInterval, SyncOff} {
		t.Run(policy.String(), func(t *testing.T) { testPowerCut(t, policy) })
	}
}

func testPowerCut(t *testing.T, policy SyncPolicy) {
	for seed := range seedCount(60, 10) {
		rng := rand.New(rand.NewPCG(uint64(seed), uint64(policy)))
		mem := vfs.NewCrashableMem()
		l := newLedger()
		for range 1 + rng.IntN(3) { // Consecutive crashes
			cfg := testConfig(mem)
			cfg.Sync, cfg.SyncInterval = policy, time.Millisecond
			e := mustOpen(t, cfg)
			writeRandomKeys(t, e, l, rng, 1+rng.IntN(200))
			if rng.IntN(3) == 0 {
				if err := e.db.Flush(); err != nil {
					t.Fatal(err)
				}
				writeRandomKeys(t, e, l, rng, rng.IntN(100))
			}
			acked := l.copyAcked()
			if policy != SyncAlways {
				clear(acked) // Other tests cover the guarantees of weak policies
			}
			crashed := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
			mustBarrier(t, e)
			mustClose(t, e)
			if l.failed != nil {
				t.Fatal(l.failed)
			}
			reopenCfg := testConfig(crashed)
			reopenCfg.Sync = policy
			e, err := Open(reopenCfg)
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			checkSurvivors(t, e, acked, l.written)
			for key := range l.written {
				h := testHash(key)
				f, _, err := e.Get(kv.Bucket(h%storetest.Buckets), h, []byte(key), nil, store.NoAccess)
				if err != nil {
					t.Fatal(err)
				}
				l.written[key], l.acked[key] = f.Record.Ballot, f.Record.Ballot
			}
			mustClose(t, e)
			mem = crashed
			if t.Failed() {
				t.Fatalf("with seed %d", seed)
			}
		}
	}
}

// A process crash keeps everything that the OS has received. That includes all acknowledged writes,
// under every sync policy.
func TestProcessCrashKeepsAcknowledgedWrites(t *testing.T) {
	for _, policy := range []SyncPolicy{SyncAlways, SyncInterval, SyncOff} {
		t.Run(policy.String(), func(t *testing.T) {
			for seed := range seedCount(20, 5) {
				rng := rand.New(rand.NewPCG(uint64(seed), 1))
				mem := vfs.NewCrashableMem()
				cfg := testConfig(mem)
				cfg.Sync, cfg.SyncInterval = policy, time.Hour
				e := mustOpen(t, cfg)
				l := newLedger()
				writeRandomKeys(t, e, l, rng, 1+rng.IntN(300))
				acked := l.copyAcked()
				killed := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng})
				mustClose(t, e)
				reopenCfg := testConfig(killed)
				reopenCfg.Sync = policy
				e = mustOpen(t, reopenCfg)
				checkSurvivors(t, e, acked, l.written)
				mustClose(t, e)
			}
		})
	}
}

// Under SyncInterval, writes survive a power failure once the periodic fsync has run.
func TestPeriodicSyncSurvivesPowerCut(t *testing.T) {
	mem := vfs.NewCrashableMem()
	cfg := testConfig(mem)
	cfg.Sync, cfg.SyncInterval = SyncInterval, time.Hour
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	l := newLedger()
	rng := rand.New(rand.NewPCG(1, 2))
	writeRandomKeys(t, e, l, rng, 100)
	mustBarrier(t, e)
	acked := l.copyAcked()
	e.db.guard.WALs.SyncAll() // Simulates the ticker
	reopenCfg := testConfig(mem.CrashClone(vfs.CrashCloneCfg{}))
	r := mustOpen(t, reopenCfg)
	checkSurvivors(t, r, acked, l.written)
	mustClose(t, r)
}

// A purge and the raise of the minimum ballot are atomic.
func TestPowerCutWithPurges(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range seedCount(40, 10) {
		rng := rand.New(rand.NewPCG(uint64(seed), 3))
		mem := vfs.NewCrashableMem()
		e := mustOpen(t, testConfig(mem))
		const bucket = 3
		type step struct {
			ballot kv.Ballot
			key    []byte
		}
		var purged []step
		cut := rng.IntN(20)
		var crashed *vfs.MemFS
		for i := range 20 {
			s := step{kv.MakeBallot(uint64(i+1), 2), fmt.Appendf(nil, "k%d", i)}
			d := newWaiter()
			e.Write(&store.Write{Bucket: bucket, Hash: 5, Key: s.key, Callback: d, Record: store.Record{Ballot: s.ballot, Promise: s.ballot, Tombstone: true}})
			if err := d.wait(); err != nil {
				t.Fatal(err)
			}
			if err := storetest.Purge(e, bucket, 5, s.key, s.ballot); err != nil {
				t.Fatal(err)
			}
			purged = append(purged, s)
			if i == cut {
				crashed = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
				break
			}
		}
		mustClose(t, e)
		e = mustOpen(t, testConfig(crashed))
		if got, want := e.MinBallot(bucket), purged[len(purged)-1].ballot; got < want {
			t.Errorf("seed %d: got minimum ballot %v, want at least %v", seed, got, want)
		}
		if st := e.Stats(); st.Items != 0 || st.Tombstones != 0 {
			t.Errorf("seed %d: got %+v, want no records", seed, st)
		}
		checkCounts(t, e)
		mustClose(t, e)
	}
}

// A purge raises the minimum ballot durably, also if a write in the same commit group replaces it.
func TestReplacedPurgeRaisesMinBallot(t *testing.T) {
	s, old := openSmallStore(t), tombstoneAt(1)
	s.put("k", old)
	purge, purged := newWrite("k", old, store.Record{}), new(writeCounter)
	var written waiter
	withCommitsPaused(s.Engine, func() {
		s.Engine.startWrite(purge, opPurge, purged)
		written = s.startWrite(newWrite("k", store.Record{}, itemAt(2, 1)))
	})
	purged.Wait()
	check(t, cmp.Or(purge.Err, written.wait()))
	if s.reopen(); s.MinBallot(1) != old.Promise {
		t.Errorf("got minimum ballot %v, want %v", s.MinBallot(1), old.Promise)
	}
}

// An acknowledged watermark survives. If a watermark survives, so do all writes applied before it.
func TestPowerCutWithWatermark(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	for seed := range seedCount(60, 10) {
		rng := rand.New(rand.NewPCG(uint64(seed), 7))
		mem := vfs.NewCrashableMem()
		e := mustOpen(t, testConfig(mem))
		l := newLedger()
		watermark := kv.Watermark{Counter: uint64(seed + 1), Seat: 9}
		for range rng.IntN(100) {
			writeRandomKey(e, l, rng)
		}
		set := make(chan error, 1)
		go func() { set <- e.SetWatermark(3, watermark) }()
		acknowledged := seed%2 == 0
		if acknowledged {
			if err := <-set; err != nil {
				t.Fatal(err)
			}
		}
		crashed := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
		if !acknowledged {
			if err := <-set; err != nil {
				t.Fatal(err)
			}
		}
		mustClose(t, e)
		e = mustOpen(t, testConfig(crashed))
		switch e.Watermark(3) {
		case watermark:
			checkSurvivors(t, e, l.written, l.written)
		case kv.Watermark{}:
			if acknowledged {
				t.Errorf("seed %d: the watermark is lost", seed)
			}
		default:
			t.Errorf("seed %d: the watermark is %+v", seed, e.Watermark(3))
		}
		mustClose(t, e)
	}
}

// runAcker records the completion of all keys of a run in a ledger.
type runAcker struct {
	l    *ledger
	keys []string
}

func (d runAcker) WriteDone(w *store.Write) {
	for _, key := range d.keys {
		d.l.WriteDone(&store.Write{Key: []byte(key), Record: crashRecord(key, kv.MakeBallot(1, 1)), Err: w.Err})
	}
}

// Records from WriteNew, and writes that replace them before they are durable, survive in order and
// are counted once.
func TestPowerCutWithWriteNew(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range seedCount(60, 10) {
		rng := rand.New(rand.NewPCG(uint64(seed), 5))
		mem := vfs.NewCrashableMem()
		e := mustOpen(t, testConfig(mem))
		l := newLedger()
		first := kv.MakeBallot(1, 1)
		for round := range 1 + rng.IntN(30) {
			b := kv.Bucket(rng.IntN(storetest.Buckets))
			var entries []store.Entry
			for i := 0; len(entries) < 20; i++ {
				key := fmt.Sprint("new-", round, "-", i)
				if h := testHash(key); kv.Bucket(h%storetest.Buckets) == b {
					entries = append(entries, store.Entry{Hash: h, Key: []byte(key), Record: crashRecord(key, first)})
				}
			}
			slices.SortFunc(entries, func(a, b store.Entry) int { return cmp.Compare(a.Hash, b.Hash) })
			d := runAcker{l: l}
			for _, x := range entries {
				d.keys = append(d.keys, string(x.Key))
				l.written[string(x.Key)] = first
			}
			if skipped := e.WriteNew(b, entries, nil, &store.Write{Callback: d}); len(skipped) > 0 {
				t.Fatal(skipped)
			}
			if rng.IntN(3) == 0 {
				mustBarrier(t, e)
			}
			for _, x := range entries {
				key := string(x.Key)
				for n := uint64(2); rng.IntN(3) > 0; n++ {
					next := kv.MakeBallot(n, 1)
					e.Write(&store.Write{
						Bucket: b, Hash: x.Hash, Key: x.Key, ExpectedBallot: l.written[key], ExpectedPromise: l.written[key],
						Record: crashRecord(key, next), Callback: l,
					})
					l.written[key] = next
				}
			}
			writeRandomKeys(t, e, l, rng, rng.IntN(20))
		}
		acked := l.copyAcked()
		crashed := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
		mustBarrier(t, e)
		checkSurvivors(t, e, l.copyAcked(), l.written)
		mustClose(t, e)
		if l.failed != nil {
			t.Fatal(l.failed)
		}
		e = mustOpen(t, testConfig(crashed))
		checkSurvivors(t, e, acked, l.written)
		mustClose(t, e)
		if t.Failed() {
			t.Fatalf("with seed %d", seed)
		}
	}
}

// Under a weak sync policy, a power failure may leave a gap in the WAL. The store opens with the
// writes before the gap.
func TestOpenWithGapInWAL(t *testing.T) {
	for seed := range seedCount(20, 4) {
		rng := rand.New(rand.NewPCG(uint64(seed), 5))
		mem := vfs.NewCrashableMem()
		cfg := testConfig(mem)
		cfg.Sync = SyncOff
		e := mustOpen(t, cfg)
		l := newLedger()
		for range 20 {
			writeRandomKeys(t, e, l, rng, 200)
			mustBarrier(t, e)
		}
		reopenCfg := testConfig(mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 90, RNG: rng}))
		mustClose(t, e)
		e, err := Open(reopenCfg)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		checkSurvivors(t, e, nil, l.written)
		mustClose(t, e)
	}
}

// Promise-only records survive a power failure and are counted as promises.
func TestPowerCutWithPromises(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range seedCount(20, 5) {
		rng := rand.New(rand.NewPCG(uint64(seed), 6))
		mem := vfs.NewCrashableMem()
		e := mustOpen(t, testConfig(mem))
		promised := map[string]kv.Ballot{}
		for n := range 1 + rng.IntN(30) {
			key := fmt.Sprint(rng.IntN(8))
			b := kv.MakeBallot(uint64(n+1), 1)
			d := newWaiter()
			e.Write(&store.Write{
				Bucket: 3, Hash: 5, Key: []byte(key), ExpectedPromise: promised[key], Record: store.Record{Promise: b}, Callback: d,
			})
			if err := d.wait(); err != nil {
				t.Fatal(err)
			}
			promised[key] = b
		}
		if rng.IntN(2) == 0 {
			if err := e.db.Flush(); err != nil {
				t.Fatal(err)
			}
		}
		crashed := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
		mustClose(t, e)
		e = mustOpen(t, testConfig(crashed))
		for key, b := range promised {
			f, err := e.Head(3, 5, []byte(key))
			if err != nil || f.Record.Promise != b || f.Record.Ballot != 0 {
				t.Errorf("seed %d: %s has %+v (%v), want the promise %v", seed, key, f.Record, err, b)
			}
		}
		if st := e.Stats(); st.Promises != int64(len(promised)) || st.Items+st.Tombstones != 0 {
			t.Errorf("seed %d: %+v, want %d promises", seed, st, len(promised))
		}
		checkCounts(t, e)
		mustClose(t, e)
	}
}
