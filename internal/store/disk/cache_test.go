package disk

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"unkai"
)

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
		for step := range 40_000 {
			i := rng.IntN(300)
			key := fmt.Appendf(nil, "key-%d", i)
			// Few hashes, so that they collide.
			n := keyID{mixHash(0, uint64(i%97)), dropCount, 0}
			switch op := rng.IntN(20); {
			case op < 8:
				w := want{bytes.Repeat([]byte{1, byte(step)}, 150)[:rng.IntN(300)], unkai.Ballot(step)} // Version 1 is not split
				c.putRecord(n, key, w.value, entryMeta{ballot: w.ballot, payloadLen: len(w.value), lastAccess: uint32(step)})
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
				if !bytes.Equal(e.record(), w.value) || e.ballot() != w.ballot || !bytes.Equal(e.key(), key) {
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
