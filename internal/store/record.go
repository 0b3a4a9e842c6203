package store

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"unkai"
)

// The format of a record, versions 1 and 2. Integers are little-endian.
//
//	byte  0      version: 2 if there is a tail, else 1
//	byte  1      fields: which of the optional parts follow, and the marks
//	4     2      epoch
//	8     6      ballot
//	8            promise, if it is neither the ballot nor the next of its seat
//	8            cas unique, if it is not the ballot
//	4            flags, if not 0
//	8            expiry, if not 0
//	4            length of the tail, which is not 0   } version 2 only
//	...          value
//	...          tail                                 }
//	4            crc32c over the key and all the above
//
// A reader refuses a version it does not know, and fields that contradict each
// other: the record is then unknown, and never absent.
const (
	versionPlain = 1 // the first release reads nothing else
	versionTail  = 2
	recordFixed  = 14
	recordTail   = 4 // bytes for the length of the tail
	recordSum    = 4

	// MaxRecordOverhead is how much longer an encoded record can be than its value
	// and its tail.
	MaxRecordOverhead = recordFixed + 8 + 8 + 4 + 8 + recordTail + recordSum
)

const (
	fieldTombstone = 1 << iota
	fieldStale
	fieldWon
	fieldPromise
	fieldCAS
	fieldFlags
	fieldExpiry
	fieldNext // the promise is the next ballot of the same seat

	fieldsOfItem = fieldStale | fieldWon | fieldCAS | fieldFlags | fieldExpiry
)

// promiseField says how the promise is kept.
func (r *Record) promiseField() byte {
	switch {
	case r.Promise == r.Ballot:
		return 0
	case r.Promise == r.Ballot.Heir():
		return fieldNext
	default:
		return fieldPromise
	}
}

// optional are the fields that take room, in their order.
var optional = [...]struct {
	mark byte
	n    int
}{{fieldPromise, 8}, {fieldCAS, 8}, {fieldFlags, 4}, {fieldExpiry, 8}}

// optionalLen is the length of what is between the fixed part and the value.
func optionalLen(version, fields byte) (n int) {
	for _, f := range optional {
		if fields&f.mark != 0 {
			n += f.n
		}
	}
	if version == versionTail {
		n += recordTail
	}
	return n
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ownCAS reports whether the cas unique is not the ballot and has to be kept:
// after a touch, or when a client chose it. A tombstone has none.
func (r *Record) ownCAS() bool { return !r.Tombstone && r.Item.CAS != uint64(r.Ballot) }

// EncodedLen is the length of r in the record format, in bytes.
func EncodedLen(r *Record) int {
	n := recordFixed + recordSum + r.Len()
	if len(r.CausalMeta) > 0 {
		n += recordTail
	}
	if r.promiseField() == fieldPromise {
		n += 8
	}
	if r.ownCAS() {
		n += 8
	}
	if r.Item.Flags != 0 {
		n += 4
	}
	if r.Item.Expiry != 0 {
		n += 8
	}
	return n
}

// AppendRecord appends r in the record format. The checksum covers the key, so
// that a record found under another key is known to be damaged.
func AppendRecord(dst, key []byte, r *Record) []byte {
	start := len(dst)
	fields := r.promiseField()
	if r.Tombstone {
		fields |= fieldTombstone
	}
	if r.Item.Stale {
		fields |= fieldStale
	}
	if r.Item.Won {
		fields |= fieldWon
	}
	dst = append(dst, versionPlain, 0)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(r.Epoch))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(r.Ballot))
	if fields&fieldPromise != 0 {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(r.Promise))
	}
	if r.ownCAS() {
		fields |= fieldCAS
		dst = binary.LittleEndian.AppendUint64(dst, r.Item.CAS)
	}
	if r.Item.Flags != 0 {
		fields |= fieldFlags
		dst = binary.LittleEndian.AppendUint32(dst, r.Item.Flags)
	}
	if r.Item.Expiry != 0 {
		fields |= fieldExpiry
		dst = binary.LittleEndian.AppendUint64(dst, uint64(r.Item.Expiry))
	}
	dst[start+1] = fields
	if len(r.CausalMeta) > 0 {
		dst[start] = versionTail
		dst = binary.LittleEndian.AppendUint32(dst, uint32(len(r.CausalMeta)))
	}
	dst = append(dst, r.Item.Value...)
	dst = append(dst, r.CausalMeta...)
	sum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, dst[start:])
	return binary.LittleEndian.AppendUint32(dst, sum)
}

// DecodeRecord reads what AppendRecord wrote for the same key. The value and the
// tail alias b, one behind the other. The error is ErrCorrupt, wrapped with what is wrong.
func DecodeRecord(key, b []byte) (r Record, err error) {
	if err := r.Decode(key, b); err != nil {
		return Record{}, err
	}
	return r, nil
}

// Decode is DecodeRecord in place. After an error r says nothing.
func (r *Record) Decode(key, b []byte) error {
	if len(b) < recordFixed+recordSum {
		return fmt.Errorf("%w: too short (%d bytes)", ErrCorrupt, len(b))
	}
	body := b[:len(b)-recordSum]
	sum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, body)
	if want := binary.LittleEndian.Uint32(b[len(body):]); sum != want {
		return fmt.Errorf("%w: checksum is %08x, want %08x", ErrCorrupt, sum, want)
	}
	version, fields := b[0], b[1]
	if version != versionPlain && version != versionTail {
		return fmt.Errorf("%w: unknown format version %d", ErrCorrupt, version)
	}
	rest := r.decodeFixed(body)
	if len(rest) < optionalLen(version, fields) {
		return fmt.Errorf("%w: too short (%d bytes) for fields %#x", ErrCorrupt, len(b), fields)
	}
	if fields&fieldPromise != 0 && fields&fieldNext != 0 || fields&fieldsOfItem != 0 && (r.Tombstone || r.Ballot == 0) {
		return fmt.Errorf("%w: fields %#x contradict each other", ErrCorrupt, fields)
	}
	r.Promise = r.Ballot
	if fields&fieldNext != 0 {
		r.Promise = r.Ballot.Heir()
	}
	if !r.Tombstone {
		r.Item.CAS = uint64(r.Ballot)
	}
	r.Item.Stale, r.Item.Won = fields&fieldStale != 0, fields&fieldWon != 0
	if fields&fieldPromise != 0 {
		r.Promise, rest = unkai.Ballot(binary.LittleEndian.Uint64(rest)), rest[8:]
	}
	if fields&fieldCAS != 0 {
		r.Item.CAS, rest = binary.LittleEndian.Uint64(rest), rest[8:]
	}
	if fields&fieldFlags != 0 {
		r.Item.Flags, rest = binary.LittleEndian.Uint32(rest), rest[4:]
	}
	if fields&fieldExpiry != 0 {
		r.Item.Expiry, rest = int64(binary.LittleEndian.Uint64(rest)), rest[8:]
	}
	if version == versionTail {
		n := int(binary.LittleEndian.Uint32(rest))
		value := len(rest) - recordTail - n
		if n <= 0 || value < 0 {
			return fmt.Errorf("%w: invalid causal metadata length %d in a record of %d bytes", ErrCorrupt, n, len(b))
		}
		rest = rest[recordTail:]
		r.CausalMeta, rest = rest[value:], rest[:value:value]
	}
	if len(rest) > 0 || r.Kind() == KindItem {
		r.Item.Value = rest
	}
	if err := r.Validate(); err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return nil
}

// decodeFixed reads the part that every record has, and leaves the rest.
func (r *Record) decodeFixed(body []byte) []byte {
	*r = Record{}
	r.Epoch = unkai.Epoch(binary.LittleEndian.Uint32(body[2:]))
	r.Ballot = unkai.Ballot(binary.LittleEndian.Uint64(body[6:]))
	r.Tombstone = body[1]&fieldTombstone != 0
	return body[recordFixed:]
}

// HasCausalMeta reports whether an encoded record, of which nothing is verified, has a tail.
func HasCausalMeta(b []byte) bool { return len(b) > 0 && b[0] == versionTail }

// PeekPromise is the promise of an encoded record, of which nothing is verified.
func PeekPromise(b []byte) unkai.Ballot {
	ballot := unkai.Ballot(binary.LittleEndian.Uint64(b[6:]))
	switch {
	case b[1]&fieldNext != 0:
		return ballot.Heir()
	case b[1]&fieldPromise != 0 && len(b) >= recordFixed+8:
		return unkai.Ballot(binary.LittleEndian.Uint64(b[recordFixed:]))
	default:
		return ballot
	}
}
