package store

import "encoding/binary"

// Extension holds the fields that the disk engine adds to a record from feature level 6. They
// describe how the record is stored, and never leave that engine.
//
// IndexedDue lets a write extend a TTL without moving the key's entry in the due index. A split record keeps its
// large value in a separate body, so that a touch rewrites only the header. record.go shows where the fields are in
// the encoding.
type Extension struct {
	// IndexedDue is the time of the record's entry in the due index, or 0 if that is its DueTime.
	// It is in Unix milliseconds.
	IndexedDue int64
	// ValueLen is 0 unless the record is split. Its encoding is then a header that omits the value.
	ValueLen uint32
	// BodyChecksum identifies the body of a split record, which holds the value.
	BodyChecksum uint32
}

// Bits of the version byte that announce the fields of an Extension, and the sizes of those fields.
const (
	extendedDue   = 0x10
	extendedSplit = 0x20
	extendedBits  = extendedDue | extendedSplit

	indexedDueSize = 6
	bodyRefSize    = 4 + 4

	// MaxHeaderLen is the maximum length of a split record's header, without its causal metadata.
	MaxHeaderLen = MaxRecordOverhead + indexedDueSize + bodyRefSize
)

// extensionLen returns the size of the fields that a version byte announces.
func extensionLen(version byte) (n int) {
	if version&extendedDue != 0 {
		n += indexedDueSize
	}
	if version&extendedSplit != 0 {
		n += bodyRefSize
	}
	return n
}

// appendTo appends the fields to the record that starts at dst[start].
func (x Extension) appendTo(dst []byte, start int) []byte {
	le := binary.LittleEndian
	if x.IndexedDue != 0 {
		dst[start] |= extendedDue
		dst = le.AppendUint16(le.AppendUint32(dst, uint32(x.IndexedDue)), uint16(x.IndexedDue>>32))
	}
	if x.ValueLen != 0 {
		dst[start] |= extendedSplit
		dst = le.AppendUint32(le.AppendUint32(dst, x.ValueLen), x.BodyChecksum)
	}
	return dst
}

// decodeExtension decodes the first extensionLen(version) bytes of b.
func decodeExtension(version byte, b []byte) (x Extension) {
	le := binary.LittleEndian
	if version&extendedDue != 0 {
		x.IndexedDue = int64(le.Uint32(b)) | int64(le.Uint16(b[4:]))<<32
		b = b[indexedDueSize:]
	}
	if version&extendedSplit != 0 {
		x.ValueLen = le.Uint32(b)
		x.BodyChecksum = le.Uint32(b[4:])
	}
	return x
}

// isValidFor reports whether the decoded fields agree with the version byte and the record.
func (x Extension) isValidFor(version byte, r *Record) bool {
	hasValidDue := version&extendedDue == 0 || x.IndexedDue >= MinExpiry
	omitsValue := x.ValueLen > 0 && len(r.Item.Value) == 0
	hasValidSplit := version&extendedSplit == 0 || omitsValue
	return r.Kind() == KindItem && hasValidDue && hasValidSplit
}

// peekExtension returns the extension of an encoded record. It does not verify the record.
func peekExtension(b []byte) Extension {
	if len(b) < recordHeaderSize || b[0]&extendedBits == 0 || len(b) < recordHeaderSize+optionalLen(b[0], b[1]) {
		return Extension{}
	}
	return decodeExtension(b[0], b[recordHeaderSize+optionalLen(versionPlain, b[1]):])
}

// IsSplit reports whether b starts with the header of a split record. It does not verify the record.
func IsSplit(b []byte) bool { return len(b) >= recordHeaderSize && b[0]&extendedSplit != 0 }

// CutHeader cuts b after the header of a split record. Any other record is returned whole. It does
// not verify the record. rest is the record's body, or empty if b omits the body.
func CutHeader(b []byte) (header, rest []byte) {
	if !IsSplit(b) {
		return b, nil
	}
	n := int64(recordHeaderSize + optionalLen(b[0], b[1]))
	if HasCausalMeta(b) && n <= int64(len(b)) {
		n += int64(binary.LittleEndian.Uint32(b[n-causalLenSize:]))
	}
	n = min(n+checksumSize, int64(len(b)))
	return b[:n], b[n:]
}
