package disk

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// A lookup skips the memtables only if they hold nothing that affects the record.
func TestMemTableFilter(t *testing.T) {
	cfg := testConfig(vfs.NewMem())
	cfg.MemTableBytes = 1 << 20
	s := &blobStore{cfg: cfg, testClient: newTestClient(t, mustOpen(t, cfg))}
	defer func() { mustClose(t, s.e) }()
	expect := func(when, key string, wantFound bool) {
		t.Helper()
		b, hash := locateKey(key)
		_, found, err := s.e.db.seekValue(layout.AppendRecordKey(nil, b, hash, []byte(key)), 0)
		if found != wantFound || err != nil {
			t.Errorf("%s: %s found: %t, error: %v", when, key, found, err)
		}
	}
	flush := func() {
		t.Helper()
		s.setKeys(numberedKeys(len(s.ballots), len(s.ballots)+1, 1))
		if err := s.e.db.Flush(); err != nil {
			t.Fatal(err)
		}
		if !s.e.db.memFilter.canSkipMemTables(testHash("new")) {
			t.Error("a lookup after a flush searches the memtables")
		}
	}
	s.setKeys([]string{"purged", "dropped"})
	flush()
	s.setKeys([]string{"written"})
	expect("after a write", "written", true)
	flush()
	expect("after a flush", "written", true)

	if err := s.deleteAndPurge("purged"); err != nil {
		t.Fatal(err)
	}
	expect("after a purge", "purged", false)

	b, _ := locateKey("dropped")
	mustDrop(t, s.e, b)
	expect("after a drop", "dropped", false)
	flush()

	b, hash := locateKey("bulk")
	done := newWaiter()
	if skipped := s.e.WriteNew(b, []store.Entry{{Hash: hash, Key: []byte("bulk"), Record: benchRecord(1<<16, nil)}}, nil, &store.Write{Callback: done}); len(skipped) > 0 || done.wait() != nil {
		t.Fatal("WriteNew failed")
	}
	expect("after a bulk write", "bulk", true)

	if err := s.setValues("large", 900<<10, 900<<10); err != nil { // Pebble queues such a batch as a memtable
		t.Fatal(err)
	}
	expect("after a large batch", "large0", true)
}

// A store that serves only reads never flushes, so the filter must work from the start.
func TestPebbleFlushesTheReplayedWAL(t *testing.T) {
	s := openSplitStore(t)
	s.set("old", 1000, 0)
	s.losePower()
	s.set("new", 1000, 0)
	s.awaitWrites()
	if f := &s.e.db.memFilter; !f.canSkipMemTables(testHash("old")) || f.canSkipMemTables(testHash("new")) {
		t.Error("the filter does not tell the replayed record from the new one")
	}
	_, found, err := s.e.db.seekValue(layout.AppendRecordKey(nil, 1, testHash("old"), []byte("old")), 0)
	if !found || err != nil {
		t.Errorf("the replayed record is not in an SSTable: %v", err)
	}
}

// Under continuous writes, the filter reports every unflushed record and few others.
func TestMemTableFilterUnderContinuousWrites(t *testing.T) {
	const memTableBytes = 1 << 20
	const perMemTable = memTableBytes / memTableBytesPerSlot
	var f memTableFilter
	f.init(memTableBytes)
	f.markEmpty()
	next := uint64(2) // Each record's hash is the sequence number of its batch
	for range 20 {
		for range perMemTable {
			f.addRecord(next, next)
			next++
		}
		searches := 0
		for hash := f.flushed.Load() + 1; hash < next; hash++ {
			if f.canSkipMemTables(hash) {
				t.Fatalf("the filter lacks record %d", hash)
			}
		}
		for absent := range uint64(perMemTable) {
			if !f.canSkipMemTables(next + absent) {
				searches++
			}
		}
		if searches > perMemTable/20 {
			t.Fatalf("%d of %d lookups of new keys search the memtables", searches, perMemTable)
		}
		f.flushed.Store(next - perMemTable/4) // Writes continue during a flush
	}
}
