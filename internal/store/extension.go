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
	// Patch, if not empty, turns the value in the body into that of the record (package patch). BodyLen is then the
	// length of the former. Both require feature level 10.
	Patch   []byte
	BodyLen uint32
}

// Bits of the version byte that announce the fields of an Extension, and the sizes of those fields.
const (
	extendedDue   = 0x10
	extendedSplit = 0x20
	extendedPatch = 0x40
	extendedBits  = extendedDue | extendedSplit | extendedPatch

	indexedDueSize = 6
	bodyRefSize    = 4 + 4
	patchRefSize   = 4 + 2

	// MaxHeaderLen is the maximum length of a split record's header, without its causal metadata and its patch.
	MaxHeaderLen = MaxRecordOverhead + indexedDueSize + bodyRefSize + patchRefSize
)

// extensionLen returns the size of the fields that a version byte announces.
func extensionLen(version byte) (n int) {
	if version&extendedDue != 0 {
		n += indexedDueSize
	}
	if version&extendedSplit != 0 {
		n += bodyRefSize
	}
	if version&extendedPatch != 0 {
		n += patchRefSize
	}
	return n
}

// appendTo appends the fields to the record that starts at dst[start].
func (x *Extension) appendTo(dst []byte, start int) []byte {
	le := binary.LittleEndian
	if x.IndexedDue != 0 {
		dst[start] |= extendedDue
		dst = le.AppendUint16(le.AppendUint32(dst, uint32(x.IndexedDue)), uint16(x.IndexedDue>>32))
	}
	if x.ValueLen != 0 {
		dst[start] |= extendedSplit
		dst = le.AppendUint32(le.AppendUint32(dst, x.ValueLen), x.BodyChecksum)
	}
	if len(x.Patch) > 0 {
		dst[start] |= extendedPatch
		dst = le.AppendUint16(le.AppendUint32(dst, x.BodyLen), uint16(len(x.Patch)))
	}
	return dst
}

// decodeExtension decodes the first extensionLen(version) bytes of b. They do not include the patch.
func decodeExtension(version byte, b []byte) (x Extension) {
	le := binary.LittleEndian
	if version&extendedDue != 0 {
		x.IndexedDue = int64(le.Uint32(b)) | int64(le.Uint16(b[4:]))<<32
		b = b[indexedDueSize:]
	}
	if version&extendedSplit != 0 {
		x.ValueLen = le.Uint32(b)
		x.BodyChecksum = le.Uint32(b[4:])
		b = b[bodyRefSize:]
	}
	if version&extendedPatch != 0 {
		x.BodyLen = le.Uint32(b)
	}
	return x
}

// isValidFor reports whether the decoded fields agree with the version byte and the record.
func (x *Extension) isValidFor(version byte, r *Record) bool {
	hasValidDue := version&extendedDue == 0 || x.IndexedDue >= MinExpiry
	omitsValue := x.ValueLen > 0 && len(r.Item.Value) == 0
	hasValidSplit := version&extendedSplit == 0 || omitsValue
	isPatchable := version&extendedSplit != 0 && len(r.CausalMeta) == 0
	hasValidPatch := version&extendedPatch == 0 || (isPatchable && len(x.Patch) > 0)
	return r.Kind() == KindItem && hasValidDue && hasValidSplit && hasValidPatch
}

// StoredLen returns the length of the value in the body.
func (x *Extension) StoredLen() int {
	if len(x.Patch) > 0 {
		return int(x.BodyLen)
	}
	return int(x.ValueLen)
}

// HasPatch reports whether b starts with a header that has a patch. It does not verify the record.
func HasPatch(b []byte) bool { return IsSplit(b) && b[0]&extendedPatch != 0 }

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
	n := min(headerLen(b), int64(len(b)))
	return b[:n], b[n:]
}

// headerLen returns the length that the header of a split record declares. It exceeds len(b) if b is truncated.
func headerLen(b []byte) int64 {
	n := int64(recordHeaderSize + optionalLen(b[0], b[1]))
	// The last of those fields is the length of the causal metadata or of the patch. No header has both.
	switch {
	case n > int64(len(b)):
	case HasCausalMeta(b):
		n += int64(binary.LittleEndian.Uint32(b[n-causalLenSize:]))
	case HasPatch(b):
		n += int64(binary.LittleEndian.Uint16(b[n-2:]))
	}
	return n + checksumSize
}
