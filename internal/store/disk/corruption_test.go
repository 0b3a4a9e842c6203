package disk

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// A corrupt record is never served or reported as absent, and a normal write cannot replace it.
func TestCorruptRecordIsNeverServed(t *testing.T) {
	r := benchRecord(1<<16, []byte("a value of some length"))
	r.Item.Flags, r.Item.Expiry = 5, 99
	testCorruptRecord(t, r)
	r.Promise, r.CausalMeta = 7, []byte("tail")
	testCorruptRecord(t, r)
}

func testCorruptRecord(t *testing.T, r store.Record) {
	const bucket, hash = 2, 77
	key := []byte("k")
	good := store.AppendRecord(nil, key, &r)
	for i := len(good); i >= 0; i -= testenv.Reduce(1, 7) {
		mem := vfs.NewMem()
		e := mustOpen(t, testConfig(mem))
		bad := bytes.Clone(good)
		if i < len(good) {
			bad[i] ^= 1 << (i % 8)
		} else {
			bad = bad[:len(bad)-1]
		}
		if err := setRawKey(e, layout.AppendRecordKey(nil, bucket, hash, key), bad); err != nil {
			t.Fatal(err)
		}
		for range 2 { // The second read checks that nothing wrong was cached
			f, v, err := e.Get(bucket, hash, key, []byte("before"), 1)
			if !errors.Is(err, store.ErrCorrupt) || f.Record.Ballot != 0 || string(v) != "before" {
				t.Fatalf("byte %d: Get returned %v %q %v", i, f.Record, v, err)
			}
		}
		d := newWaiter()
		for _, expect := range []store.Record{{}, r} {
			e.Write(&store.Write{Bucket: bucket, Hash: hash, Key: key, ExpectedBallot: expect.Ballot, ExpectedPromise: expect.Promise, Record: benchRecord(2<<16, nil), Callback: d})
			if err := d.wait(); !errors.Is(err, store.ErrCorrupt) {
				t.Fatalf("byte %d: Write returned %v", i, err)
			}
		}
		seen := 0
		for en, err := range e.Scan(bucket) {
			seen++
			if !errors.Is(err, store.ErrCorrupt) || string(en.Key) != "k" || en.Hash != hash {
				t.Fatalf("byte %d: Scan yielded %v %v", i, en, err)
			}
		}
		if seen != 1 {
			t.Fatalf("byte %d: Scan yielded %d records", i, seen)
		}
		if e.Stats().Corrupt == 0 {
			t.Error("the corrupt record was not counted")
		}
		if skipped := e.WriteNew(bucket, []store.Entry{{Hash: hash, Key: key, Record: r}}, nil, &store.Write{Callback: d}); len(skipped) != 1 || d.wait() != nil {
			t.Errorf("byte %d: WriteNew treated the corrupt record as absent", i)
		}
		mustClose(t, e)
	}
}

// A record with any flipped bit can be replaced or purged, and the counts are then exact.
func TestCorruptRecordCanBeReplacedOrPurged(t *testing.T) {
	testenv.SkipIfShort(t)
	const bucket = 2
	item := benchRecord(1<<16, []byte("a value of some length"))
	item.Item.Flags, item.Item.Expiry = 5, 99
	tombstone := store.Record{Ballot: 3 << 16, Promise: 4 << 16, Tombstone: true}
	promise := store.Record{Promise: 7<<16 | 1}
	withMeta := item
	withMeta.Promise, withMeta.CausalMeta = 1<<63, []byte("tail")
	type corruptRecord struct {
		key      []byte
		original store.Record
		data     []byte
	}
	var all []corruptRecord
	for _, r := range []store.Record{item, tombstone, promise, withMeta} {
		for bit := range 8 * store.EncodedLen(&r) {
			key := fmt.Appendf(nil, "%v %d", r.Promise, bit)
			data := store.AppendRecord(nil, key, &r)
			data[bit/8] ^= 1 << (bit % 8)
			all = append(all, corruptRecord{key, r, data})
		}
	}
	mem := vfs.NewMem()
	e := mustOpen(t, testConfig(mem))
	d := newWaiter()
	write := func(w store.Write) error {
		w.Bucket, w.Hash, w.Callback = bucket, testHash(string(w.Key)), d
		e.Write(&w)
		return d.wait()
	}
	for _, h := range all {
		if err := write(store.Write{Key: h.key, Record: h.original}); err != nil {
			t.Fatal(err)
		}
	}
	mustClose(t, e) // Empties the cache
	e = mustOpen(t, testConfig(mem))
	for _, h := range all {
		err := setRawKey(e, layout.AppendRecordKey(nil, bucket, testHash(string(h.key)), h.key), h.data)
		if err != nil {
			t.Fatal(err)
		}
	}
	restored := benchRecord(9<<16, []byte("from another replica"))
	for i, h := range all {
		hash := testHash(string(h.key))
		if _, err := e.Head(bucket, hash, h.key); !errors.Is(err, store.ErrCorrupt) {
			t.Fatalf("%s: Head returned %v", h.key, err)
		}
		if i%2 == 0 {
			if err := storetest.Purge(e, bucket, hash, h.key, h.original.Ballot+1); !errors.Is(err, store.ErrCorrupt) {
				t.Fatalf("%s: Purge with a ballot returned %v", h.key, err)
			}
			if err := storetest.Purge(e, bucket, hash, h.key, 0); err != nil {
				t.Fatalf("%s: Purge returned %v", h.key, err)
			}
			if f, err := e.Head(bucket, hash, h.key); err != nil || f.Record.Kind() != store.KindNone {
				t.Fatalf("%s: after the purge, got %+v, %v", h.key, f, err)
			}
			continue
		}
		if err := write(store.Write{Key: h.key, Record: restored, ReplaceCorrupt: true}); err != nil {
			t.Fatalf("%s: ReplaceCorrupt returned %v", h.key, err)
		}
		f, v, err := e.Get(bucket, hash, h.key, nil, 1)
		if err != nil || f.Record.Ballot != 9<<16 || string(v) != "from another replica" {
			t.Fatalf("%s: after ReplaceCorrupt, got %+v %q, %v", h.key, f, v, err)
		}
		if err := write(store.Write{Key: h.key, Record: restored, ReplaceCorrupt: true}); !errors.Is(err, store.ErrConflict) {
			t.Fatalf("%s: ReplaceCorrupt of an intact record returned %v", h.key, err)
		}
	}
	if e.MinBallot(bucket) != 0 {
		t.Errorf("got minimum ballot %v, want 0", e.MinBallot(bucket))
	}
	// The due time of a corrupt record is unknown, so its index entry remains for the sweeper.
	if err := e.RemoveStaleDue(bucket, listDue(t, e, bucket)); err != nil {
		t.Fatal(err)
	}
	checkCounts(t, e)
	mustClose(t, e)
	e = mustOpen(t, testConfig(mem))
	checkCounts(t, e)
	mustClose(t, e)
}

func TestCorruptCacheEntryIsReadFromDisk(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	key := []byte("k")
	d := newWaiter()
	e.Write(&store.Write{Bucket: 1, Hash: 9, Key: key, Record: benchRecord(1<<16, []byte("value")), Callback: d})
	if err := d.wait(); err != nil {
		t.Fatal(err)
	}
	s := &e.mem.shards[shardOf(mixHash(1, 9))]
	s.mu.Lock()
	cached, _ := s.cache.findEntry(keyID{mixHash(1, 9), 0, 1}, key)
	cached.record()[15] ^= 4
	s.mu.Unlock()
	f, v, err := e.Get(1, 9, key, nil, 0)
	if err != nil || string(v) != "value" || f.Record.Ballot != 1<<16 {
		t.Errorf("Get returned %v %q %v", f.Record, v, err)
	}
	if n := e.Stats().Corrupt; n != 1 {
		t.Errorf("%d corrupt records were counted, want 1", n)
	}
}

// TestCorruptSSTable flips bits throughout a flushed SSTable.
func TestCorruptSSTable(t *testing.T) {
	testenv.SkipIfShort(t)
	mem := vfs.NewMem()
	e := mustOpen(t, testConfig(mem))
	const n = 2000
	d := make(waiter, n+1)
	e.Write(&store.Write{Bucket: 4, Hash: 1, Key: []byte("other"), Record: benchRecord(1<<16, incompressibleBytes(9)), Callback: d})
	for i := range n {
		key := fmt.Appendf(nil, "key-%d", i)
		h := testHash(string(key))
		e.Write(&store.Write{Bucket: 3, Hash: h, Key: key, Record: benchRecord(1<<16, incompressibleBytes(100)), Callback: d})
	}
	for range n + 1 {
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	names, err := mem.List("store")
	if err != nil {
		t.Fatal(err)
	}
	var tables []string
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") {
			tables = append(tables, "store/"+name)
		}
	}
	counted := int64(0)
	for round := 0; round < 20; round += int(faultStride(5)) {
		corruptFS := vfs.NewMem()
		if ok, err := vfs.Clone(mem, corruptFS, "store", "store", vfs.CloneSync); err != nil || !ok {
			t.Fatal(ok, err)
		}
		for _, table := range tables {
			data, err := corruptFS.UnsafeGetFileDataBuffer(table)
			if err != nil {
				t.Fatal(err)
			}
			if len(data) < 4<<10 {
				continue // Holds only metadata
			}
			// The data blocks are the first two thirds of the file.
			data[(len(data)*2/3)*(round+1)/21] ^= 1 << (round % 8)
		}
		e, err := Open(testConfig(corruptFS))
		if err != nil {
			t.Fatal(err)
		}
		corrupt := 0
		for i := range n {
			key := fmt.Appendf(nil, "key-%d", i)
			f, v, err := e.Get(3, testHash(string(key)), key, nil, 0)
			switch {
			case errors.Is(err, store.ErrCorrupt):
				corrupt++
			case err != nil:
				t.Fatal(err)
			case f.Record.Ballot != 1<<16 || !bytes.Equal(v, incompressibleBytes(100)):
				t.Fatalf("round %d: %s has %v %q", round, key, f.Record.Ballot, v)
			}
		}
		if corrupt == 0 || corrupt == n {
			t.Errorf("round %d: %d of %d records are corrupt", round, corrupt, n)
		}
		restoreOneRecord(t, e, n)
		counted += e.Stats().Corrupt
		scanned, failed := 0, 0
		for _, err := range e.Scan(3) {
			if err != nil {
				failed++
			} else {
				scanned++
			}
		}
		if failed == 0 || scanned == n {
			t.Errorf("round %d: a scan of a corrupt SSTable succeeded with %d records", round, scanned)
		}
		dropAndRefillBucket(t, e)
		mustClose(t, e)
	}
	if counted == 0 {
		t.Error("no corrupt record was counted")
	}
}

// dropAndRefillBucket repairs the corrupt bucket as a node does, and checks the result.
func dropAndRefillBucket(t *testing.T, e *Engine) {
	t.Helper()
	if err := e.DropBucket(3); err != nil {
		t.Fatalf("dropping a corrupt bucket: %v", err)
	}
	if st := e.Stats(); st.Items != 1 || st.Bytes != int64(len("other")+9) {
		t.Errorf("after the drop %+v", st)
	}
	d := newWaiter()
	if skipped := e.WriteNew(3, []store.Entry{{Hash: 8, Key: []byte("k"), Record: benchRecord(1<<16, nil)}}, nil, &store.Write{Callback: d}); len(skipped) > 0 || d.wait() != nil {
		t.Errorf("WriteNew skipped %v", skipped)
	}
	checkCounts(t, e)
	if err := e.db.Compact(t.Context(), []byte{0}, []byte{255}, false); err != nil {
		t.Errorf("compaction after the drop: %v", err)
	}
	checkCounts(t, e)
}

// restoreOneRecord replaces a record in an unreadable block, and checks that uncached writes and
// reads see the replacement.
func restoreOneRecord(t *testing.T, e *Engine, n int) {
	t.Helper()
	for i := range n {
		key := fmt.Appendf(nil, "key-%d", i)
		hash := testHash(string(key))
		if _, err := e.Head(3, hash, key); !errors.Is(err, store.ErrCorrupt) {
			continue
		}
		d := newWaiter()
		e.Write(&store.Write{Bucket: 3, Hash: hash, Key: key, Record: benchRecord(2<<16, incompressibleBytes(10)), ReplaceCorrupt: true, Callback: d})
		if err := d.wait(); err != nil {
			t.Fatalf("restoring %s: %v", key, err)
		}
		s := &e.mem.shards[shardOf(mixHash(3, hash))]
		s.mu.Lock()
		s.cache.removeRecord(keyID{mixHash(3, hash), e.buckets.dropCounts[3].Load(), 3}, key)
		s.mu.Unlock()
		e.Write(&store.Write{Bucket: 3, Hash: hash, Key: key, Record: benchRecord(3<<16, nil), Callback: d})
		if err := d.wait(); !errors.Is(err, store.ErrConflict) {
			t.Fatalf("overwriting the restored %s: %v", key, err)
		}
		if f, v, err := e.Get(3, hash, key, nil, 0); err != nil || f.Record.Ballot != 2<<16 || len(v) != 10 {
			t.Fatalf("reading the restored %s: %+v, %v", key, f, err)
		}
		return
	}
	t.Error("found no corrupt record to restore")
}

// Whichever block is corrupt, a drop leaves the records of other buckets readable or corrupt, never
// absent.
func TestDropOfCorruptBucketKeepsOtherBuckets(t *testing.T) {
	testenv.SkipIfShort(t)
	mem := vfs.NewMem()
	e := mustOpen(t, testConfig(mem))
	const n = 200 // Records in each of three buckets
	d := make(waiter, 3*n)
	for i := range 3 * n {
		key := fmt.Appendf(nil, "key-%d", i)
		e.Write(&store.Write{Bucket: kv.Bucket(i % 3), Hash: testHash(string(key)), Key: key, Record: benchRecord(1<<16, incompressibleBytes(100)), Callback: d})
	}
	for range 3 * n {
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.db.Flush(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	dropped := 0
	for at := 1 << 10; ; at += 2 << 10 {
		corruptFS := vfs.NewMem()
		if ok, err := vfs.Clone(mem, corruptFS, "store", "store", vfs.CloneSync); err != nil || !ok {
			t.Fatal(ok, err)
		}
		if !flipTableBitAt(t, corruptFS, at) {
			break
		}
		e, err := Open(testConfig(corruptFS))
		if err != nil {
			continue // The flip hit the index block
		}
		if _, err := e.db.countBucket(1); errors.Is(err, store.ErrCorrupt) {
			dropped++
			if err := e.DropBucket(1); err != nil {
				t.Errorf("byte %d: drop: %v", at, err)
			}
		}
		for i := range 3 * n {
			key := fmt.Appendf(nil, "key-%d", i)
			f, err := e.Head(kv.Bucket(i%3), testHash(string(key)), key)
			if i%3 != 1 && err == nil && f.Record.Ballot == 0 {
				t.Fatalf("byte %d: %s of bucket %d is missing", at, key, i%3)
			}
		}
		mustClose(t, e)
	}
	if dropped < 3 {
		t.Errorf("got %d drops of a corrupt bucket, want at least 3", dropped)
	}
}

// flipTableBitAt flips a bit at an offset of the concatenated SSTables. It reports whether the offset exists.
func flipTableBitAt(t *testing.T, mem *vfs.MemFS, at int) bool {
	t.Helper()
	names, err := mem.List("store")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.Sorted(slices.Values(names)) {
		if !strings.HasSuffix(name, ".sst") {
			continue
		}
		data, err := mem.UnsafeGetFileDataBuffer("store/" + name)
		if err != nil {
			t.Fatal(err)
		}
		if at < len(data) {
			data[at] ^= 4
			return true
		}
		at -= len(data)
	}
	return false
}
