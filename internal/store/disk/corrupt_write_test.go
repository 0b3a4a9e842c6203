package disk

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// Only ReplaceCorrupt and a purge with ballot 0 may remove a corrupt record, and only if the store admits them.
func TestOnlyRepairsRemoveCorruptRecord(t *testing.T) {
	s := openSmallStore(t)
	old := expiringRecord(5)
	restore := func(key string) error {
		w := newWrite(key, store.Record{}, expiringRecord(9))
		w.ReplaceCorrupt = true
		return s.write(w)
	}
	purgeAt := func(ballot kv.Ballot) func(string) error {
		return func(key string) error { return storetest.Purge(s, 1, testHash(key), []byte(key), ballot) }
	}
	purgeEventual := func(key string) error { return storetest.PurgeEventual(s, 1, testHash(key), []byte(key), 0, 1) }
	for key, c := range map[string]struct {
		run  func(key string) error
		want error
	}{
		"write":          {func(k string) error { return s.write(newWrite(k, old, itemAt(2, 1))) }, store.ErrCorrupt},
		"purge":          {purgeAt(old.Ballot), store.ErrCorrupt},
		"eventual purge": {purgeEventual, store.ErrCorrupt},
		"purge with 0":   {purgeAt(0), nil},
		"restore":        {restore, nil},
		"restore without space": {func(k string) error {
			s.SetFilesMissing(true)
			defer s.SetFilesMissing(false)
			return restore(k)
		}, store.ErrFull},
		"restore during Close": {func(k string) error {
			s.health.closing.Store(true)
			defer s.health.closing.Store(false)
			return restore(k)
		}, store.ErrClosed},
	} {
		s.put(key, old)
		s.corruptRecord(key)
		before := s.Stats().Corrupt
		err := c.run(key)
		if _, getErr := s.get(key); !errors.Is(err, c.want) || (getErr == nil) != (c.want == nil) {
			t.Errorf("%s: got %v, want %v; a read then returns %v", key, err, c.want, getErr)
		}
		if s.Stats().Corrupt == before {
			t.Errorf("%s: the corrupt record was not counted", key)
		}
	}
}

// The header of a record with a corrupt body is intact. The restored record still gets a due entry at its own time,
// and its key is reported as outdated.
func TestRestoreOfCorruptBody(t *testing.T) {
	s := openSmallStore(t)
	outdated := 0
	r := itemAt(1, minSplitBytes)
	r.Item.Expiry = 5
	s.put("k", r)
	s.SetIndexer(&store.Indexer{Extract: byValue.Extract, OnOutdated: func(uint64, []byte) { outdated++ }})
	w := newWrite("k", store.Record{}, r)
	w.ReplaceCorrupt, w.Record.Item.Expiry = true, 9
	if err := s.write(w); !errors.Is(err, store.ErrConflict) {
		t.Errorf("the restore of an intact record returned %v", err)
	}
	check(t, setRawKey(s.Engine, bodyKeyOf("k"), []byte("corrupt")))
	s.evict("k")
	_, err := s.head("k") // Caches the header
	check(t, errors.Join(err, s.write(w)))
	if due := listDue(t, s.Engine, 1); len(due) != 1 || due[0].Due != 9 || outdated != 1 {
		t.Errorf("got the due entries %v, and %d reports of an outdated key", due, outdated)
	}
}

// A touch does not keep a value that is corrupt in the cache. It takes the intact one from Pebble.
func TestTouchIgnoresCorruptCacheEntry(t *testing.T) {
	s := openSmallStore(t)
	old := itemAt(1, 20)
	s.put("k", old)
	s.withShard("k", func(shard *shard, id keyID) {
		cached, _ := shard.cache.findEntry(id, []byte("k"))
		cached.record()[20] ^= 1
	})
	w := newWrite("k", old, itemAt(2, 0))
	w.KeepValue = true
	check(t, s.write(w))
	w.Record.Item.Value = old.Item.Value
	if s.expectRecord("k", w.Record); s.Stats().Corrupt != 1 {
		t.Errorf("%d corrupt records were counted, want 1", s.Stats().Corrupt)
	}
}

// An empty value in Pebble is a corrupt record for every method of lookup.
func TestEmptyRecordIsCorrupt(t *testing.T) {
	s := openSmallStore(t)
	check(t, errors.Join(setRawKey(s.Engine, recordKeyOf("k"), nil), s.db.Flush()))
	for _, isWarm := range []bool{false, true, false, true} {
		s.db.guard.WarmTables.Store(isWarm)
		if _, err := s.get("k"); !errors.Is(err, store.ErrCorrupt) {
			t.Errorf("the SSTables are warm: %t, and the read returns %v", isWarm, err)
		}
	}
}

// The counts stay exact if a record is lost with its blob file, whether or not the record is split.
func TestCountsSurviveLostValues(t *testing.T) {
	for _, isSplit := range []bool{false, true} {
		s := openSmallStore(t)
		for i := range uint64(3) {
			s.put(fmt.Sprint(i), itemAt(1, 1000))
		}
		if !isSplit {
			joinRecords(t, s.Engine)
		}
		s.reopen() // Flushes the values into a blob file
		s.cfg.FS = errorfs.Wrap(s.cfg.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpOpen && strings.HasSuffix(op.Path, ".blob") {
				return syscall.EIO
			}
			return nil
		}))
		s.reopen()
		w := newWrite("0", store.Record{}, itemAt(2, 10))
		w.ReplaceCorrupt = true
		check(t, errors.Join(s.write(w), storetest.Purge(s, 1, testHash("1"), []byte("1"), 0)))
		if got := s.Stats(); got.Items != 2 || got.Bytes != 11+1001 {
			t.Errorf("split is %t: got %d items with %d bytes", isSplit, got.Items, got.Bytes)
		}
		mustDrop(t, s.Engine, 1)
		checkCounts(t, s.Engine)
	}
}
