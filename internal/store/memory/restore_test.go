package memory

import (
	"errors"
	"testing"

	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// corruptionFixture is an engine with two keys. regions exposes the memory that stores the first.
type corruptionFixture struct {
	*Engine
	key, other []byte
	regions    map[string][]byte
}

func newCorruptionFixture(t *testing.T, r store.Record) *corruptionFixture {
	t.Helper()
	h := &corruptionFixture{Engine: openEngine(t, Config{Buckets: 1, LimitBytes: MinLimit}), key: []byte("the key"), other: []byte("another key")}
	putNew(t, h.Engine, 0, h.other, []byte("its value"))
	w := &store.Write{Hash: hashOf(h.key), Key: h.key, Record: r, Callback: noopCallback{}}
	if h.Write(w); w.Err != nil {
		t.Fatal(w.Err)
	}
	p, s, tag := h.locateKey(0, hashOf(h.key))
	ref, f := s.findRecord(p, tag, 0, h.key)
	if f != keyPresent {
		t.Fatal("not found")
	}
	h.regions = map[string][]byte{"record": ref.header.slot, "entry": s.memoryAt(ref.t.loc)[8*ref.index : 8*ref.index+8]}
	if ref.header.isFragmented() {
		h.regions["fragment"] = s.memoryAt(le32(ref.header.slot[layout{fields: ref.header.fields}.fragmentsOffset()+4:]))[:fragmentLen(ref.header.payloadLen)]
	}
	return h
}

// checkCounts compares the counts with a scan, and reports whether the scan found corruption.
func (h *corruptionFixture) checkCounts(t *testing.T) (corrupt bool) {
	t.Helper()
	var c store.Counts
	for en, err := range h.Scan(0) {
		switch {
		case errors.Is(err, store.ErrCorrupt):
			corrupt = true
		case err != nil:
			t.Fatal(err)
		default:
			c.Add(store.CountRecord(en.Record.Kind(), len(en.Key)+en.Record.Len()))
		}
	}
	st := h.Stats()
	if got := (store.Counts{Items: st.Items, Tombstones: st.Tombstones, Promises: st.Promises, Bytes: st.Bytes}); got != c {
		t.Fatalf("counts are %+v, a scan finds %+v", got, c)
	}
	if f, err := h.Head(0, hashOf(h.other), h.other); err != nil || f.ValueLen != len("its value") {
		t.Fatalf("the other key has %+v, %v", f, err)
	}
	return corrupt
}

func (h *corruptionFixture) replaceCorrupt(value []byte) error {
	w := newWrite(0, h.key, 0, 9<<16, value)
	w.ReplaceCorrupt = true
	h.Write(w)
	return w.Err
}

func TestCorruptRecordCanBeReplacedOrPurged(t *testing.T) {
	testenv.SkipIfShort(t)
	withMeta := func(value, metaLen int) store.Record {
		r := newWrite(0, nil, 0, 1<<16, make([]byte, value)).Record
		r.Promise, r.CausalMeta = 1<<63, make([]byte, metaLen)
		return r
	}
	records := map[string]store.Record{
		"causal metadata": withMeta(7, 9), "long causal metadata": withMeta(7, 20_000),
		"item":      newWrite(0, nil, 0, 1<<16, []byte("a value")).Record,
		"long item": newWrite(0, nil, 0, 1<<16, make([]byte, 20_000)).Record,
		"tombstone": {Ballot: 3 << 16, Promise: 5<<16 | 1, Tombstone: true},
		"promise":   {Promise: 7<<16 | 1},
	}
	for name, r := range records {
		for region, mem := range newCorruptionFixture(t, r).regions {
			t.Run(name+", "+region, func(t *testing.T) {
				step := (1 + len(mem)/200*31) * testenv.ByTier(7, 1)
				for bit := 0; bit < 8*len(mem); bit += step {
					checkReplaceAndPurge(t, r, region, bit)
					if t.Failed() {
						t.Fatalf("at bit %d", bit)
					}
				}
			})
		}
	}
}

func checkReplaceAndPurge(t *testing.T, r store.Record, region string, bit int) {
	for _, value := range [][]byte{nil, []byte("short"), make([]byte, 30_000)} {
		h := newCorruptionFixture(t, r)
		h.regions[region][bit/8] ^= 1 << (bit % 8)
		if _, err := getRecord(h.Engine, 0, h.key); err == nil { // the bit is in the unchecksummed access fields
			if err := h.replaceCorrupt(value); !errors.Is(err, store.ErrConflict) {
				t.Errorf("replacing an intact record: got %v, want ErrConflict", err)
			}
		} else if err := h.replaceCorrupt(value); err != nil {
			t.Errorf("replacing the corrupt record: %v", err)
		} else if got, err := getRecord(h.Engine, 0, h.key); err != nil || got.Ballot != 9<<16 || len(got.Item.Value) != len(value) {
			t.Errorf("after the replacement: got ballot %v, %v", got.Ballot, err)
		} else if err := h.replaceCorrupt(value); !errors.Is(err, store.ErrConflict) {
			t.Errorf("replacing again: got %v, want ErrConflict", err)
		}
		// A corrupt table entry cannot be attributed to a key, so it is still reported.
		if h.checkCounts(t) != (region == "entry") {
			t.Error("corruption remains or is not reported")
		}
		if err := h.Close(); err != nil {
			t.Error(err)
		}
	}
	h := newCorruptionFixture(t, r)
	defer func() { _ = h.Close() }()
	h.regions[region][bit/8] ^= 1 << (bit % 8)
	_, before := getRecord(h.Engine, 0, h.key)
	if err := storetest.Purge(h, 0, hashOf(h.key), h.key, 1); err == nil {
		t.Error("purged at another ballot")
	}
	err := storetest.Purge(h, 0, hashOf(h.key), h.key, 0)
	f, after := h.Head(0, hashOf(h.key), h.key)
	switch {
	case before == nil:
	case region == "entry":
		if !errors.Is(err, store.ErrCorrupt) || !errors.Is(after, store.ErrCorrupt) {
			t.Errorf("purge gives %v, and then there is %+v, %v", err, f, after)
		}
	case err != nil || after != nil || f.Record.Kind() != store.KindNone:
		t.Errorf("purge gives %v, and then there is %+v, %v", err, f, after)
	}
	if len(r.CausalMeta) > 0 && h.MinBallot(0) != 0 {
		t.Errorf("purge of an always-writable key raised the minimum ballot to %v", h.MinBallot(0))
	}
	h.checkCounts(t)
}

func TestBucketWithOnlyCorruptEntryIsNotEmpty(t *testing.T) {
	h := newCorruptionFixture(t, newWrite(0, nil, 0, 1<<16, nil).Record)
	defer func() { _ = h.Close() }()
	h.regions["entry"][7] ^= 1
	if err := storetest.Purge(h, 0, hashOf(h.key), h.key, 0); !errors.Is(err, store.ErrCorrupt) {
		t.Fatal(err)
	}
	if err := storetest.Purge(h, 0, hashOf(h.other), h.other, 1<<16); err != nil {
		t.Fatal(err)
	}
	if _, err := getRecord(h.Engine, 0, h.key); !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
	reported := false
	for _, err := range h.Scan(0) {
		reported = reported || errors.Is(err, store.ErrCorrupt)
	}
	if !reported {
		t.Error("the scan did not report the corruption")
	}
	if err := h.DropBucket(0); err != nil {
		t.Fatal(err)
	}
	if _, err := getRecord(h.Engine, 0, h.key); err != nil {
		t.Errorf("after a drop: %v", err)
	}
}
