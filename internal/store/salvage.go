package store

import "unkai/internal/core/kv"

// GuessCorruptRecord estimates the kind and Record.Len of a corrupt record. Use the result only for
// statistics. It is exact if a single bit before the value was flipped, or if all corruption is in
// or after the value.
//
// An engine needs the estimate to correct its counts when it replaces or purges such a record. The function
// flips each bit of the header in turn, and stops when the checksum matches.
func GuessCorruptRecord(key, b []byte) (k Kind, length int) {
	var r Record
	candidate := append([]byte(nil), b...)
	for i := range 8 * min(len(candidate), MaxHeaderLen-checksumSize) {
		candidate[i/8] ^= 1 << (i % 8)
		if x, err := r.DecodeExtended(key, candidate); err == nil {
			return r.Kind(), r.Len() + int(x.ValueLen)
		}
		candidate[i/8] ^= 1 << (i % 8)
	}
	// No single bit flip restores the record, so trust its header.
	if len(b) < recordHeaderSize+checksumSize {
		return KindItem, 0
	}
	rest := r.decodeHeader(b[:len(b)-checksumSize])
	r.Promise = max(r.Ballot, 1) // The record exists, so its kind is not KindNone
	inlineLen := max(0, len(rest)-optionalLen(b[0], b[1]))
	bodyLen := int(min(peekExtension(b).ValueLen, kv.MaxValueLen))
	if HasPatch(b) { // The inline bytes are then the patch, whose effect bodyLen already includes
		inlineLen = 0
	}
	return r.Kind(), inlineLen + bodyLen
}
