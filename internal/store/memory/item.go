package memory

import (
	"encoding/binary"
	"hash/crc32"

	"unkai"
	"unkai/internal/store"
)

// A record in its slot. Integers are little-endian.
//
//	byte  0      4  crc32c of the bucket and everything from byte 9 on
//	      4      4  time of last access   } change on reading,
//	      8      1  fetched               } without the sum
//	      9      1  length of the key
//	     10      2  fields: which optional parts follow, and the marks
//	     12      4  length of the contents: the value, and the tail behind it
//	     16      8  hash
//	     24      8  ballot
//	     32      4  epoch
//	     36      8  promise, if it is neither the ballot nor the next
//	             8  cas unique, if it is not the ballot
//	             4  flags, if not 0
//	             8  expiry, if not 0
//	             4  length of the tail, if not 0
//	             4  crc32c of the contents, and 4 for the loc of each piece, if
//	                they are kept in pieces
//	             …  key
//	             …  contents, if they are not
//
// This never leaves the process, so it has no version.
const (
	atSum      = 0
	atAccessed = 4
	atFetched  = 8
	atCovered  = 9
	atKeyLen   = 9
	atFields   = 10
	atLen      = 12
	atHash     = 16
	atBallot   = 24
	atEpoch    = 32
	fixedLen   = 36
)

const (
	fieldTombstone = 1 << iota
	fieldStale
	fieldWon
	fieldPromise
	fieldCAS
	fieldFlags
	fieldExpiry
	fieldPieces
	fieldNext // the promise is the next ballot of the same seat
	fieldTail

	fieldsEnd
)

// optional is the length of the optional parts but the pieces.
var optional = func() (n [fieldsEnd]uint8) {
	for f := range n {
		for mark, length := range map[int]uint8{fieldPromise: 8, fieldCAS: 8, fieldFlags: 4, fieldExpiry: 8, fieldTail: 4} {
			if f&mark != 0 {
				n[f] += length
			}
		}
	}
	return n
}()

// Contents that do not fit into one slot are cut into whole pages, then into the
// largest slots, and a rest.

// pieces is how many pieces n bytes have.
func pieces(n int) int {
	rest := n % pageSize
	return n/pageSize + (rest+maxSlot-1)/maxSlot
}

// pieceLen is the length of the next piece when n bytes remain.
func pieceLen(n int) int {
	if n >= pageSize {
		return pageSize
	}
	return min(n, maxSlot)
}

// layout is how a record is going to be kept.
type layout struct {
	fields uint16
	size   int // of the slot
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
		f |= fieldNext
	} else if r.Promise != r.Ballot {
		f |= fieldPromise
	}
	if own := uint64(r.Ballot); !r.Tombstone && r.Item.CAS != own {
		f |= fieldCAS
	}
	if r.Item.Flags != 0 {
		f |= fieldFlags
	}
	if r.Item.Expiry != 0 {
		f |= fieldExpiry
	}
	if len(r.CausalMeta) > 0 {
		f |= fieldTail
	}
	size := fixedLen + int(optional[f]) + len(key)
	if size+r.Len() <= maxSlot {
		return layout{f, size + r.Len()}
	}
	return layout{f | fieldPieces, size + 4 + 4*pieces(r.Len())}
}

// piecesAt is where the sum and the locs of the pieces are.
func (l layout) piecesAt() int { return fixedLen + int(optional[l.fields]) }

// sum is the checksum of a head of n bytes, in that bucket.
func sum(b unkai.Bucket, slot []byte, n int) uint32 {
	return crc32.Update(uint32(b), castagnoli, slot[atCovered:n])
}

// encode writes the head of a record, whose pieces have been written.
func encode(slot []byte, l layout, w *store.Write, accessed uint32) {
	b, hash, key, r := w.Bucket, w.Hash, w.Key, &w.Record
	le := binary.LittleEndian
	slot = slot[:l.size]
	le.PutUint32(slot[atAccessed:], accessed)
	slot[atFetched] = 0
	if w.Fetched {
		slot[atFetched] = 1
	}
	slot[atKeyLen] = byte(len(key))
	le.PutUint16(slot[atFields:], l.fields)
	le.PutUint32(slot[atLen:], uint32(r.Len()))
	le.PutUint64(slot[atHash:], hash)
	le.PutUint64(slot[atBallot:], uint64(r.Ballot))
	le.PutUint32(slot[atEpoch:], uint32(r.Epoch))
	at := fixedLen
	if l.fields&fieldPromise != 0 {
		le.PutUint64(slot[at:], uint64(r.Promise))
		at += 8
	}
	if l.fields&fieldCAS != 0 {
		le.PutUint64(slot[at:], r.Item.CAS)
		at += 8
	}
	if l.fields&fieldFlags != 0 {
		le.PutUint32(slot[at:], r.Item.Flags)
		at += 4
	}
	if l.fields&fieldExpiry != 0 {
		le.PutUint64(slot[at:], uint64(r.Item.Expiry))
		at += 8
	}
	if l.fields&fieldTail != 0 {
		le.PutUint32(slot[at:], uint32(len(r.CausalMeta)))
		at += 4
	}
	if l.fields&fieldPieces != 0 {
		copy(slot[l.size-len(key):], key)
	} else {
		at += copy(slot[at:], key)
		at += copy(slot[at:], r.Item.Value)
		copy(slot[at:], r.CausalMeta)
	}
	le.PutUint32(slot[atSum:], sum(b, slot, l.size))
}

// head is a record in its slot, cut up but not necessarily right.
type head struct {
	slot   []byte // exactly the head
	fields uint16
	keyAt  int
	keyLen int
	length int // of the contents
}

// parse cuts up what is in a slot. It reports false if that cannot be.
func parse(mem []byte) (h head, ok bool) {
	if !h.parse(mem) {
		return head{}, false
	}
	return h, true
}

func (h *head) parse(mem []byte) bool {
	if len(mem) < fixedLen {
		return false
	}
	h.fields = binary.LittleEndian.Uint16(mem[atFields:]) % fieldsEnd
	h.keyLen = int(mem[atKeyLen])
	h.length = int(binary.LittleEndian.Uint32(mem[atLen:]))
	h.keyAt = fixedLen + int(optional[h.fields])
	var size int
	if h.fields&fieldPieces != 0 {
		if h.length > unkai.MaxValueLen+store.MaxCausalMetaLen {
			return false
		}
		h.keyAt += 4 + 4*pieces(h.length)
		size = h.keyAt + h.keyLen
	} else {
		size = h.keyAt + h.keyLen + h.length
	}
	if size > maxSlot || size > len(mem) {
		return false
	}
	h.slot = mem[:size]
	return true
}

// intact reports whether the head is as it was written.
func (h *head) intact(b unkai.Bucket) bool {
	return sum(b, h.slot, len(h.slot)) == binary.LittleEndian.Uint32(h.slot[atSum:])
}

func (h *head) key() []byte     { return h.slot[h.keyAt : h.keyAt+h.keyLen] }
func (h *head) inPieces() bool  { return h.fields&fieldPieces != 0 }
func (h *head) tombstone() bool { return h.fields&fieldTombstone != 0 }
func (h *head) hash() uint64    { return binary.LittleEndian.Uint64(h.slot[atHash:]) }
func (h *head) ballot() unkai.Ballot {
	return unkai.Ballot(binary.LittleEndian.Uint64(h.slot[atBallot:]))
}

func (h *head) promise() unkai.Ballot {
	if h.fields&fieldNext != 0 {
		return h.ballot().Heir()
	}
	if h.fields&fieldPromise == 0 {
		return h.ballot()
	}
	return unkai.Ballot(binary.LittleEndian.Uint64(h.slot[fixedLen:]))
}

func (h *head) kind() store.Kind {
	r := store.Record{Ballot: h.ballot(), Promise: h.promise(), Tombstone: h.tombstone()}
	return r.Kind()
}

// contents are those of a record that is not in pieces.
func (h *head) contents() []byte { return h.slot[h.keyAt+h.keyLen:] }

// tailLen is the length of the tail of an intact record.
func (h *head) tailLen() int {
	if h.fields&fieldTail == 0 {
		return 0
	}
	return int(binary.LittleEndian.Uint32(h.slot[fixedLen+int(optional[h.fields])-4:]))
}

// locs are the pieces, 4 bytes each; sum is that of the contents.
func (h *head) locs() (locs []byte, sum uint32) {
	at := fixedLen + int(optional[h.fields])
	return h.slot[at+4 : h.keyAt], binary.LittleEndian.Uint32(h.slot[at:])
}

// decode fills in a zero record, but for its contents.
func (h *head) decode(r *store.Record) {
	le := binary.LittleEndian
	r.Ballot, r.Epoch, r.Tombstone = h.ballot(), unkai.Epoch(le.Uint32(h.slot[atEpoch:])), h.tombstone()
	r.Promise = h.promise()
	if !r.Tombstone {
		r.Item.CAS = uint64(r.Ballot)
	}
	r.Item.Stale, r.Item.Won = h.fields&fieldStale != 0, h.fields&fieldWon != 0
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

// separate gives a record its contents, of which the last bytes are the tail.
func separate(r *store.Record, contents []byte, tail int) {
	if tail > 0 {
		n := len(contents) - tail
		r.CausalMeta, contents = contents[n:], contents[:n:n]
	}
	r.Item.Value = contents
}

// appendContents appends the contents to dst. It reports false, and dst as it was,
// if the pieces are damaged.
func (v *view) appendContents(dst []byte, h *head) ([]byte, bool) {
	if !h.inPieces() {
		return append(dst, h.contents()...), true
	}
	start := len(dst)
	locs, want := h.locs()
	for n := h.length; n > 0; locs = locs[4:] {
		l := pieceLen(n)
		mem := v.at(binary.LittleEndian.Uint32(locs))
		if len(mem) < l {
			return dst[:start], false
		}
		if start == len(dst) && cap(dst)-start < h.length {
			dst = append(make([]byte, 0, start+h.length), dst...)
		}
		dst = append(dst, mem[:l]...)
		n -= l
	}
	if crc32.Checksum(dst[start:], castagnoli) != want {
		return dst[:start], false
	}
	return dst, true
}
