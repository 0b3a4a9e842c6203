package disk

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/bits"
	"unsafe"

	"golang.org/x/sys/unix"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// cache holds recently used records in their on-disk format. It is a ring buffer with a hash index.
// Entries are added at the tail and evicted at the head. An entry that was read since it was added
// gets a second chance at the tail. The cache holds no pointers and never allocates. The shard's
// lock guards it.
//
// An entry's size is a multiple of 8 bytes. Integers are little-endian:
//
//	4  entry size; the top bit marks padding up to the end of the ring
//	4  record length
//	8  mixed hash
//	8  ballot
//	4  drop count of the bucket; see bucketTable
//	4  last-access time
//	4  length of the value and causal metadata
//	2  bucket
//	1  key length
//	1  flags
//	   key, free space, record
//
// The record ends the entry, so a longer header does not move its body. The entry of a split record may lack the body.
type cache struct {
	memory []byte   // Backs index and ring
	index  []uint64 // High half: hash tag; low half: offset/8+1; 0 if free
	ring   []byte
	head   int // Offset of the oldest entry
	tail   int // Offset of the next entry
	used   int // Bytes from head to tail
	live   int // Entries in the index
}

const (
	entryHeaderSize = 40      // The fields before the key
	entryPaddingBit = 1 << 31 // In the entry size
)

const (
	flagDead    = 1 << iota // Removed; the space is reclaimed at the head
	flagRecent              // Read since it was placed at the tail
	flagFetched             // Read since it was written
	// The upper two bits are the kind of the record.
)

// maxSecondChances is the number of entries that one insertion may move to the tail. After that, it
// evicts entries regardless of their flags.
// That bounds the copying under the shard's lock.
const maxSecondChances = 8

// maxEntrySlack is how many bytes of an entry a smaller record may leave unused. The tombstone of a lock or a
// counter then replaces its item in place.
const maxEntrySlack = 64

// newCache returns a cache that uses about n bytes.
func newCache(n int) (cache, error) {
	n = max(n, 8<<10)
	slots := 1 << (bits.Len(uint(n/64)) - 1) // At most n/8 bytes; rarely fills up if entries are 128 B or larger
	ring := (n - 8*slots) &^ 7
	m, err := mapArena(8*slots + ring)
	if err != nil {
		return cache{}, err
	}
	return cache{
		memory: m,
		index:  unsafe.Slice((*uint64)(unsafe.Pointer(&m[0])), slots),
		ring:   m[8*slots:],
	}, nil
}

func (c *cache) close() error {
	m := c.memory
	*c = cache{}
	if m == nil {
		return nil
	}
	return unmapArena(m)
}

// cacheEntry is a view of one entry of the ring.
type cacheEntry []byte

// size is also valid for padding, which can be shorter than the other fields.
func (ent cacheEntry) size() int { return int(binary.LittleEndian.Uint32(ent) &^ entryPaddingBit) }

// entryHeader holds the fields before an entry's key. Its fixed size saves a bounds check for each field.
type entryHeader [entryHeaderSize]byte

func (ent cacheEntry) header() *entryHeader { return (*entryHeader)(ent) }

func (h *entryHeader) u32(at int) uint32 { return binary.LittleEndian.Uint32(h[at:]) }
func (h *entryHeader) u64(at int) uint64 { return binary.LittleEndian.Uint64(h[at:]) }

func (ent cacheEntry) recordLen() int          { return int(ent.header().u32(4)) }
func (ent cacheEntry) hash() uint64            { return ent.header().u64(8) }
func (ent cacheEntry) ballot() kv.Ballot       { return kv.Ballot(ent.header().u64(16)) }
func (ent cacheEntry) promise() kv.Ballot      { return store.PeekPromise(ent.record()) }
func (ent cacheEntry) dropCount() uint32       { return ent.header().u32(24) }
func (ent cacheEntry) lastAccess() uint32      { return ent.header().u32(28) }
func (ent cacheEntry) setLastAccess(at uint32) { binary.LittleEndian.PutUint32(ent.header()[28:], at) }
func (ent cacheEntry) payloadLen() int         { return int(ent.header().u32(32)) }
func (ent cacheEntry) bucket() kv.Bucket {
	return kv.Bucket(binary.LittleEndian.Uint16(ent.header()[36:]))
}
func (ent cacheEntry) keyLen() int            { return int(ent.header()[38]) }
func (ent cacheEntry) hasFlag(flag byte) bool { return ent.header()[39]&flag != 0 }
func (ent cacheEntry) kind() store.Kind       { return store.Kind(ent.header()[39] >> 6) }
func (ent cacheEntry) key() []byte            { return ent[entryHeaderSize : entryHeaderSize+ent.keyLen()] }
func (ent cacheEntry) record() []byte {
	end := ent.size()
	return ent[end-ent.recordLen() : end]
}

func (ent cacheEntry) setFlag(flag byte, on bool) {
	if on {
		ent.header()[39] |= flag
	} else {
		ent.header()[39] &^= flag
	}
}

// keyID identifies a key in a shard's hash tables, together with the key's bytes.
type keyID struct {
	mixed     uint64 // See mixHash
	dropCount uint32 // Of the bucket; see bucketTable
	bucket    kv.Bucket
}

// entryMeta holds the fields of a cache entry that let a write check a record without decoding it, and
// the key's access metadata.
type entryMeta struct {
	ballot     kv.Ballot
	kind       store.Kind
	payloadLen int // store.Record.Len
	lastAccess uint32
	fetched    bool
}

// findEntry returns a key's entry and its index slot, or nil. It removes an entry from before a drop of its
// bucket.
func (c *cache) findEntry(id keyID, key []byte) (_ cacheEntry, slot int) {
	if len(c.index) == 0 {
		return nil, 0
	}
	tag := uint32(id.mixed)
	mask := uint32(len(c.index) - 1)
	for i := tag & mask; c.index[i] != 0; i = (i + 1) & mask {
		if uint32(c.index[i]>>32) != tag {
			continue
		}
		ent := c.entryAt(int(i))
		if ent.hash() == id.mixed && ent.bucket() == id.bucket && bytes.Equal(ent.key(), key) {
			if ent.dropCount() != id.dropCount { // The bucket was dropped since
				c.removeSlot(int(i))
				return nil, 0
			}
			return ent, int(i)
		}
	}
	return nil, 0
}

// entryAt returns the entry that an index slot refers to. The view extends to the end of the ring.
func (c *cache) entryAt(slot int) cacheEntry {
	return cacheEntry(c.ring[(c.index[slot]&(1<<32-1)-1)<<3:])
}

// putRecord caches a record and replaces the key's previous entry. Very large records are not
// cached. A header without a body keeps the cached body.
// A write that changes the value includes the new body. Readers verify a body against the checksum in its header.
func (c *cache) putRecord(id keyID, key, record []byte, meta entryMeta) {
	header, body := store.CutHeader(record)
	ent, slot := c.findEntry(id, key)
	if ent != nil && store.IsSplit(header) && len(body) == 0 && ent.replaceHeader(id, header, meta) {
		return
	}
	size := entrySize(key, header, body)
	if ent != nil {
		if size <= ent.size() && ent.size()-size <= maxEntrySlack {
			ent.writeRecord(id, key, record, meta, ent.size())
			return
		}
		c.removeSlot(slot)
	}
	if size > len(c.ring)/4 { // It would evict too many others
		return
	}
	for c.live >= len(c.index)/8*7 { // Linear probing needs free slots
		c.evictHead(false /* secondChance */)
	}
	off := c.allocEntry(size)
	cacheEntry(c.ring[off:]).writeRecord(id, key, record, meta, size)
	c.addToIndex(id.mixed, off)
}

// usualCausalMetaLen covers the causal metadata of a value that one node has written and touched.
const usualCausalMetaLen = 48

// minBodyWithPatchRoom is the size from which the space for a patch adds at most 3 % to an entry.
const minBodyWithPatchRoom = 32 * maxPatchLen

// entrySize leaves space for the longest header before a body, so that replaceHeader works in place.
func entrySize(key, header, body []byte) int {
	n := len(header)
	if len(body) > 0 {
		room := store.MaxHeaderLen
		if store.HasCausalMeta(header) {
			room += usualCausalMetaLen
		}
		if store.HasPatch(header) || len(body) >= minBodyWithPatchRoom {
			room += maxPatchLen
		}
		n = max(n, room) + len(body)
	}
	return (entryHeaderSize + len(key) + n + 7) &^ 7
}

// replaceHeader replaces the header before the entry's body, and reports whether it fitted.
func (ent cacheEntry) replaceHeader(id keyID, header []byte, meta entryMeta) bool {
	_, body := store.CutHeader(ent.record())
	if len(body) == 0 || entrySize(ent.key(), header, body) > ent.size() {
		return false
	}
	isRecent := ent.hasFlag(flagRecent)
	ent.writeFields(id, ent.key(), len(header)+len(body), meta, ent.size())
	copy(ent.record(), header)
	ent.setFlag(flagRecent, isRecent)
	return true
}

// findBody returns the cached body of a key, or nil.
func (c *cache) findBody(id keyID, key []byte) (body []byte) {
	if ent, _ := c.findEntry(id, key); ent != nil {
		_, body = store.CutHeader(ent.record())
	}
	return body
}

func (c *cache) removeRecord(id keyID, key []byte) {
	if ent, slot := c.findEntry(id, key); ent != nil {
		c.removeSlot(slot)
	}
}

func (ent cacheEntry) writeRecord(id keyID, key, record []byte, meta entryMeta, size int) {
	ent.writeFields(id, key, len(record), meta, size)
	copy(ent[size-len(record):], record)
}

// writeFields writes everything but the record.
func (ent cacheEntry) writeFields(id keyID, key []byte, recordLen int, meta entryMeta, size int) {
	h := ent.header()
	binary.LittleEndian.PutUint32(h[0:], uint32(size))
	binary.LittleEndian.PutUint32(h[4:], uint32(recordLen))
	binary.LittleEndian.PutUint64(h[8:], id.mixed)
	binary.LittleEndian.PutUint64(h[16:], uint64(meta.ballot))
	binary.LittleEndian.PutUint32(h[24:], id.dropCount)
	binary.LittleEndian.PutUint32(h[28:], meta.lastAccess)
	binary.LittleEndian.PutUint32(h[32:], uint32(meta.payloadLen))
	binary.LittleEndian.PutUint16(h[36:], uint16(id.bucket))
	h[38] = byte(len(key))
	h[39] = byte(meta.kind) << 6
	ent.setFlag(flagFetched, meta.fetched)
	copy(ent[entryHeaderSize:], key)
}

// removeSlot removes a slot's entry. Its space is reclaimed when the head reaches it.
func (c *cache) removeSlot(slot int) {
	c.entryAt(slot).setFlag(flagDead, true)
	c.removeFromIndex(slot)
}

// allocEntry evicts entries until size bytes are free at the tail, claims them and returns their
// offset.
func (c *cache) allocEntry(size int) int {
	moves := maxSecondChances
	for {
		if c.used == 0 {
			c.head, c.tail = 0, 0
		}
		free := c.head - c.tail
		if c.tail > c.head || c.used == 0 {
			free = len(c.ring) - c.tail
			if free < size { // Pad to the end and wrap around
				if free > 0 {
					binary.LittleEndian.PutUint32(c.ring[c.tail:], uint32(free)|entryPaddingBit)
					c.used += free
				}
				c.tail = 0
				continue
			}
		}
		if free >= size {
			return c.advanceTail(size)
		}
		if c.evictHead(moves > 0) {
			moves--
		}
	}
}

// advanceTail claims size free bytes at the tail and returns their offset.
func (c *cache) advanceTail(size int) int {
	off := c.tail
	c.used += size
	c.tail += size
	if c.tail == len(c.ring) {
		c.tail = 0
	}
	return off
}

// evictHead reclaims the entry at the head. With secondChance, it moves a recently read entry to
// the tail instead and returns true.
func (c *cache) evictHead(secondChance bool) bool {
	off := c.head
	ent := cacheEntry(c.ring[off:])
	size := ent.size()
	isPadding := binary.LittleEndian.Uint32(ent)&entryPaddingBit != 0
	c.used -= size
	c.head += size
	if c.head == len(c.ring) {
		c.head = 0
	}
	if isPadding || ent.hasFlag(flagDead) {
		return false
	}
	slot := c.slotOf(ent.hash(), off)
	hash := ent.hash()
	c.removeFromIndex(slot)
	// Move the entry only if it fits without wrapping, which would need extra space.
	if !secondChance || !ent.hasFlag(flagRecent) || len(c.ring)-c.tail < size {
		return false
	}
	ent.setFlag(flagRecent, false)
	to := c.advanceTail(size)
	copy(c.ring[to:to+size], c.ring[off:off+size]) // they may overlap
	c.addToIndex(hash, to)
	return true
}

func (c *cache) addToIndex(mixed uint64, off int) {
	tag := uint32(mixed)
	mask := uint32(len(c.index) - 1)
	i := tag & mask
	for c.index[i] != 0 {
		i = (i + 1) & mask
	}
	c.index[i] = uint64(tag)<<32 | uint64(off>>3+1)
	c.live++
}

// slotOf returns the index slot of the live entry at an offset.
func (c *cache) slotOf(mixed uint64, off int) int {
	want := uint64(uint32(mixed))<<32 | uint64(off>>3+1)
	mask := uint32(len(c.index) - 1)
	i := uint32(mixed) & mask
	for c.index[i] != want {
		i = (i + 1) & mask
	}
	return int(i)
}

// removeFromIndex frees a slot and shifts later slots back, so that linear probing still finds
// them.
func (c *cache) removeFromIndex(slot int) {
	mask := uint32(len(c.index) - 1)
	hole := uint32(slot)
	for i := (hole + 1) & mask; c.index[i] != 0; i = (i + 1) & mask {
		home := uint32(c.index[i]>>32) & mask
		if (i-home)&mask >= (i-hole)&mask {
			c.index[hole] = c.index[i]
			hole = i
		}
	}
	c.index[hole] = 0
	c.live--
}

// mapArena allocates n zeroed bytes outside the Go heap. The garbage collector neither scans nor
// counts them, and the OS commits pages only on first use.
func mapArena(n int) ([]byte, error) {
	b, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return nil, fmt.Errorf("allocating %d bytes of memory: %w", n, err)
	}
	return b, nil
}

func unmapArena(b []byte) error { return unix.Munmap(b) }
