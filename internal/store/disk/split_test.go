package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/core/patch"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/salvage"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// splitStore is a store with a model of the records in bucket 1.
type splitStore struct {
	t         *testing.T
	cfg       Config
	e         *Engine
	mem       *vfs.MemFS
	blobReads atomic.Int64
	hashOf    func(string) uint64
	records   map[string]store.Record
	ballot    kv.Ballot
	pending   writeCounter
	writes    []*store.Write
}

func openSplitStore(t *testing.T) *splitStore {
	s := &splitStore{t: t, mem: vfs.NewCrashableMem(), hashOf: testHash, records: map[string]store.Record{}}
	s.open()
	t.Cleanup(func() { mustClose(t, s.e) })
	return s
}

func (s *splitStore) open() {
	s.cfg = testConfig(errorfs.Wrap(s.mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".blob") {
			s.blobReads.Add(1)
		}
		return nil
	})))
	s.cfg.MemTableBytes = 4 << 20
	s.e = mustOpen(s.t, s.cfg)
}

// losePower reopens the store with the synced data and empty caches.
func (s *splitStore) losePower() {
	s.awaitWrites()
	s.mem = s.mem.CrashClone(vfs.CrashCloneCfg{})
	mustClose(s.t, s.e)
	s.open()
}

// joinRecords stores the records of bucket 1 whole, as releases before level 6 did. The store must be reopened.
func joinRecords(t *testing.T, e *Engine) {
	t.Helper()
	b := e.db.NewBatch()
	for entry, err := range e.scanStored(1, allHashes, true) {
		check(t, err)
		whole := store.AppendExtended(nil, entry.Key, &entry.Record,
			store.Extension{IndexedDue: entry.extension.IndexedDue})
		check(t, b.Set(layout.AppendRecordKey(nil, 1, entry.Hash, entry.Key), whole, nil))
		if entry.extension.ValueLen > 0 {
			check(t, b.Delete(layout.AppendBodyKey(nil, store.Location{Bucket: 1, Hash: entry.Hash, Key: entry.Key}),
				nil))
		}
	}
	check(t, e.commits.runExclusive(func() error { return errors.Join(b.Commit(nil), b.Close(), e.db.Flush()) }))
}

// useOldFormat reopens the store with whole records.
func (s *splitStore) useOldFormat() {
	s.awaitWrites()
	joinRecords(s.t, s.e)
	s.losePower()
}

func (s *splitStore) locate(key string) store.Location {
	return store.Location{Bucket: 1, Hash: s.hashOf(key), Key: []byte(key)}
}

// startWrite applies r with the next ballot, and does not wait for the disk.
func (s *splitStore) startWrite(key string, r store.Record, keepValue bool) {
	s.ballot += 1 << 16
	r.Ballot, r.Promise = s.ballot, s.ballot
	old := s.records[key]
	w := &store.Write{Bucket: 1, Hash: s.hashOf(key), Key: []byte(key), ExpectedBallot: old.Ballot, ExpectedPromise: old.Promise, Record: r, Callback: &s.pending}
	if w.KeepValue = keepValue; keepValue {
		w.Record.Item.Value = nil
	} else {
		w.Patch = patch.Diff(nil, old.Item.Value, r.Item.Value)
	}
	s.records[key], s.writes = r, append(s.writes, w)
	s.pending.Add(1)
	s.e.Write(w)
}

func (s *splitStore) awaitWrites() {
	s.t.Helper()
	s.pending.Wait()
	for _, w := range s.writes {
		check(s.t, w.Err)
	}
	s.writes = nil
}

func (s *splitStore) set(key string, size int, expiry int64) {
	value := make([]byte, size)
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], uint64(s.ballot))
	_, _ = rand.NewChaCha8(seed).Read(value)
	s.startWrite(key, store.Record{Item: kv.Item{Value: value, Expiry: expiry, CAS: uint64(s.ballot + 1<<16)}}, false)
}

func (s *splitStore) touch(key string, expiry int64) {
	r := s.records[key]
	r.Item.Expiry = expiry
	s.startWrite(key, r, true)
}

// edit replaces some bytes of a key's value.
func (s *splitStore) edit(key string, at, removed int, inserted string) {
	r := s.records[key]
	value := r.Item.Value
	r.Item.Value = slices.Concat(value[:at], []byte(inserted), value[min(at+removed, len(value)):])
	s.startWrite(key, r, false)
}

func (s *splitStore) remove(key string) { s.startWrite(key, store.Record{Tombstone: true}, false) }

func (s *splitStore) get(key string) (store.Record, error) {
	f, _, err := s.e.Get(1, s.hashOf(key), []byte(key), []byte("prefix"), store.NoAccess)
	return f.Record, err
}

func (s *splitStore) checkRecord(key string, got store.Record, err error) {
	s.t.Helper()
	if want := s.records[key]; err != nil || !bytes.Equal(store.AppendRecord(nil, nil, &got), store.AppendRecord(nil, nil, &want)) {
		s.t.Fatalf("%q has %d bytes at %v, want %d at %v: %v", key, got.Len(), got.Ballot, want.Len(), want.Ballot, err)
	}
}

func (s *splitStore) checkKey(key string) {
	s.t.Helper()
	got, err := s.get(key)
	s.checkRecord(key, got, err)
}

// checkAll compares the store with the model, and checks that no body or due entry is left over.
func (s *splitStore) checkAll() {
	s.t.Helper()
	s.awaitWrites()
	records, keys := 0, 0
	for entry, err := range s.e.scanStored(1, allHashes, true) {
		s.checkRecord(string(entry.Key), entry.Record, err)
		records++
		keys += 1 + min(int(entry.extension.ValueLen), 1)
	}
	from, to := layout.BucketRange(1)
	it, err := s.e.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	check(s.t, err)
	for it.First(); it.Valid(); it.Next() {
		keys--
	}
	if check(s.t, it.Close()); records != len(s.records) || keys != 0 {
		s.t.Fatalf("the store has %d of %d records, and %d surplus keys", records, len(s.records), -keys)
	}
	checkCounts(s.t, s.e)
	checkDueIndex(s.t, s.e)
}

// rebuild copies the store through a Reader.
func (s *splitStore) rebuild() salvage.Report {
	mustClose(s.t, s.e)
	report, err := Rebuild(s.cfg)
	check(s.t, err)
	s.open()
	backfillBuckets(s.t, s.e, 0, s.cfg.Buckets)
	return report
}

// Each operation writes a fixed number of Pebble entries. None reads a large value, and only a set
// writes one.
func TestCostPerOperation(t *testing.T) {
	const metadataEntries = 2 // The counts and the position, once per commit group
	for _, size := range []int{100, 1000, 4000, 16 << 10} {
		s, bodies := openSplitStore(t), min(size/minSplitBytes, 1)
		for _, c := range []struct {
			name     string
			run      func()
			entries  int
			maxBytes int
		}{
			{"set", func() { s.set("k", size, 1000) }, 2 + bodies, size + 220},
			{"set that extends the TTL", func() { s.set("k", size, 2000) }, 1 + bodies, size + 200},
			{"touch that extends the TTL", func() { s.touch("k", 3000) }, 1, 260 - 90*bodies},
			{"move of the due entry", func() { check(t, s.e.RemoveStaleDue(1, listDue(t, s.e, 1))) }, 3, 300},
			{"touch that shortens the TTL", func() { s.touch("k", 500) }, 3, 300},
			{"delete", func() { s.remove("k") }, 3 + bodies, 210},
		} {
			s.losePower()
			written, reads := s.e.space.totalWritten.Load(), s.blobReads.Load()
			_, err := s.e.Head(1, testHash("k"), []byte("k"))
			check(t, err)
			c.run()
			s.awaitWrites()
			written, reads = s.e.space.totalWritten.Load()-written, s.blobReads.Load()-reads
			if entries := int(s.e.commits.batch.Count()) - metadataEntries; entries != c.entries || written > int64(c.maxBytes) || reads > 0 {
				t.Errorf("%s, %d bytes: %d entries, %d bytes written and %d reads of values; want %d, at most %d and none",
					c.name, size, entries, written, reads, c.entries, c.maxBytes)
			}
			t.Logf("%s, %d bytes: %d bytes written", c.name, size, written)
			s.checkAll()
		}
	}
}

// A store writes the whole value only when the header is full, or when the value has shrunk.
func TestEditsWriteLittleMoreThanTheirPatches(t *testing.T) {
	const size, edits = 100_000, 100
	s, rng := openSplitStore(t), rand.New(rand.NewPCG(1, 1))
	s.set("k", size, 0)
	s.losePower()
	before := s.e.space.totalWritten.Load()
	for range edits {
		s.edit("k", rng.IntN(size), 3, "new")
		s.awaitWrites()
		s.checkKey("k")
	}
	if written := s.e.space.totalWritten.Load() - before; written > edits*size/20 {
		t.Errorf("%d edits wrote %d bytes", edits, written)
	}
	s.losePower()
	s.checkAll()
	s.edit("k", 0, size/2, "")
	s.awaitWrites()
	for entry, err := range s.e.scanStored(1, allHashes, false) {
		check(t, err)
		if stored := entry.extension.StoredLen(); stored != size/2 {
			t.Errorf("a value of %d bytes keeps a body of %d", size/2, stored)
		}
	}
}

// Random operations on both formats agree with a model. The keys share a hash and are prefixes of each
// other, so other records lie between a header and its body.
func TestSplitRecordsMatchModel(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range uint64(seedCount(30, 2)) {
		s, rng := openSplitStore(t), rand.New(rand.NewPCG(seed, 1))
		s.hashOf = func(string) uint64 { return math.MaxUint64 - 1 }
		for step := range 1500 {
			if step%200 == 100 { // A store may have records of both formats
				s.useOldFormat()
			}
			key := strings.Repeat("k", 1+rng.IntN(6))
			switch n, r := rng.IntN(200), s.records[key]; {
			case n < 40:
				s.set(key, []int{10, 511, 512, 3000, 40_000}[rng.IntN(5)], rng.Int64N(8)*100)
			case n < 85 && r.Len() > 1000:
				s.edit(key, rng.IntN(r.Len()), rng.IntN(1<<rng.IntN(11)), strings.Repeat("e", rng.IntN(150)))
			case n < 110 && r.Kind() == store.KindItem:
				s.touch(key, rng.Int64N(8)*100)
			case n < 140:
				s.checkKey(key)
			case n < 150:
				s.remove(key)
			case n < 155 && r.Ballot != 0:
				check(t, storetest.Purge(s.e, 1, s.hashOf(key), []byte(key), r.Ballot))
				delete(s.records, key)
			case n < 175:
				f, err := s.e.Head(1, s.hashOf(key), []byte(key))
				if err != nil || f.Record.Ballot != r.Ballot || f.ValueLen != r.Len() {
					t.Fatalf("the head of %q is %+v: %v", key, f, err)
				}
			case n < 180:
				check(t, s.e.RemoveStaleDue(1, listDue(t, s.e, 1)))
			case n < 185: // Lets lookups skip the memtables
				s.awaitWrites()
				check(t, s.e.db.Flush())
				s.e.db.guard.WarmTables.Store(true)
			case n < 198:
				s.checkAll()
			default:
				s.losePower()
			}
		}
		s.awaitWrites()
		s.rebuild()
		s.checkAll()
	}
}

// A read that loses a race with a write or a drop retries, and reports no corruption.
func TestBodyChangesDuringRead(t *testing.T) {
	s := openSplitStore(t)
	var readers sync.WaitGroup
	var stop atomic.Bool
	for range 2 {
		readers.Go(func() {
			for ; !stop.Load(); runtime.Gosched() {
				if _, err := s.get("k"); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	defer readers.Wait()
	defer stop.Store(true)
	for i := range testenv.BySize(150, 600, 3000) {
		s.set("k", 30_000, 0) // Too large for the cache
		s.awaitWrites()
		s.touch("k", 100)
		if s.awaitWrites(); i%2 == 0 {
			mustDrop(t, s.e, 1)
			clear(s.records)
		}
	}
}

// A header without its own body is corrupt for every reader of the value, until it is restored.
func TestHeaderWithoutItsBody(t *testing.T) {
	// All such values of one length have the same CRC.
	selfChecked := func(b byte) store.Record {
		return store.Record{Item: kv.Item{Value: layout.AppendChecksum(nil, bytes.Repeat([]byte{b}, 1000))}}
	}
	for _, isMissing := range []bool{true, false} {
		s := openSplitStore(t)
		keys := []string{"restored", "purged", "salvaged"}
		for _, key := range keys {
			s.startWrite(key, selfChecked(1), false)
			s.awaitWrites()
			bodyKey := layout.AppendBodyKey(nil, s.locate(key))
			older, _, err := readKey(s.e.db, bytes.Clone(bodyKey), 0)
			check(t, err)
			s.startWrite(key, selfChecked(2), false)
			s.awaitWrites()
			if check(t, s.e.db.Delete(bodyKey, pebble.Sync)); !isMissing {
				check(t, s.e.db.Set(bodyKey, older, pebble.Sync))
			}
		}
		s.losePower()
		s.touch("restored", 100)
		for _, key := range keys {
			if _, err := s.get(key); !errors.Is(err, store.ErrCorrupt) {
				t.Errorf("get of %q: got %v, want ErrCorrupt", key, err)
			}
		}
		for entry, err := range s.e.Scan(1) {
			if errors.Is(err, store.ErrCorrupt) {
				keys = slices.DeleteFunc(keys, func(key string) bool { return key == string(entry.Key) })
			}
		}
		if len(keys) > 0 {
			t.Errorf("the scan did not report %q", keys)
		}
		for _, want := range []error{nil, store.ErrConflict} {
			done := newWaiter()
			s.e.Write(&store.Write{Bucket: 1, Hash: testHash("restored"), Key: []byte("restored"), ReplaceCorrupt: true, Record: s.records["restored"], Callback: done})
			if err := done.wait(); !errors.Is(err, want) {
				t.Errorf("restoring: got %v, want %v", err, want)
			}
			s.losePower()
		}
		check(t, storetest.Purge(s.e, 1, testHash("purged"), []byte("purged"), 0))
		if report := s.rebuild(); report.Records != 2 || report.Unreadable != 1 {
			t.Errorf("got %+v, want 2 records of which 1 is unreadable", report)
		}
		s.checkKey("restored")
	}
}

// A body proves that its key existed, so a salvage must not turn the key into a miss.
func TestSalvageReportsBodyWithoutHeader(t *testing.T) {
	s := openSplitStore(t)
	s.set("k", 1000, 0)
	s.awaitWrites()
	check(t, s.e.db.Delete(layout.AppendRecordKey(nil, 1, testHash("k"), []byte("k")), pebble.Sync))
	s.rebuild()
	if _, err := s.get("k"); !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}

func TestUserKeyCannotReachBody(t *testing.T) {
	s := openSplitStore(t)
	s.hashOf = func(string) uint64 { return 7 }
	s.set("k", 1000, 0)
	s.awaitWrites()
	key, done := binary.BigEndian.AppendUint64([]byte("k"), 7), newWaiter()
	s.checkKey(string(key))
	s.e.Write(&store.Write{Bucket: 1, Hash: 7, Key: key, Record: expiringRecord(5), Callback: done})
	if err := done.wait(); !errors.Is(err, store.ErrInvalidRecord) {
		t.Errorf("got %v, want ErrInvalidRecord", err)
	}
	s.checkAll()
}

// The large records of an old store are whole. Scans and lookups read them.
func TestWholeRecordsAreReadable(t *testing.T) {
	s := openSplitStore(t)
	for _, key := range numberedKeys(0, 1500, 1) {
		s.set(key, 1000, 100)
	}
	s.useOldFormat()
	for entry, err := range s.e.scanStored(1, allHashes, false) {
		if check(t, err); !reflect.ValueOf(entry.extension).IsZero() {
			t.Fatalf("%q is not whole", entry.Key)
		}
	}
	heads := 0
	for head, err := range s.e.ScanHeads(1, allHashes) {
		if heads++; err != nil || head.ValueLen != 1000 {
			t.Fatalf("%q has %d bytes: %v", head.Key, head.ValueLen, err)
		}
	}
	if heads != len(s.records) {
		t.Errorf("the scan found %d of %d records", heads, len(s.records))
	}
	s.checkAll()
}
