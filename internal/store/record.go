package store

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/bits"

	"unkai/internal/core/kv"
)

// The record format, versions 1 and 2. Integers are little-endian.
//
//	size  field
//	1     version: 2 if there is causal metadata, else 1
//	1     field bits: the optional fields that follow, and boolean attributes
//	4     epoch
//	8     ballot
//	8     promise, unless it equals the ballot or the seat's next ballot
//	8     CAS unique, unless it equals the ballot
//	4     flags, unless 0
//	8     expiration time, unless 0
//	6     Extension.IndexedDue, if the version has the bit 0x10
//	4, 4  Extension.ValueLen and BodyChecksum, if it has the bit 0x20; the value is then omitted
//	4, 2  Extension.BodyLen and the length of Patch, if it has the bit 0x40; the patch replaces the value
//	4     length of the causal metadata, never 0 (version 2 only)
//	...   value
//	...   causal metadata (version 2 only)
//	4     CRC-32C of the key and all of the above
//
// The decoder rejects unknown versions and contradictory fields. Such a record is corrupt, never
// absent.
//
// A promise of the [kv.Ballot.Heir] takes only one bit.
const (
	versionPlain     = 1 // Without causal metadata or an extension
	versionCausal    = 2
	recordHeaderSize = 14 // Version, field bits, epoch and ballot
	causalLenSize    = 4
	checksumSize     = 4

	// MaxRecordOverhead is the maximum number of bytes that encoding adds to Record.Len.
	MaxRecordOverhead = recordHeaderSize + 8 + 8 + 4 + 8 + causalLenSize + checksumSize
)

// The field bits. Stale and Won are those of [kv.Item].
const (
	fieldTombstone = 1 << iota
	fieldStale
	fieldWon
	fieldPromise
	fieldCAS
	fieldFlags
	fieldExpiry
	fieldNextBallot // the promise is the next ballot of the same seat

	itemFields = fieldStale | fieldWon | fieldCAS | fieldFlags | fieldExpiry // Invalid for a tombstone or a promise
)

// promiseField returns the field bit that encodes the promise, or 0 if it equals the ballot.
func (r *Record) promiseField() byte {
	switch {
	case r.Promise == r.Ballot:
		return 0
	case r.Promise == r.Ballot.Heir():
		return fieldNextBallot
	default:
		return fieldPromise
	}
}

// optionalLen returns the number of bytes between the header and the value.
func optionalLen(version, fields byte) int {
	n := 8 * bits.OnesCount8(fields&(fieldPromise|fieldCAS|fieldExpiry))
	if fields&fieldFlags != 0 {
		n += 4
	}
	if version&^extendedBits == versionCausal {
		n += causalLenSize
	}
	return n + extensionLen(version)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// hasOwnCAS reports whether the CAS unique differs from the ballot and must be stored. That happens
// after a touch, or when a client chose it. A tombstone has no CAS unique.
func (r *Record) hasOwnCAS() bool { return !r.Tombstone && r.Item.CAS != uint64(r.Ballot) }

// EncodedLen returns the length of r in the record format, in bytes.
func EncodedLen(r *Record) int {
	n := recordHeaderSize + checksumSize + r.Len()
	if len(r.CausalMeta) > 0 {
		n += causalLenSize
	}
	if r.promiseField() == fieldPromise {
		n += 8
	}
	if r.hasOwnCAS() {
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

// AppendRecord appends the encoding of r to dst. The checksum covers the key, so a record that is
// found under the wrong key is detected as corrupt.
func AppendRecord(dst, key []byte, r *Record) []byte { return AppendExtended(dst, key, r, Extension{}) }

// AppendExtended is like AppendRecord, but also encodes an extension.
func AppendExtended(dst, key []byte, r *Record, x Extension) []byte {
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
	if r.hasOwnCAS() {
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
	dst = x.appendTo(dst, start)
	if len(r.CausalMeta) > 0 {
		dst[start] = dst[start]&extendedBits | versionCausal
		dst = binary.LittleEndian.AppendUint32(dst, uint32(len(r.CausalMeta)))
	}
	if x.ValueLen == 0 {
		dst = append(dst, r.Item.Value...)
	}
	dst = append(dst, x.Patch...)
	dst = append(dst, r.CausalMeta...)
	checksum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, dst[start:])
	return binary.LittleEndian.AppendUint32(dst, checksum)
}

// DecodeRecord decodes a record that AppendRecord encoded for the same key. The value and the
// causal metadata alias adjacent parts of b. Errors wrap ErrCorrupt.
func DecodeRecord(key, b []byte) (r Record, _ error) {
	if _, err := r.DecodeExtended(key, b); err != nil {
		return Record{}, err
	}
	if b[0]&extendedBits != 0 {
		return Record{}, fmt.Errorf("%w: unknown format version %d", ErrCorrupt, b[0])
	}
	return r, nil
}

// DecodeExtended is like DecodeRecord, but decodes into r and accepts the output of AppendExtended. After an error,
// r is undefined.
func (r *Record) DecodeExtended(key, b []byte) (x Extension, _ error) {
	if len(b) < recordHeaderSize+checksumSize {
		return x, fmt.Errorf("%w: too short (%d bytes)", ErrCorrupt, len(b))
	}
	body := b[:len(b)-checksumSize]
	checksum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, body)
	if want := binary.LittleEndian.Uint32(b[len(body):]); checksum != want {
		return x, fmt.Errorf("%w: checksum is %08x, want %08x", ErrCorrupt, checksum, want)
	}
	version, fields := b[0], b[1]
	if v := version &^ extendedBits; v != versionPlain && v != versionCausal {
		return x, fmt.Errorf("%w: unknown format version %d", ErrCorrupt, version)
	}
	rest := r.decodeHeader(body)
	if len(rest) < optionalLen(version, fields) {
		return x, fmt.Errorf("%w: too short (%d bytes) for fields %#x", ErrCorrupt, len(b), fields)
	}
	hasTwoPromises := fields&fieldPromise != 0 && fields&fieldNextBallot != 0
	hasItem := !r.Tombstone && r.Ballot != 0
	if hasTwoPromises || (fields&itemFields != 0 && !hasItem) {
		return x, fmt.Errorf("%w: fields %#x contradict each other", ErrCorrupt, fields)
	}
	rest = r.decodeFields(fields, rest)
	if version&extendedBits != 0 {
		x = decodeExtension(version, rest)
		rest = rest[extensionLen(version):]
	}
	if version&^extendedBits == versionCausal {
		n := int(binary.LittleEndian.Uint32(rest))
		valueLen := len(rest) - causalLenSize - n
		if n <= 0 || valueLen < 0 {
			return x, fmt.Errorf("%w: invalid causal metadata length %d in a record of %d bytes", ErrCorrupt, n, len(b))
		}
		rest = rest[causalLenSize:]
		r.CausalMeta = rest[valueLen:]
		rest = rest[:valueLen:valueLen]
	}
	// The rest is the patch if it has the declared length. Otherwise x.Patch stays empty, and isValidFor rejects it.
	if version&extendedPatch != 0 && headerLen(b) == int64(len(b)) {
		x.Patch, rest = rest, nil
	}
	if len(rest) > 0 || r.Kind() == KindItem {
		r.Item.Value = rest
	}
	if version&extendedBits != 0 && !x.isValidFor(version, r) {
		return x, fmt.Errorf("%w: version %#x contradicts the fields", ErrCorrupt, version)
	}
	if err := r.Validate(); err != nil {
		return x, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return x, nil
}

// decodeHeader resets r, decodes the fixed-size header and returns the remaining bytes.
func (r *Record) decodeHeader(body []byte) []byte {
	*r = Record{}
	r.Epoch = kv.Epoch(binary.LittleEndian.Uint32(body[2:]))
	r.Ballot = kv.Ballot(binary.LittleEndian.Uint64(body[6:]))
	r.Tombstone = body[1]&fieldTombstone != 0
	return body[recordHeaderSize:]
}

// decodeFields decodes the optional fields up to the expiration time, and returns the remaining bytes.
// The caller has decoded the header and checked the length of b.
func (r *Record) decodeFields(fields byte, b []byte) []byte {
	r.Promise = r.Ballot
	if fields&fieldNextBallot != 0 {
		r.Promise = r.Ballot.Heir()
	}
	if !r.Tombstone {
		r.Item.CAS = uint64(r.Ballot)
	}
	r.Item.Stale = fields&fieldStale != 0
	r.Item.Won = fields&fieldWon != 0
	if fields&fieldPromise != 0 {
		r.Promise = kv.Ballot(binary.LittleEndian.Uint64(b))
		b = b[8:]
	}
	if fields&fieldCAS != 0 {
		r.Item.CAS = binary.LittleEndian.Uint64(b)
		b = b[8:]
	}
	if fields&fieldFlags != 0 {
		r.Item.Flags = binary.LittleEndian.Uint32(b)
		b = b[4:]
	}
	if fields&fieldExpiry != 0 {
		r.Item.Expiry = int64(binary.LittleEndian.Uint64(b))
		b = b[8:]
	}
	return b
}

// HasCausalMeta reports whether an encoded record has causal metadata. It does not verify the
// record.
func HasCausalMeta(b []byte) bool { return len(b) > 0 && b[0]&^extendedBits == versionCausal }

// PeekPromise returns the promise of an encoded record. It does not verify the record.
func PeekPromise(b []byte) kv.Ballot {
	ballot := kv.Ballot(binary.LittleEndian.Uint64(b[6:]))
	switch {
	case b[1]&fieldNextBallot != 0:
		return ballot.Heir()
	case b[1]&fieldPromise != 0 && len(b) >= recordHeaderSize+8:
		return kv.Ballot(binary.LittleEndian.Uint64(b[recordHeaderSize:]))
	default:
		return ballot
	}
}
