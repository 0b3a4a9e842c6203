package memory

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// putNew writes a record for a new key.
func putNew(t testing.TB, e *Engine, b kv.Bucket, key []byte, value []byte) {
	t.Helper()
	w := newWrite(b, key, 0, 1<<16, value)
	if e.Write(w); w.Err != nil {
		t.Fatalf("write of %q: %v", key, w.Err)
	}
}

func newWrite(b kv.Bucket, key []byte, expect, ballot kv.Ballot, value []byte) *store.Write {
	return &store.Write{
		Bucket: b, Hash: hashOf(key), Key: key, ExpectedBallot: expect, ExpectedPromise: expect, Callback: noopCallback{},
		Record: store.Record{
			Ballot: ballot, Promise: ballot, Epoch: 1,
			Item: kv.Item{Value: value, CAS: uint64(ballot)},
		},
	}
}

func mixBits(h uint64) uint64 {
	h ^= h >> 32
	h *= 0x9fb21c651e98df25
	h ^= h >> 29
	h *= 0xd6e8feb86659fd93
	return h ^ h>>32
}

// hashOf substitutes for the ring's hash function.
func hashOf(key []byte) uint64 {
	h := uint64(len(key))
	for _, c := range key {
		h = mixBits(h ^ uint64(c)<<7)
	}
	return h
}

func getRecord(e *Engine, b kv.Bucket, key []byte) (store.Record, error) {
	f, _, err := e.Get(b, hashOf(key), key, nil, store.NoAccess)
	return f.Record, err
}

// Whichever bit of a record, fragment or table is flipped, a read returns either ErrCorrupt or the
// correct value. The key is never absent or wrong.
func TestFlippedBitsAreDetected(t *testing.T) {
	for _, size := range []int{0, 5, 100, 20_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			e := openEngine(t, Config{Buckets: 1, LimitBytes: MinLimit})
			defer func() { _ = e.Close() }()
			key := []byte("the key")
			value := make([]byte, size)
			for i := range value {
				value[i] = byte(i * 7)
			}
			putNew(t, e, 0, []byte("another key"), value)
			putNew(t, e, 0, key, value)
			p, s, tag := e.locateKey(0, hashOf(key))
			ref, f := s.findRecord(p, tag, 0, key)
			if f != keyPresent {
				t.Fatal("not found")
			}
			check := func(region string, mem []byte, step int, mustDetect func(i int) bool) {
				t.Helper()
				for i := 0; i < len(mem)*8; i += step {
					saved := *ref.t
					mem[i/8] ^= 1 << (i % 8)
					before := e.Stats().Corrupt
					r, err := getRecord(e, 0, key)
					after := e.Stats().Corrupt
					// Head may miss corruption only in a fragment.
					f, headErr := e.Head(0, hashOf(key), key)
					if (headErr == nil) != (err == nil) && (headErr != nil || region != "a fragment") ||
						headErr == nil && (f.Record.Ballot != 1<<16 || f.ValueLen != size) {
						t.Errorf("bit %d of %s: get gives %v, head %+v, %v", i, region, err, f, headErr)
					}
					scanned := 0
					for en, err := range e.Scan(0) {
						if err == nil && string(en.Key) == string(key) && string(en.Record.Item.Value) != string(value) {
							t.Errorf("bit %d of %s: the scan has another value", i, region)
						}
						if err != nil && !errors.Is(err, store.ErrCorrupt) {
							t.Errorf("bit %d of %s: the scan fails with %v", i, region, err)
						}
						scanned++
					}
					if scanned < 2 {
						t.Errorf("bit %d of %s: only %d scanned", i, region, scanned)
					}
					mem[i/8] ^= 1 << (i % 8)
					*ref.t = saved // reset the corrupt flag
					switch {
					case errors.Is(err, store.ErrCorrupt):
						if after == before {
							t.Fatalf("bit %d of %s: the corruption was not counted", i, region)
						}
					case err != nil || r.Ballot != 1<<16 || string(r.Item.Value) != string(value):
						t.Fatalf("bit %d of %s: got ballot %v, %d bytes, error %v", i, region, r.Ballot, len(r.Item.Value), err)
					case mustDetect(i):
						t.Fatalf("bit %d of %s: not noticed", i, region)
					}
				}
			}
			check("the record", ref.header.slot, 1+size/200, func(i int) bool {
				return i/8 < offAccessed || i/8 >= offChecksummed
			})
			if ref.header.isFragmented() {
				mem := s.memoryAt(le32(ref.header.slot[layout{fields: ref.header.fields}.fragmentsOffset()+4:]))
				check("a fragment", mem[:maxSlot], 997, func(int) bool { return true })
			}
			// Only the table entries that the probe passes matter.
			check("the table", s.memoryAt(ref.t.loc)[:ref.t.size*8], 1, func(i int) bool { return i/64 == ref.index })
			if r, err := getRecord(e, 0, key); err != nil || len(r.Item.Value) != size {
				t.Errorf("after restoring all bits: %v, %d bytes", err, len(r.Item.Value))
			}
		})
	}
}

func le32(b []byte) uint32 {
	return uint32(b[0]) | uint32(b[1])<<8 | uint32(b[2])<<16 | uint32(b[3])<<24
}

// A key with a corrupt table entry must not become absent when its table grows and splits.
func TestCorruptEntrySurvivesTableSplits(t *testing.T) {
	e := openEngine(t, Config{Buckets: 1, LimitBytes: MinLimit})
	defer func() { _ = e.Close() }()
	key := []byte("the key")
	putNew(t, e, 0, key, nil)
	p, s, tag := e.locateKey(0, hashOf(key))
	ref, _ := s.findRecord(p, tag, 0, key)
	s.tableEntries(ref.t)[ref.index] ^= 1 << 60 // a bit of the tag
	for i := range 10_000 {
		k := fmt.Append(nil, i)
		w := newWrite(0, k, 0, 1<<16, nil)
		// Writes to the corrupt table are rejected, and others succeed.
		if e.Write(w); w.Err != nil && !errors.Is(w.Err, store.ErrCorrupt) {
			t.Fatal(w.Err)
		}
		if i%1000 == 0 {
			if r, err := getRecord(e, 0, key); !errors.Is(err, store.ErrCorrupt) {
				t.Fatalf("after %d writes: ballot %v, error %v", i, r.Ballot, err)
			}
		}
	}
	w := newWrite(0, key, 0, 1<<16, nil)
	if e.Write(w); !errors.Is(w.Err, store.ErrCorrupt) {
		t.Errorf("a write over it: %v", w.Err)
	}
	if err := storetest.Purge(e, 0, hashOf(key), key, 1<<16); !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("a purge of it: %v", err)
	}
	reported := false
	for _, err := range e.Scan(0) {
		reported = reported || errors.Is(err, store.ErrCorrupt)
	}
	if !reported {
		t.Error("the scan did not report the corruption")
	}
	if err := e.DropBucket(0); err != nil {
		t.Fatal(err)
	}
	if r, err := getRecord(e, 0, key); err != nil || r.Ballot != 0 {
		t.Errorf("after a drop: %v, %v", r.Ballot, err)
	}
	if st := e.Stats(); st.Items != 0 || st.Bytes != 0 {
		t.Errorf("after a drop: %+v", st)
	}
}

func TestRangeScanIgnoresCorruptNeighbors(t *testing.T) {
	e := openEngine(t, Config{Buckets: 1, LimitBytes: MinLimit})
	defer func() { _ = e.Close() }()
	var keys [][]byte
	for i := range 500 {
		keys = append(keys, fmt.Appendf(nil, "key%d", i))
		putNew(t, e, 0, keys[i], []byte("value"))
	}
	slices.SortFunc(keys, func(a, b []byte) int { return cmp.Compare(hashOf(a), hashOf(b)) })
	for i := 1; i < len(keys); i += 2 {
		p, s, tag := e.locateKey(0, hashOf(keys[i]))
		ref, _ := s.findRecord(p, tag, 0, keys[i])
		s.memoryAt(ref.loc)[0] ^= 1
	}
	for i := 0; i < len(keys); i += 2 {
		h, found := hashOf(keys[i]), 0
		for en, err := range e.ScanRanges(0, []store.HashRange{{First: h, Last: h}}) {
			if found++; err != nil || string(en.Key) != string(keys[i]) {
				t.Fatalf("%s: %s, %v", keys[i], en.Key, err)
			}
		}
		if found != 1 {
			t.Errorf("%s: %d found", keys[i], found)
		}
	}
}
