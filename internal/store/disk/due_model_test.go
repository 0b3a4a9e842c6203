package disk

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/storetest"
)

// dueModel holds the records of bucket 1, and the times of their entries in the due index.
type dueModel struct {
	*smallStore
	records map[string]store.Record
	entries map[string]int64
	counter uint64
	pending []waiter
}

// dueTimes are close together, so that entries share their times with each other and with the bounds of scans.
var dueTimes = []int64{store.NeverDue, store.DueNow, store.MinExpiry, 3, 4, 5, 6, store.MaxDue}

// dueHash gives several keys the same hash.
func dueHash(key string) uint64 { return uint64(key[0] % 3) }

// writeKey starts to write a record that is due at a time. A write that extends a TTL leaves its entry in place.
func (m *dueModel) writeKey(key string, due int64, isBulk bool) {
	m.counter++
	r := itemAt(m.counter, 1)
	if r.Item.Expiry = due; due == store.DueNow {
		r = tombstoneAt(m.counter)
	}
	old, exists := m.records[key]
	w := newWrite(key, old, r)
	w.Hash = dueHash(key)
	m.pending = append(m.pending, w.Callback.(waiter))
	if isBulk && !exists {
		m.WriteNew(1, []store.Entry{{Hash: w.Hash, Key: w.Key, Record: r}}, nil, w)
	} else {
		m.Write(w)
	}
	m.records[key] = r
	if extendsTTL := m.entries[key] >= store.MinExpiry && due > m.entries[key]; !extendsTTL {
		m.entries[key] = due
	}
}

func (m *dueModel) awaitWrites() {
	for _, done := range m.pending {
		check(m.t, done.wait())
	}
	m.pending = nil
}

// checkScan compares the first entries of a scan with the model.
func (m *dueModel) checkScan(from, to int64, limit int) error {
	var got, want []string
	for _, due := range dueTimes[1:] {
		for hash := range uint64(3) {
			for _, key := range slices.Sorted(maps.Keys(m.entries)) {
				if m.entries[key] == due && dueHash(key) == hash && from <= due && due <= to && len(want) < limit {
					want = append(want, fmt.Sprint(key, due))
				}
			}
		}
	}
	for entry, err := range m.ScanDue(1, from, to) {
		check(m.t, err)
		if got = append(got, fmt.Sprint(string(entry.Key), entry.Due)); len(got) == limit {
			break
		}
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("the scan from %d to %d yields %v, want %v", from, to, got, want)
	}
	return nil
}

// setDueMemory sets whether the store has memory for recent entries. Without any, each new entry gets its own key.
func setDueMemory(t *testing.T, e *Engine, hasMemory bool) {
	check(t, e.commits.runExclusive(func() error {
		e.commits.due.recent.freeBytes = -1 << 30
		if hasMemory {
			e.commits.due.recent.freeBytes = 1 << 30
		}
		return nil
	}))
}

// Scans agree with a model, whether an entry is in a page, has its own key, or was reloaded by Open.
func TestDueIndexMatchesModel(t *testing.T) {
	m := &dueModel{records: map[string]store.Record{}, entries: map[string]int64{}}
	m.smallStore = openSmallStore(t, func(cfg *Config) {
		cfg.Now = func() int64 { return 5 - recentHorizon.Milliseconds() } // The times up to 5 are recent
		cfg.Sync = SyncOff
	})
	rng := rand.New(rand.NewPCG(1, 2))
	randomKey := func() string { return string(rune('a' + rng.IntN(8))) }
	randomTime := func() int64 { return dueTimes[rng.IntN(len(dueTimes))] }
	for step := range seedCount(20_000, 600) {
		setDueMemory(t, m.Engine, rng.IntN(2) == 0)
		switch n, key := rng.IntN(100), randomKey(); {
		case n < 60:
			withCommitsPaused(m.Engine, func() {
				for range 1 + rng.IntN(3) {
					m.writeKey(randomKey(), randomTime(), rng.IntN(2) == 0)
				}
			})
			m.awaitWrites()
		case n < 85 && m.records[key].Ballot != 0:
			check(t, storetest.Purge(m, 1, dueHash(key), []byte(key), m.records[key].Ballot))
			delete(m.records, key)
			delete(m.entries, key)
		case n < 85:
		case n < 96:
			check(t, m.RemoveStaleDue(1, listDue(t, m.Engine, 1)))
			for key, r := range m.records {
				m.entries[key] = store.DueTime(&r)
			}
		case n < 98:
			mustDrop(t, m.Engine, 1)
			clear(m.records)
			clear(m.entries)
		default:
			m.reopen()
		}
		for range 3 {
			if err := m.checkScan(randomTime(), randomTime(), 1+rng.IntN(8)); err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
		}
	}
	if !m.HasDueIndex(1) {
		t.Error("the index was reset")
	}
}

// A page keeps the entries that were removed. Open must not load one that has its own key by now.
func TestReloadedPageDoesNotDuplicateEntry(t *testing.T) {
	s := openSmallStore(t)
	withCommitsPaused(s.Engine, func() {
		s.startWrite(newWrite("stays", store.Record{}, tombstoneAt(1)))
		s.startWrite(newWrite("moves", store.Record{}, tombstoneAt(1)))
	})
	setDueMemory(t, s.Engine, false)
	s.put("moves", itemAt(2, 1))
	s.put("moves", tombstoneAt(3))
	if pages, entries := countDueKeys(t, s.Engine); pages+entries != 2 {
		t.Errorf("got %d pages and %d single entries", pages, entries)
	}
	s.reopen()
	s.put("moves", itemAt(4, 1))
	checkDueIndex(t, s.Engine)
}

// The bound must not pass an entry that is added while a scan looks for the first one.
func TestDueHeadKeepsEntriesAddedDuringSeek(t *testing.T) {
	var h dueHead
	if _, mustEnd := h.beginSeek(0); !mustEnd {
		t.Fatal("the first scan does not look for the first entry")
	}
	h.lowerTo(5)
	if _, mustEnd := h.beginSeek(0); mustEnd {
		h.endSeek(9)
	}
	if h.endSeek(9); h.readBound() != 5 {
		t.Errorf("the bound is %d, want 5", h.readBound())
	}
}

// corruptDueIndex adds a key that is too short. It sorts after the entries of bucket 1 that are due at 3 and have a
// hash below 1<<56.
func corruptDueIndex(s *smallStore) {
	check(s.t, setRawKey(s.Engine, appendDueKey(nil, 1, 3, 1<<56, nil)[:dueKeyPrefixLen-1], nil))
	s.commits.due.heads[1].lowerTo(0)
}

// A scan that meets a corrupt entry continues with the records. It repeats at most the entry before the corrupt one.
func TestScanDueContinuesAfterCorruptEntry(t *testing.T) {
	var now atomic.Int64
	now.Store(-recentHorizon.Milliseconds()) // Each entry gets a Pebble key
	s := openSmallStore(t, func(cfg *Config) { cfg.Now = now.Load })
	want := []store.DueEntry{
		{Due: 2, Hash: 9}, {Due: 3, Hash: 4}, {Due: 3, Hash: 5}, {Due: 3, Hash: 1 << 60}, {Due: 4, Hash: 1},
	}
	for _, entry := range want {
		w := newWrite("", store.Record{}, expiringRecord(entry.Due))
		w.Hash = entry.Hash
		check(t, s.write(w))
	}
	// The first reset is immediate, and later ones are an hour apart.
	hour := minDueResetInterval.Milliseconds()
	for _, c := range []struct {
		now     int64
		isReset bool
	}{{1, true}, {hour, false}, {hour + 1, true}} {
		now.Store(c.now)
		corruptDueIndex(s)
		got := listDue(t, s.Engine, 1)
		isEqual := func(a, b store.DueEntry) bool { return compareDue(&a, &b) == 0 }
		if !slices.EqualFunc(slices.CompactFunc(got, isEqual), want, isEqual) || s.HasDueIndex(1) == c.isReset {
			t.Errorf("%+v: got %v, and the index exists: %t", c, got, s.HasDueIndex(1))
		}
		if c.isReset {
			listDue(t, s.Engine, 1) // A scan of the empty index must not hide the entries of the backfill
			backfillBuckets(t, s.Engine, 0, s.cfg.Buckets)
			checkDueIndex(t, s.Engine)
			continue
		}
		for entry, err := range s.ScanDue(1, store.DueNow, store.MaxDue) {
			if check(t, err); entry.Hash == 1<<60 {
				break // The scan must not yield again
			}
		}
	}
}

// Open rebuilds the index if its state or one of its pages is invalid.
func TestInvalidDueStateRebuildsIndex(t *testing.T) {
	s := openSmallStore(t)
	s.put("k", tombstoneAt(1))
	pageEntry := func(b kv.Bucket) []byte {
		r := recentDue{freeBytes: 1, buckets: make([]recentBucket, b+1)}
		r.tryAddEntry(b, store.DueEntry{Due: 1})
		return r.encoded
	}
	state, _, err := readKey(s.db, slices.Clone(dueStateKey), 0)
	check(t, err)
	for name, pair := range map[string][2][]byte{
		"a short state":     {dueStateKey, layout.AppendChecksum(dueStateKey, slices.Clone(state[:dueStateSize-1]))},
		"an unknown bucket": {duePageKey(99), pageEntry(kv.Bucket(s.cfg.Buckets))},
		"a truncated page":  {duePageKey(99), pageEntry(1)[:10]},
	} {
		check(t, setRawKey(s.Engine, pair[0], pair[1]))
		if s.reopen(); s.HasDueIndex(0) {
			t.Fatalf("%s was accepted", name)
		}
		backfillBuckets(t, s.Engine, 0, s.cfg.Buckets)
		checkDueIndex(t, s.Engine)
	}
}

// A bucket has its index only after a backfill has read all its records, and has not been overtaken by a reset.
func TestOnlyCompleteBackfillCounts(t *testing.T) {
	s := openSmallStore(t, func(cfg *Config) { cfg.MemTableBytes = 4 << 20 })
	reset := func() error { return s.resetCorruptDueIndex(errors.New("corrupt")) }
	check(t, s.commits.runExclusive(func() error { return s.commitWithDueState(s.db.newBatch(), dueState{}) }))
	errScan := errors.New("the scan has failed")
	for _, c := range []struct {
		name     string
		bucket   kv.Bucket
		records  int
		atEnd    func() error
		entries  int
		hasIndex bool
	}{
		{"a later bucket", 1, 1, func() error { return nil }, 1, false},
		{"a reset", 0, 1, reset, 1, false},
		{"a failed scan", 0, dueBackfillBatch + 1, func() error { return errScan }, dueBackfillBatch, false},
		{"a corrupt record", 0, 1, func() error { return store.ErrCorrupt }, dueBackfillBatch, true},
	} {
		var want error
		s.dueIndex.scanStored = func(kv.Bucket, []store.HashRange, bool) storedScan {
			return func(yield func(*storedEntry, error) bool) {
				for hash := range uint64(c.records) {
					yield(&storedEntry{Hash: hash, Record: tombstoneAt(1)}, nil)
				}
				if err := c.atEnd(); err != nil && !yield(new(storedEntry), err) {
					want = err
				}
			}
		}
		err := s.BackfillDue(c.bucket)
		entries := len(listDue(t, s.Engine, c.bucket))
		if !errors.Is(err, want) || s.HasDueIndex(0) != c.hasIndex || entries != c.entries {
			t.Errorf("%s: got %d entries and %v, and the index exists: %t", c.name, entries, err, s.HasDueIndex(0))
		}
	}
}

// The entry of a corrupt record may be valid. The write that restores the record adds an entry at the record's time.
func TestCorruptRecordKeepsItsDueEntry(t *testing.T) {
	s := openSmallStore(t)
	s.put("k", expiringRecord(5))
	s.corruptRecord("k")
	check(t, s.RemoveStaleDue(1, listDue(t, s.Engine, 1)))
	check(t, s.rewriteItems([]store.Write{*newWrite("k", store.Record{}, store.Record{})}))
	if entries := listDue(t, s.Engine, 1); len(entries) != 1 {
		t.Errorf("got the entries %v", entries)
	}
}
