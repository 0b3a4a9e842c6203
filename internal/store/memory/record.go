package memory

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file encodes and decodes a store.Record. The next ballot is the [kv.Ballot.Heir].

// Each record has one slot, its header. A long record also has fragments, which are further slots.
//
// A record's slot has the following layout. Integers are little-endian. The format has no version, because it never
// leaves the process.
//
//	offset size
//	 0      4  CRC-32C of the bucket number and all bytes from offset 9
//	 4      4  last access time (updated by reads, so not checksummed)
//	 8      1  fetched flag (likewise)
//	 9      1  key length
//	10      2  fields: flag bits, and which optional fields follow
//	12      4  payload length
//	16      8  hash
//	24      8  ballot
//	32      4  epoch
//	36      8  promise, unless it is the ballot or the next ballot
//	        8  CAS unique, unless it is the ballot
//	        4  flags, unless 0
//	        8  expiration time, unless 0
//	        8  due time, unless the fields above imply it
//	        4  causal metadata length, unless 0
//	        4  if fragmented: CRC-32C of the payload, then a 4-byte loc per fragment
//	        …  key
//	        …  payload, unless fragmented
const (
	offChecksum    = 0
	offAccessed    = 4
	offFetched     = 8
	offChecksummed = 9
	offKeyLen      = 9
	offFields      = 10
	offPayloadLen  = 12
	offHash        = 16
	offBallot      = 24
	offEpoch       = 32
	fixedLen       = 36
)

const (
	fieldTombstone = 1 << iota
	fieldStale
	fieldWon
	fieldPromise
	fieldCAS
	fieldFlags
	fieldExpiry
	fieldFragments
	fieldNextBallot // the promise is the next ballot of the same seat
	fieldDue
	fieldCausalMeta

	fieldsEnd
)

// optionalLen maps field bits to the total length of the optional fields, excluding the fragment
// list.
var optionalLen = func() (n [fieldsEnd]uint8) {
	for f := range n {
		fieldLengths := map[int]uint8{
			fieldPromise: 8, fieldCAS: 8, fieldFlags: 4, fieldExpiry: 8, fieldDue: 8, fieldCausalMeta: 4,
		}
		for field, length := range fieldLengths {
			if f&field != 0 {
				n[f] += length
			}
		}
	}
	return n
}()

// A payload that does not fit in one slot is split into fragments: whole pages first, then slots of
// maxSlot bytes, then the remainder.

func numFragments(n int) int {
	rest := n % pageSize
	return n/pageSize + (rest+maxSlot-1)/maxSlot
}

// fragmentLen returns the length of the next fragment when n bytes remain.
func fragmentLen(n int) int {
	if n >= pageSize {
		return pageSize
	}
	return min(n, maxSlot)
}

// layout describes how a record will be encoded.
type layout struct {
	fields uint16
	size   int   // of the slot
	due    int64 // store.DueTime
}

func layoutOf(key []byte, r *store.Record) layout {
	var f uint16
	if r.Tombstone {
		f |= fieldTombstone
	}
	if r.Item.Stale {
		f |= fieldStale
	}
	if r.Item.Won {
		f |= fieldWon
	}
	if r.Promise == r.Ballot.Heir() {
		f |= fieldNextBallot
	} else if r.Promise != r.Ballot {
		f |= fieldPromise
	}
	if defaultCAS := uint64(r.Ballot); !r.Tombstone && r.Item.CAS != defaultCAS {
		f |= fieldCAS
	}
	if r.Item.Flags != 0 {
		f |= fieldFlags
	}
	if r.Item.Expiry != 0 {
		f |= fieldExpiry
	}
	due := store.DueTime(r)
	if len(r.CausalMeta) > 0 {
		f |= fieldCausalMeta
		if !r.Tombstone && due != store.ExpiryDueTime(r.Item.Expiry) {
			f |= fieldDue
		}
	}
	size := fixedLen + int(optionalLen[f]) + len(key)
	if size+r.Len() <= maxSlot {
		return layout{f, size + r.Len(), due}
	}
	return layout{f | fieldFragments, size + 4 + 4*numFragments(r.Len()), due}
}

// fragmentsOffset returns the offset of the payload checksum, which the fragment locs follow.
func (l layout) fragmentsOffset() int { return fixedLen + int(optionalLen[l.fields]) }

func headerChecksum(b kv.Bucket, slot []byte, n int) uint32 {
	return crc32.Update(uint32(b), castagnoli, slot[offChecksummed:n])
}

// encodeHeader writes a record's slot. Any fragments must already be written.
func encodeHeader(slot []byte, l layout, w *store.Write, accessed uint32) {
	key, r := w.Key, &w.Record
	le := binary.LittleEndian
	slot = slot[:l.size]
	le.PutUint32(slot[offAccessed:], accessed)
	slot[offFetched] = 0
	if w.Fetched {
		slot[offFetched] = 1
	}
	slot[offKeyLen] = byte(len(key))
	le.PutUint16(slot[offFields:], l.fields)
	le.PutUint32(slot[offPayloadLen:], uint32(r.Len()))
	le.PutUint64(slot[offHash:], w.Hash)
	le.PutUint64(slot[offBallot:], uint64(r.Ballot))
	le.PutUint32(slot[offEpoch:], uint32(r.Epoch))
	off := fixedLen
	if l.fields&fieldPromise != 0 {
		le.PutUint64(slot[off:], uint64(r.Promise))
		off += 8
	}
	if l.fields&fieldCAS != 0 {
		le.PutUint64(slot[off:], r.Item.CAS)
		off += 8
	}
	if l.fields&fieldFlags != 0 {
		le.PutUint32(slot[off:], r.Item.Flags)
		off += 4
	}
	if l.fields&fieldExpiry != 0 {
		le.PutUint64(slot[off:], uint64(r.Item.Expiry))
		off += 8
	}
	if l.fields&fieldDue != 0 {
		le.PutUint64(slot[off:], uint64(l.due))
		off += 8
	}
	if l.fields&fieldCausalMeta != 0 {
		le.PutUint32(slot[off:], uint32(len(r.CausalMeta)))
		off += 4
	}
	if l.fields&fieldFragments != 0 {
		copy(slot[l.size-len(key):], key)
	} else {
		off += copy(slot[off:], key)
		off += copy(slot[off:], r.Item.Value)
		copy(slot[off:], r.CausalMeta)
	}
	le.PutUint32(slot[offChecksum:], headerChecksum(w.Bucket, slot, l.size))
}

// header is a parsed but unverified record slot. It includes the key and any inline payload.
type header struct {
	slot       []byte // trimmed to the header's length
	fields     uint16
	keyOffset  int
	keyLen     int
	payloadLen int
}

// parseHeader parses the slot at the start of mem. It returns false if the lengths are impossible.
func parseHeader(mem []byte) (h header, ok bool) {
	if !h.parseFrom(mem) {
		return header{}, false
	}
	return h, true
}

func (h *header) parseFrom(mem []byte) bool {
	if len(mem) < fixedLen {
		return false
	}
	h.fields = binary.LittleEndian.Uint16(mem[offFields:]) % fieldsEnd
	h.keyLen = int(mem[offKeyLen])
	h.payloadLen = int(binary.LittleEndian.Uint32(mem[offPayloadLen:]))
	h.keyOffset = fixedLen + int(optionalLen[h.fields])
	var size int
	if h.fields&fieldFragments != 0 {
		if h.payloadLen > kv.MaxValueLen+store.MaxCausalMetaLen {
			return false
		}
		h.keyOffset += 4 + 4*numFragments(h.payloadLen)
		size = h.keyOffset + h.keyLen
	} else {
		size = h.keyOffset + h.keyLen + h.payloadLen
	}
	if size > maxSlot || size > len(mem) {
		return false
	}
	h.slot = mem[:size]
	return true
}

func (h *header) isIntact(b kv.Bucket) bool {
	return headerChecksum(b, h.slot, len(h.slot)) == binary.LittleEndian.Uint32(h.slot[offChecksum:])
}

func (h *header) key() []byte        { return h.slot[h.keyOffset : h.keyOffset+h.keyLen] }
func (h *header) isFragmented() bool { return h.fields&fieldFragments != 0 }
func (h *header) isTombstone() bool  { return h.fields&fieldTombstone != 0 }
func (h *header) hash() uint64       { return binary.LittleEndian.Uint64(h.slot[offHash:]) }
func (h *header) ballot() kv.Ballot {
	return kv.Ballot(binary.LittleEndian.Uint64(h.slot[offBallot:]))
}

func (h *header) promise() kv.Ballot {
	if h.fields&fieldNextBallot != 0 {
		return h.ballot().Heir()
	}
	if h.fields&fieldPromise == 0 {
		return h.ballot()
	}
	return kv.Ballot(binary.LittleEndian.Uint64(h.slot[fixedLen:]))
}

func (h *header) kind() store.Kind {
	r := store.Record{Ballot: h.ballot(), Promise: h.promise(), Tombstone: h.isTombstone()}
	return r.Kind()
}

// dueTime returns the record's store.DueTime.
func (h *header) dueTime() int64 {
	// The optional fields are stored in the order of their bits, so a field follows those with lower bits.
	readField := func(field uint16) int64 {
		return int64(binary.LittleEndian.Uint64(h.slot[fixedLen+int(optionalLen[h.fields&(field-1)]):]))
	}
	switch {
	case h.isTombstone() || h.ballot() == 0:
		return store.DueNow
	case h.fields&fieldDue != 0:
		return readField(fieldDue)
	case h.fields&fieldExpiry != 0:
		return store.ExpiryDueTime(readField(fieldExpiry))
	}
	return store.NeverDue
}

func (h *header) inlinePayload() []byte { return h.slot[h.keyOffset+h.keyLen:] }

// causalMetaLen returns the length of the causal metadata. The header must be intact.
func (h *header) causalMetaLen() int {
	if h.fields&fieldCausalMeta == 0 {
		return 0
	}
	return int(binary.LittleEndian.Uint32(h.slot[fixedLen+int(optionalLen[h.fields])-4:]))
}

// fragmentLocs returns the locs of the fragments, 4 bytes each, and the payload's checksum.
func (h *header) fragmentLocs() (locs []byte, checksum uint32) {
	off := fixedLen + int(optionalLen[h.fields])
	return h.slot[off+4 : h.keyOffset], binary.LittleEndian.Uint32(h.slot[off:])
}

// decodeRecord fills in everything but the payload. r must be zero.
func (h *header) decodeRecord(r *store.Record) {
	le := binary.LittleEndian
	r.Ballot = h.ballot()
	r.Epoch = kv.Epoch(le.Uint32(h.slot[offEpoch:]))
	r.Tombstone = h.isTombstone()
	r.Promise = h.promise()
	if !r.Tombstone {
		r.Item.CAS = uint64(r.Ballot)
	}
	r.Item.Stale = h.fields&fieldStale != 0
	r.Item.Won = h.fields&fieldWon != 0
	rest := h.slot[fixedLen:]
	if h.fields&fieldPromise != 0 {
		rest = rest[8:]
	}
	if h.fields&fieldCAS != 0 {
		r.Item.CAS, rest = le.Uint64(rest), rest[8:]
	}
	if h.fields&fieldFlags != 0 {
		r.Item.Flags, rest = le.Uint32(rest), rest[4:]
	}
	if h.fields&fieldExpiry != 0 {
		r.Item.Expiry = int64(le.Uint64(rest))
	}
}

// setPayload splits payload into r's value and its last metaLen bytes of causal metadata.
func setPayload(r *store.Record, payload []byte, metaLen int) {
	if metaLen > 0 {
		n := len(payload) - metaLen
		r.CausalMeta, payload = payload[n:], payload[:n:n]
	}
	r.Item.Value = payload
}

// appendPayload appends the payload to dst. If a fragment is corrupt, it returns dst's original
// contents and false.
func (v *memoryView) appendPayload(dst []byte, h *header) ([]byte, bool) {
	if !h.isFragmented() {
		return append(dst, h.inlinePayload()...), true
	}
	start := len(dst)
	locs, want := h.fragmentLocs()
	for n := h.payloadLen; n > 0; locs = locs[4:] {
		l := fragmentLen(n)
		mem := v.memoryAt(binary.LittleEndian.Uint32(locs))
		if len(mem) < l {
			return dst[:start], false
		}
		dst = slices.Grow(dst, n) // Only the first fragment can make it allocate
		dst = append(dst, mem[:l]...)
		n -= l
	}
	if crc32.Checksum(dst[start:], castagnoli) != want {
		return dst[:start], false
	}
	return dst, true
}
