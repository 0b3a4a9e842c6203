package disk

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// blockStore holds the files of a store with one SSTable. The records of three buckets, their index entries and their
// due entries take several blocks each.
type blockStore struct {
	files   fileSet
	entries [3][]store.Entry
}

const recordsPerBucket = 150

func newBlockStore(t *testing.T) *blockStore {
	mem, b := fileSet{}.mount(t), new(blockStore)
	e := mustOpen(t, withoutDuePages(nodeConfig(mem, 0)))
	e.SetIndexer(byValue)
	random := incompressibleBytes(len(b.entries) * recordsPerBucket * 64)
	for bucket := range b.entries {
		for i := range recordsPerBucket {
			r := expiringRecord(int64(1000 + i))
			r.Item.Value = random[:24]
			b.entries[bucket] = append(b.entries[bucket], store.Entry{Hash: uint64(i), Key: random[24:64], Record: r})
			random = random[64:]
		}
		done := newWaiter()
		e.WriteNew(kv.Bucket(bucket), b.entries[bucket], nil, &store.Write{Callback: done})
		check(t, done.wait())
	}
	check(t, errors.Join(e.db.Flush(), e.Close()))
	b.files = readFileSet(t, mem)
	return b
}

// open corrupts the SSTables wherever find locates some bytes, and opens the store. The store must close all its files.
func (b *blockStore) open(t *testing.T, find func(data, needle []byte) int, needles ...[]byte) *smallStore {
	files := maps.Clone(b.files)
	tables := files.pathsWithSuffix(".sst") // One for each key space, in key order
	var all []byte
	for _, table := range tables {
		all = append(all, files[table]...)
	}
	for _, needle := range needles {
		all[find(all, needle)] ^= 1
	}
	for _, table := range tables {
		size := len(files[table])
		files[table], all = all[:size:size], all[size:]
	}
	handles := &handleCountingFS{FS: files.mount(t)}
	t.Cleanup(func() {
		if n := handles.open.Load(); n != 0 {
			t.Errorf("%d files are still open", n)
		}
	})
	return openSmallStore(t, func(cfg *Config) { *cfg = withoutDuePages(nodeConfig(handles, 0)) })
}

// countCorrupt checks that a record in each block of a bucket is intact or corrupt. It alternates between the methods
// of lookup. Pebble searches a corrupt block for the flipped bit, so each read of one is slow.
func (b *blockStore) countCorrupt(s *smallStore, bucket kv.Bucket) (corrupt int) {
	s.t.Helper()
	s.db.filtersFit.Store(true)
	for _, i := range []int{0, 1, 2, 30, 55, 74, 75, 76, 95, 120, 147, 148, 149} {
		x := b.entries[bucket][i]
		at := store.Location{Bucket: bucket, Hash: x.Hash, Key: x.Key}
		s.db.guard.WarmTables.Store(i%3 == 0)
		raw, err := s.db.loadStored(lookup{at, i%3 == 1}, nil, 0)
		if err != nil {
			corrupt++
		} else if !bytes.Equal(raw, store.AppendRecord(nil, x.Key, &x.Record)) {
			s.t.Fatalf("record %d of bucket %d is wrong or missing", i, bucket)
		}
	}
	return corrupt
}

// A corrupt block is removed with the data that it holds, so that compactions succeed again. A block that also holds
// other data stays, because its removal would turn that data from corrupt into absent.
func TestCorruptBlockIsRemovedWithItsData(t *testing.T) {
	b := newBlockStore(t)
	const first, middle, last = 0, recordsPerBucket / 2, recordsPerBucket - 1
	keyOf := func(bucket, i int) []byte { return b.entries[bucket][i].Key }
	for _, c := range []struct {
		name      string
		corrupt   [][]byte
		isRemoved bool
	}{
		{"inside the bucket", [][]byte{keyOf(1, middle)}, true},
		{"shared with the previous bucket", [][]byte{keyOf(1, middle), keyOf(0, last)}, false},
		{"shared with the next bucket", [][]byte{keyOf(1, middle), keyOf(2, first)}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := b.open(t, bytes.Index, c.corrupt...)
			if b.countCorrupt(s, 1) == 0 {
				t.Fatal("no record is corrupt")
			}
			skipped := s.WriteNew(1, b.entries[1], nil, &store.Write{Callback: newWaiter()})
			if len(skipped) != recordsPerBucket {
				t.Errorf("WriteNew has replaced %d records", recordsPerBucket-len(skipped))
			}
			mustDrop(t, s.Engine, 1)
			if corrupt := b.countCorrupt(s, 0) + b.countCorrupt(s, 2); (corrupt == 0) != c.isRemoved {
				t.Errorf("%d records of other buckets are corrupt", corrupt)
			}
			if c.isRemoved {
				s.compactAll()
				checkCounts(t, s.Engine)
			}
		})
	}
	t.Run("due index", func(t *testing.T) {
		s := b.open(t, bytes.LastIndex, keyOf(1, middle))
		if n := len(listDue(t, s.Engine, 1)); n < recordsPerBucket || s.HasDueIndex(1) {
			t.Errorf("got %d entries, and the index exists: %t", n, s.HasDueIndex(1))
		}
		s.compactAll()
	})
	t.Run("secondary index", func(t *testing.T) {
		byTerm := slices.SortedFunc(slices.Values(slices.Concat(b.entries[:]...)), func(x, y store.Entry) int {
			return cmp.Compare(string(x.Record.Item.Value), string(y.Record.Item.Value))
		})
		s := b.open(t, bytes.LastIndex, byTerm[len(byTerm)/2].Record.Item.Value[4:])
		if _, err := countCandidates(s.Engine); !errors.Is(err, store.ErrCorrupt) {
			t.Errorf("got %v, want ErrCorrupt", err)
		}
		check(t, s.DropIndex(1))
		s.compactAll()
		checkCounts(t, s.Engine)
	})
}

// A restored record hides the corrupt block below it from every method of lookup.
func TestRestoredRecordShadowsCorruptBlock(t *testing.T) {
	b := newBlockStore(t)
	x := b.entries[1][recordsPerBucket/2]
	s := b.open(t, bytes.Index, x.Key)
	check(t, s.RemoveStaleDue(1, []store.DueEntry{{Due: x.Record.Item.Expiry, Hash: x.Hash, Key: x.Key}}))
	if n := len(listDue(t, s.Engine, 1)); n != recordsPerBucket {
		t.Errorf("the due entry of an unreadable record was removed; %d remain", n)
	}
	w := newWrite(string(x.Key), store.Record{}, itemAt(2, 1))
	w.Hash, w.ReplaceCorrupt = x.Hash, true
	check(t, s.write(w))
	s.db.filtersFit.Store(true)
	for _, expectMiss := range []bool{false, true} {
		raw, err := s.db.loadStored(lookup{store.Location{Bucket: 1, Hash: x.Hash, Key: x.Key}, expectMiss}, nil, 0)
		if err != nil || !bytes.Equal(raw, store.AppendRecord(nil, x.Key, &w.Record)) {
			t.Errorf("a miss is expected: %t, and the lookup returns %d bytes, %v", expectMiss, len(raw), err)
		}
	}
}

// If its key is unreadable, an SSTable counts as ingested only if it starts by setting that key.
func TestIngestionIsRecognizedInCorruptTable(t *testing.T) {
	for _, c := range []struct {
		key             string
		isDeleted, want bool
	}{{"a", false, true}, {"b", false, false}, {"a", true, false}} {
		p := newBarePebble(t)
		p.options.EventListener.DataCorruption = func(pebble.DataCorruptionInfo) {}
		p.options.DisableTableStats = true
		p.open()
		if check(t, p.Set([]byte("a"), nil, nil)); c.isDeleted {
			check(t, p.Delete([]byte("a"), nil))
		}
		p.flushKeys([]string{"c"}, 10)
		p.close()
		name := fmt.Sprintf("%06d.sst", p.listFiles().Tables[0])
		data, err := p.dir.ReadFile(name)
		data[10] ^= 1
		check(t, errors.Join(err, p.dir.WriteFile(name, data)))
		p.open()
		if got, err := (&database{DB: p.DB}).wasIngested([]byte(c.key)); got != c.want || err != nil {
			t.Errorf("%+v: got %t, %v", c, got, err)
		}
	}
}
