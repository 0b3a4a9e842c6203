package disk

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// splitRecord returns a record with a header of random length and with the key's constant body. stored is that record
// or only its header, as after a touch.
func splitRecord(rng *rand.Rand, key []byte, step int) (whole, stored []byte) {
	r := benchRecord(kv.Ballot(step+1), bytes.Repeat(key, 10))
	r.Item.Expiry, r.Item.Flags = rng.Int64N(2), rng.Uint32N(2)
	r.CausalMeta = make([]byte, pick(rng, 0, 0, 10, 200))
	header := store.AppendExtended(nil, key, &r, store.Extension{ValueLen: uint32(len(r.Item.Value))})
	whole = slices.Concat(header, r.Item.Value)
	return whole, pick(rng, whole, header)
}

// The cache may evict a record, but never returns a wrong one. It has a small record right after it was put.
func TestCacheModel(t *testing.T) {
	for seed := range 8 {
		rng := rand.New(rand.NewPCG(uint64(seed), 0))
		c, err := newCache(8<<10 + rng.IntN(8<<10))
		check(t, err)
		type want struct {
			value []byte
			meta  entryMeta
		}
		model := map[int]want{}
		dropCount := uint32(1)
		maxLen := 300
		if seed%4 == 0 {
			maxLen = 4 // The index fills up before the ring
		}
		for step := range seedCount(40_000, 4000) {
			i := rng.IntN(pick(rng, 30, 300))
			key := fmt.Appendf(nil, "key-%d", i/2)
			// Few hashes, so that they collide. Both buckets have each key.
			n := keyID{mixHash(0, uint64(i/2%97)), dropCount, kv.Bucket(i % 2)}
			op := rng.IntN(20)
			switch {
			case op < 8:
				// Version 1 is not split.
				w := want{value: bytes.Repeat([]byte{1, byte(step)}, 150)[:rng.IntN(maxLen)]}
				stored := w.value
				if seed%2 == 1 {
					w.value, stored = splitRecord(rng, key, step)
				}
				kind := store.Kind(rng.IntN(4))
				w.meta = entryMeta{kv.Ballot(step), kind, len(w.value), uint32(step), rng.IntN(2) == 0}
				c.putRecord(n, key, stored, w.meta)
				model[i] = w
			case op < 9:
				c.removeRecord(n, key)
				delete(model, i)
			case op < 10 && rng.IntN(50) == 0:
				dropCount++
				clear(model)
				continue
			}
			e, slot := c.findEntry(n, key)
			w, exists := model[i]
			if e == nil && op >= 8 {
				continue
			}
			if e == nil || !exists {
				t.Fatalf("seed %d, step %d: %s exists: %t, and is in slot %d", seed, step, key, exists, slot)
			}
			e.setFlag(flagRecent, op >= 8)
			header, _ := store.CutHeader(w.value)
			isRight := bytes.Equal(e.record(), w.value) || bytes.Equal(e.record(), header)
			meta := entryMeta{e.ballot(), e.kind(), e.payloadLen(), e.lastAccess(), e.hasFlag(flagFetched)}
			if !isRight || meta != w.meta || !bytes.Equal(e.key(), key) {
				t.Fatalf("seed %d, step %d: wrong entry for %s", seed, step, key)
			}
			if c.used > len(c.ring) || c.live >= len(c.index) {
				t.Fatalf("seed %d, step %d: %d bytes of %d, %d entries in %d slots", seed, step, c.used, len(c.ring), c.live, len(c.index))
			}
		}
		check(t, c.close())
	}
}

// Every operation also works on the entry in the first slot of the index.
func TestCacheUsesFirstSlot(t *testing.T) {
	c, err := newCache(0)
	check(t, err)
	id, key := keyID{}, []byte("k")
	whole := appendStored(nil, key, new(itemAt(1, minSplitBytes)), store.Extension{})
	header, body := store.CutHeader(whole)
	for _, record := range [][]byte{[]byte("old"), whole, header} {
		c.putRecord(id, key, record, entryMeta{})
	}
	if got := c.findBody(id, key); !bytes.Equal(got, body) || c.live != 1 {
		t.Errorf("the cache has %d entries, and a body of %d bytes", c.live, len(got))
	}
	c.removeRecord(id, key)
	if ent, _ := c.findEntry(id, key); ent != nil {
		t.Error("the record was not removed")
	}
	check(t, c.close())
}

// A record that keeps being read stays cached while others are evicted.
func TestCacheSecondChance(t *testing.T) {
	c, err := newCache(64 << 10)
	if err != nil {
		t.Fatal(err)
	}
	hot := keyID{mixHash(0, 1<<40), 0, 0}
	c.putRecord(hot, []byte("hot"), make([]byte, 100), entryMeta{})
	for i := range 10_000 {
		c.putRecord(keyID{mixHash(0, uint64(i)), 0, 0}, fmt.Append(nil, i), make([]byte, 100), entryMeta{})
		ent, _ := c.findEntry(hot, []byte("hot"))
		if ent == nil {
			t.Fatalf("the hot key was evicted after %d insertions", i)
		}
		ent.setFlag(flagRecent, true)
	}
	if err := c.close(); err != nil {
		t.Error(err)
	}
}
