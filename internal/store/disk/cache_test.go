package disk

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/store"
)

// splitRecord returns a record with a header of random length and with the key's constant body. stored is that record
// or only its header, as after a touch.
func splitRecord(rng *rand.Rand, key []byte, step int) (whole, stored []byte) {
	r := benchRecord(unkai.Ballot(step+1), bytes.Repeat(key, 10))
	r.Item.Expiry, r.Item.Flags = rng.Int64N(2), rng.Uint32N(2)
	header := store.AppendExtended(nil, key, &r, store.Extension{ValueLen: uint32(len(r.Item.Value))})
	whole = slices.Concat(header, r.Item.Value)
	return whole, [][]byte{whole, header}[rng.IntN(2)]
}

// The cache may evict a record, but never returns a wrong one.
func TestCacheModel(t *testing.T) {
	for seed := range 8 {
		rng := rand.New(rand.NewPCG(uint64(seed), 0))
		c, err := newCache(8<<10 + rng.IntN(32<<10))
		if err != nil {
			t.Fatal(err)
		}
		type want struct {
			value  []byte
			ballot unkai.Ballot
		}
		model := map[int]want{}
		dropCount := uint32(1)
		hits := 0
		maxLen := 300
		if seed%4 == 0 {
			maxLen = 4 // The index fills up before the ring
		}
		for step := range 40_000 {
			i := rng.IntN(300)
			key := fmt.Appendf(nil, "key-%d", i)
			// Few hashes, so that they collide.
			n := keyID{mixHash(0, uint64(i%97)), dropCount, 0}
			switch op := rng.IntN(20); {
			case op < 8:
				// Version 1 is not split.
				w := want{bytes.Repeat([]byte{1, byte(step)}, 150)[:rng.IntN(maxLen)], unkai.Ballot(step)}
				stored := w.value
				if seed%4 == 1 {
					w.value, stored = splitRecord(rng, key, step)
				}
				c.putRecord(n, key, stored, entryMeta{ballot: w.ballot, payloadLen: len(w.value),
					lastAccess: uint32(step)})
				model[i] = w
			case op < 9:
				if slot := c.findSlot(n, key); slot >= 0 {
					c.removeSlot(slot)
				}
				delete(model, i)
			case op < 10 && rng.IntN(200) == 0:
				dropCount++ // the bucket is dropped
				clear(model)
			default:
				slot := c.findSlot(n, key)
				if slot < 0 {
					continue
				}
				hits++
				e := c.entryAt(slot)
				e.setFlag(flagRecent, true)
				w, ok := model[i]
				if !ok {
					t.Fatalf("seed %d, step %d: found %s after its removal", seed, step, key)
				}
				header, _ := store.CutHeader(w.value)
				isRight := bytes.Equal(e.record(), w.value) || bytes.Equal(e.record(), header)
				if !isRight || e.ballot() != w.ballot || !bytes.Equal(e.key(), key) {
					t.Fatalf("seed %d, step %d: wrong entry for %s", seed, step, key)
				}
			}
			if c.used > len(c.ring) || c.live > len(c.index) {
				t.Fatalf("seed %d, step %d: %d bytes of %d, %d entries in %d slots", seed, step, c.used, len(c.ring), c.live, len(c.index))
			}
		}
		if hits == 0 {
			t.Error("no lookup hit the cache")
		}
		if err := c.close(); err != nil {
			t.Error(err)
		}
	}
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
		slot := c.findSlot(hot, []byte("hot"))
		if slot < 0 {
			t.Fatalf("the hot key was evicted after %d insertions", i)
		}
		c.entryAt(slot).setFlag(flagRecent, true)
	}
	if err := c.close(); err != nil {
		t.Error(err)
	}
}
