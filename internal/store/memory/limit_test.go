package memory

import (
	"errors"
	"fmt"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

// fillUp writes values of size bytes under new keys until the store is full.
func fillUp(t *testing.T, e *Engine, prefix string, size int) (keys [][]byte) {
	t.Helper()
	for i := 0; ; i++ {
		key := fmt.Append(nil, prefix, i)
		w := newWrite(0, key, 0, 1<<16, make([]byte, size))
		if e.Write(w); w.Err != nil {
			if !errors.Is(w.Err, store.ErrFull) {
				t.Fatal(w.Err)
			}
			return keys
		}
		keys = append(keys, key)
	}
}

func purgeAll(t *testing.T, e *Engine, keys [][]byte, at kv.Ballot) {
	t.Helper()
	for _, key := range keys {
		if err := storetest.Purge(e, 0, hashOf(key), key, at); err != nil {
			t.Fatal(err)
		}
	}
}

func TestFreedMemoryIsReusedAcrossSizes(t *testing.T) {
	testenv.SkipIfShort(t)
	const limit = 8 << 20
	e := openEngine(t, Config{Buckets: 1, LimitBytes: limit})
	defer func() { _ = e.Close() }()
	for _, size := range []int{0, 100, 1000, 10_000, 20_000, 300_000, 100, 0} {
		keys := fillUp(t, e, "k", size)
		if st := e.Stats(); st.UsedBytes > limit {
			t.Errorf("values of %d bytes: %d bytes are used", size, st.UsedBytes)
		}
		if sum := len(keys) * size; size > 0 && sum < limit*55/100 {
			t.Errorf("values of %d bytes: only %d bytes fit", size, sum)
		}
		purgeAll(t, e, keys, 1<<16)
		if st := e.Stats(); st.UsedBytes != 0 || st.Full {
			t.Errorf("values of %d bytes: all purged, %d bytes are used", size, st.UsedBytes)
		}
	}
}

func TestOverwritesAndDeletesWorkWhenFull(t *testing.T) {
	for _, size := range []int{60, 1000, 30_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			const limit = 8 << 20
			e := openEngine(t, Config{Buckets: 1, LimitBytes: limit})
			defer func() { _ = e.Close() }()
			keys := fillUp(t, e, "k", size)
			if size < maxSlot/2 {
				for i, key := range keys {
					w := newWrite(0, key, 1<<16, 2<<16, make([]byte, size-i%60))
					if e.Write(w); w.Err != nil {
						t.Fatalf("overwrite with %d bytes: %v", len(w.Record.Item.Value), w.Err)
					}
				}
			}
			// A delete of an unknown key uses the reserve.
			w := newWrite(0, []byte("never heard of"), 0, 1<<16, nil)
			w.Record.Tombstone, w.Record.Item = true, kv.Item{}
			if e.Write(w); w.Err != nil {
				t.Errorf("delete of an unknown key: %v", w.Err)
			}
			if st := e.Stats(); st.UsedBytes > limit {
				t.Errorf("%d bytes are used", st.UsedBytes)
			}
			// Deletes work even while a snapshot pins all old records.
			sn, err := e.Snapshot(0)
			if err != nil {
				t.Fatal(err)
			}
			for _, key := range keys {
				r, err := getRecord(e, 0, key)
				if err != nil {
					t.Fatal(err)
				}
				w := newWrite(0, key, r.Ballot, 3<<16, nil)
				w.Record.Tombstone, w.Record.Item = true, kv.Item{}
				w.Record.Promise += 1 << 16 // makes the tombstone as large as possible
				if e.Write(w); w.Err != nil {
					t.Fatalf("delete: %v", w.Err)
				}
			}
			n := 0
			for en, err := range sn.All() {
				if err != nil {
					t.Fatal(err)
				}
				if !en.Record.Tombstone {
					n++
				}
			}
			if n != len(keys) {
				t.Errorf("%d in the snapshot, want %d", n, len(keys))
			}
			if err := sn.Close(); err != nil {
				t.Fatal(err)
			}
			purgeAll(t, e, keys, 3<<16)
			if st := e.Stats(); st.UsedBytes > 10*pageSize || st.Full {
				t.Errorf("after all was purged: %+v", st)
			}
		})
	}
}

// A long value is copied when it changes, and can be longer than the reserve.
func TestLongValuesShrinkWhenFull(t *testing.T) {
	const limit, size = 16 << 20, 500_000
	e := openEngine(t, Config{Buckets: 1, LimitBytes: limit})
	defer func() { _ = e.Close() }()
	keys := fillUp(t, e, "k", size)
	fillUp(t, e, "short", 1000)
	rewrite := func(key []byte, from kv.Ballot, size int) error {
		w := newWrite(0, key, from, from+1<<16, make([]byte, size))
		w.UseReserve = true
		e.Write(w)
		return w.Err
	}
	for i, key := range keys {
		if err := rewrite(key, 1<<16, size-i); err != nil {
			t.Fatalf("shrink by %d bytes: %v", i, err)
		}
	}
	if used := e.Stats().UsedBytes; used > limit {
		t.Errorf("%d bytes are used", used)
	}
	if err := rewrite(keys[0], 2<<16, size+1); !errors.Is(err, store.ErrFull) {
		t.Errorf("grow: got %v", err)
	}
}

// A snapshot pins the old records, so every touch takes more memory until the store rejects it.
func TestTouchesLeaveMemoryForDeletes(t *testing.T) {
	const limit, size = 8 << 20, 1000
	e := openEngine(t, Config{Buckets: 1, LimitBytes: limit})
	defer func() { _ = e.Close() }()
	keys := fillUp(t, e, "k", size)
	sn, err := e.Snapshot(0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sn.Close() }()
	var rejected []byte
	for _, key := range keys {
		touch := newWrite(0, key, 1<<16, 2<<16, make([]byte, size))
		touch.UseReserve = true
		e.Write(touch)
		if errors.Is(touch.Err, store.ErrFull) {
			rejected = key
		} else if touch.Err != nil {
			t.Fatal(touch.Err)
		}
	}
	if rejected == nil {
		t.Fatal("the store has accepted every touch")
	}

	promise := newWrite(0, rejected, 1<<16, 1<<16, make([]byte, size))
	promise.Record.Promise = 2 << 16
	promise.UseReserve = true
	e.Write(promise)
	if promise.Err != nil {
		t.Errorf("promise: %v", promise.Err)
	}
	if used := e.Stats().UsedBytes; used > limit+limit/16 {
		t.Errorf("%d bytes are used", used)
	}
}

// A tombstone fits in the slot of its record. If it took a smaller slot above the limit instead,
// scattered deletes would free no page and leave none for the touch of a long value.
func TestScatteredDeletesLeaveTheReserve(t *testing.T) {
	testenv.SkipIfShort(t)
	const limit, longSize = 32 << 20, 200_000
	e := openEngine(t, Config{Buckets: 1, LimitBytes: limit})
	defer func() { _ = e.Close() }()
	long := newWrite(0, []byte("long"), 0, 1<<16, make([]byte, longSize))
	e.Write(long)
	if long.Err != nil {
		t.Fatal(long.Err)
	}
	keys := fillUp(t, e, "k", 100)
	for i := 0; i < len(keys); i += 2 {
		deletion := newWrite(0, keys[i], 1<<16, 2<<16, nil)
		deletion.Record.Tombstone, deletion.Record.Item = true, kv.Item{}
		e.Write(deletion)
		if deletion.Err != nil {
			t.Fatal(deletion.Err)
		}
	}
	if used := e.Stats().UsedBytes; used > limit {
		t.Errorf("%d bytes are used after the deletes, want at most %d", used, limit)
	}

	touch := newWrite(0, long.Key, 1<<16, 2<<16, make([]byte, longSize))
	touch.UseReserve = true
	e.Write(touch)
	if touch.Err != nil {
		t.Errorf("touch: %v", touch.Err)
	}
}
