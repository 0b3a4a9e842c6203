package disk

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// modelKey is a key of engineModel. The hashes are chosen so that all keys collide in the memory tier, or in Pebble,
// or in neither. A longer name sorts between the header and the body of a shorter one.
type modelKey struct {
	bucket kv.Bucket
	hash   uint64
	name   string
}

func (k modelKey) compare(o modelKey) int {
	return cmp.Or(cmp.Compare(k.bucket, o.bucket), cmp.Compare(k.hash, o.hash), cmp.Compare(k.name, o.name))
}

const modelBuckets = 2

// engineModel applies random operations to a store and to maps. It can block the disk, so that operations meet
// records in every place: queued, in flight, in a run, cached, in the memtable and in SSTables.
type engineModel struct {
	*smallStore
	rng  *rand.Rand
	disk *blockSyncFS

	records    map[modelKey]store.Record
	minBallots [modelBuckets]kv.Ballot
	watermarks [modelBuckets]kv.Watermark
	counter    uint64
	stale      []store.Candidate // Index entries that no record needed at the last check
	purged     []modelKey        // Keys whose purge may be pending; WriteNew may skip them
	pending    writeCounter
	writes     []*store.Write
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

func (m *engineModel) randomKey(b kv.Bucket) modelKey {
	return modelKey{b, pick[uint64](m.rng, 1<<63, 1<<63+1) ^ uint64(b)<<48, pick(m.rng, "k", "kk", "kkk")}
}

func (m *engineModel) randomMeta() []byte { return make([]byte, pick(m.rng, 1, 40, 200)) }

func (m *engineModel) randomRecord() store.Record {
	m.counter++
	r := pick(m.rng, promiseAt(m.counter), tombstoneAt(m.counter), itemAt(m.counter, 0), itemAt(m.counter, 0))
	if r.Kind() == store.KindItem {
		r.Item.Value = bytes.Repeat([]byte{pick[byte](m.rng, 'a', 'b')}, pick(m.rng, 30, 30, minSplitBytes, 600, 5000))
		r.Item.Expiry = m.rng.Int64N(3) * 100
	}
	if r.Ballot != 0 && m.rng.IntN(3) == 0 {
		r.CausalMeta = m.randomMeta()
		r.CausalMeta[0] = pick[byte](m.rng, 0, 0, 0xff) // The latter announces siblings
	}
	return r
}

// newWrite returns a write that must succeed.
func (m *engineModel) newWrite(k modelKey, r store.Record) *store.Write {
	w := newWrite(k.name, m.records[k], r)
	w.Bucket, w.Hash, w.Callback = k.bucket, k.hash, &m.pending
	m.writes = append(m.writes, w)
	return w
}

// changeKey starts a write, a touch, a rewrite or a purge.
func (m *engineModel) changeKey(k modelKey) {
	old, exists := m.records[k]
	switch n := m.rng.IntN(10); {
	case n < 3 && old.Kind() == store.KindItem && !causal.NeedsSweep(old.CausalMeta):
		m.counter++
		r := old
		r.Ballot, r.Promise = kv.MakeBallot(m.counter, 1), kv.MakeBallot(m.counter, 1)
		r.Item.Expiry = m.rng.Int64N(3) * 100
		if len(r.CausalMeta) > 0 {
			r.CausalMeta = m.randomMeta()
		}
		w := m.newWrite(k, r)
		w.KeepValue, w.Record.Item.Value = true, nil
		m.records[k] = r
		m.pending.Add(1)
		m.Write(w)
	case n < 4 && old.Kind() == store.KindItem:
		m.Engine.startWrite(m.newWrite(k, store.Record{}), opRewrite, &m.pending)
	case n < 7 && exists:
		op := opPurgeEventual
		if len(old.CausalMeta) == 0 {
			op, m.minBallots[k.bucket] = opPurge, max(m.minBallots[k.bucket], old.Promise)
		}
		m.Engine.startWrite(m.newWrite(k, store.Record{}), op, &m.pending)
		delete(m.records, k)
		m.purged = append(m.purged, k)
	default:
		w := m.newWrite(k, m.randomRecord())
		m.records[k] = w.Record
		m.pending.Add(1)
		m.Write(w)
	}
}

// writeNew passes several keys to WriteNew. They may repeat or be out of order.
func (m *engineModel) writeNew(b kv.Bucket) {
	keys := []modelKey{m.randomKey(b), m.randomKey(b), m.randomKey(b)}
	if m.rng.IntN(2) == 0 {
		slices.SortFunc(keys, modelKey.compare)
	}
	var entries []store.Entry
	for _, k := range keys {
		entries = append(entries, store.Entry{Hash: k.hash, Key: []byte(k.name), Record: m.randomRecord()})
	}
	m.pending.Add(1)
	skipped := m.WriteNew(b, entries, nil, m.newWrite(keys[0], store.Record{}))
	for i, k := range keys {
		_, exists := m.records[k]
		isSkipped := slices.Contains(skipped, i)
		if isSkipped != exists && (exists || !slices.Contains(m.purged, k)) {
			m.t.Errorf("WriteNew of %v skipped %v", keys, skipped)
		}
		if !isSkipped {
			m.records[k] = entries[i].Record
		}
	}
}

func (m *engineModel) checkKey(k modelKey) {
	want := m.records[k]
	if m.rng.IntN(2) == 0 {
		got, err := m.Head(k.bucket, k.hash, []byte(k.name))
		if err != nil || got.Record.Promise != want.Promise || got.ValueLen+got.CausalMetaLen != want.Len() {
			m.t.Errorf("the head of %v is %+v: %v", k, got, err)
		}
		return
	}
	got, buf, err := m.Get(k.bucket, k.hash, []byte(k.name), []byte("dst"), store.AccessTime(m.rng.IntN(2)))
	wantBuf := slices.Concat([]byte("dst"), want.Item.Value, want.CausalMeta)
	if err != nil || !isSameRecord(got.Record, want) || !bytes.Equal(buf, wantBuf) {
		m.t.Errorf("%v has %d bytes at %v, want %d: %v", k, len(buf), got.Record.Promise, len(wantBuf), err)
	}
}

// awaitWrites unblocks the disk and waits for all writes.
func (m *engineModel) awaitWrites() {
	if gate := m.disk.gate.Swap(nil); gate != nil {
		close(*gate)
	}
	m.pending.Wait()
	mustBarrier(m.t, m.Engine)
	for _, w := range m.writes {
		check(m.t, w.Err)
	}
	m.writes, m.purged = nil, nil
	if n, corrupt := m.mem.pendingBytes.Load(), m.Stats().Corrupt; n != 0 || corrupt != 0 {
		m.t.Errorf("%d bytes are still pending, and %d records were corrupt", n, corrupt)
	}
}

// checkAll compares scans, counts, metadata and index entries with the model.
func (m *engineModel) checkAll() {
	_, err := m.RemoveTerms(m.stale) // Writes since the last check may need some of them again
	check(m.t, err)
	unneeded := storedEntries(m.t, m.Engine)
	stored := maps.Clone(unneeded)
	var scanned []modelKey
	for b := range kv.Bucket(modelBuckets) {
		for entry, err := range m.Scan(b) {
			k := modelKey{b, entry.Hash, string(entry.Key)}
			if scanned = append(scanned, k); err != nil || !isSameRecord(entry.Record, m.records[k]) {
				m.t.Errorf("the scan yields a wrong record for %v: %v", k, err)
			}
			for _, term := range byValue.Extract(nil, entry) {
				if _, ok := stored[term.Entry(k.hash)]; !ok {
					m.t.Errorf("%v has no index entry", k)
				}
				delete(unneeded, term.Entry(k.hash))
			}
		}
		if m.MinBallot(b) != m.minBallots[b] || m.Watermark(b) != m.watermarks[b] {
			m.t.Errorf("bucket %d has minimum ballot %v and watermark %v", b, m.MinBallot(b), m.Watermark(b))
		}
	}
	if want := slices.SortedFunc(maps.Keys(m.records), modelKey.compare); !slices.Equal(scanned, want) {
		m.t.Errorf("the scans yield %v, want %v", scanned, want)
	}
	m.stale = slices.Collect(maps.Values(unneeded))
	checkCounts(m.t, m.Engine)
}

// losePower reopens the store with its synced data.
func (m *engineModel) losePower() {
	m.files = m.files.CrashClone(vfs.CrashCloneCfg{})
	mustClose(m.t, m.Engine)
	m.disk = &blockSyncFS{FS: twoStepReuseFS{m.files}}
	cfg := m.cfg
	cfg.FS = m.disk
	m.Engine, m.stale = mustOpen(m.t, cfg), nil
	m.SetIndexer(byValue)
}

// runSettledStep runs an operation that needs the disk.
func (m *engineModel) runSettledStep(b kv.Bucket) {
	m.awaitWrites()
	switch n := m.rng.IntN(20); {
	case n < 1:
		m.losePower()
		m.checkAll()
	case n < 3:
		mustDrop(m.t, m.Engine, b)
		maps.DeleteFunc(m.records, func(k modelKey, _ store.Record) bool { return k.bucket == b })
		m.minBallots[b], m.watermarks[b] = 0, kv.Watermark{}
	case n < 4:
		m.watermarks[b] = kv.Watermark{Counter: m.counter + 1, Seat: 1}
		check(m.t, m.SetWatermark(b, m.watermarks[b]))
	case n < 6:
		check(m.t, m.db.Flush())
		fallthrough
	case n < 12: // Empties the cache, and selects the method of the next lookups
		for k := range m.records {
			id := keyID{mixHash(k.bucket, k.hash), m.buckets.dropCounts[k.bucket].Load(), k.bucket}
			m.mem.shards[shardOf(id.mixed)].cache.removeRecord(id, []byte(k.name))
		}
		m.db.guard.WarmTables.Store(m.rng.IntN(2) == 0)
		m.db.filtersFit.Store(m.rng.IntN(2) == 0)
	case n < 16:
		m.checkAll()
	}
}

func TestEngineMatchesModelInEveryTier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &engineModel{rng: rand.New(rand.NewPCG(1, 2)), records: map[modelKey]store.Record{}}
		m.smallStore = openSmallStore(t, func(cfg *Config) {
			m.disk = &blockSyncFS{FS: cfg.FS}
			cfg.FS, cfg.Buckets = m.disk, modelBuckets
		})
		defer m.awaitWrites()
		m.SetIndexer(byValue)
		for step := range seedCount(100_000, 2000) {
			switch n, b := m.rng.IntN(100), kv.Bucket(m.rng.IntN(modelBuckets)); {
			case n < 35:
				m.changeKey(m.randomKey(b))
			case n < 42:
				m.writeNew(b)
			case n < 82:
				m.checkKey(m.randomKey(b))
			case n < 90:
				m.disk.gate.CompareAndSwap(nil, new(make(chan struct{})))
			default:
				m.runSettledStep(b)
			}
			if synctest.Wait(); t.Failed() {
				t.Fatalf("at step %d", step)
			}
		}
	})
}

// A read returns the access metadata from before it, and records its own access if it has one.
func TestAccessMetadataInEveryTier(t *testing.T) {
	s := openSmallStore(t)
	expect := func(key string, access store.AccessTime, fetched bool, lastAccess uint32) {
		t.Helper()
		got, _, err := s.Get(1, testHash(key), []byte(key), nil, access)
		if err != nil || got.Fetched != fetched || got.LastAccess != lastAccess {
			t.Errorf("%s: got fetched %t and last access %d: %v", key, got.Fetched, got.LastAccess, err)
		}
	}
	start := func(key string) waiter {
		w := newWrite(key, store.Record{}, itemAt(1, minSplitBytes))
		w.LastAccess = 5
		return s.startWrite(w)
	}
	readTwice := func(key string, lastAccess uint32) {
		t.Helper()
		expect(key, store.NoAccess, false, lastAccess)
		expect(key, 7, false, lastAccess)
		expect(key, store.NoAccess, true, 7)
	}
	var done waiter
	withCommitsPaused(s.Engine, func() {
		done = start("pending")
		readTwice("pending", 5)
	})
	check(t, errors.Join(done.wait(), start("cached").wait(), start("evicted").wait(), start("loaded").wait()))
	expect("pending", store.NoAccess, true, 7)
	readTwice("cached", 5)
	s.evict("evicted")
	readTwice("evicted", 0)
	s.evict("loaded")
	expect("loaded", 7, false, 0)
	expect("loaded", store.NoAccess, true, 7)
	if stats := s.Stats(); stats.CacheMisses != 6 { // Four writes of new keys, and two reads
		t.Errorf("got %d cache misses", stats.CacheMisses)
	}
}
