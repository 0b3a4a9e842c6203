package disk

import "bytes"

// negativeCache holds the keys of a shard that were recently not found in Pebble. A new key is
// usually looked up several times before it is written, and a client's miss is usually followed by a set.
//
// A key is added only if no write to it was applied since the lookup started, and any write removes
// it. The shard's lock guards the cache.
//
// Those lookups follow each other closely, so 32 entries per shard suffice. Each key has one possible
// entry, and displaces the previous key there.
type negativeCache [32]negativeEntry

type negativeEntry struct {
	id    keyID
	key   []byte // Its memory is reused for the next key
	valid bool
}

func (c *negativeCache) slotFor(mixed uint64) *negativeEntry {
	return &c[int(versionSlot(mixed))%len(c)]
}

func (c *negativeCache) hasKey(id keyID, key []byte) bool {
	entry := c.slotFor(id.mixed)
	return entry.valid && entry.id == id && bytes.Equal(entry.key, key)
}

func (c *negativeCache) addKey(id keyID, key []byte) {
	if entry := c.slotFor(id.mixed); len(key) <= maxKeyLength {
		*entry = negativeEntry{id, append(entry.key[:0], key...), true}
	}
}

func (c *negativeCache) invalidateKey(mixed uint64) {
	if entry := c.slotFor(mixed); entry.id.mixed == mixed {
		entry.valid = false
	}
}
