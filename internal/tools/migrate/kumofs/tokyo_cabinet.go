package kumofs

import (
	"bytes"
	"cmp"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// A Tokyo Cabinet hash database starts with a 256-byte header and an array of buckets. Each bucket
// holds the offset of the root of a binary tree of records, in units of 1<<align bytes. Records and
// free blocks fill the rest of the file. Numbers are little-endian, or big-endian if Tokyo Cabinet
// was built to swap bytes, as on Debian.
const (
	headerSize  = 256
	recordMagic = 0xc8
	freeMagic   = 0xb0

	kindHash = 0

	optLarge   = 1 << 0 // offsets have 64 bits
	optDeflate = 1 << 1
	optOther   = 1<<2 | 1<<3 | 1<<4 // bzip2, TCBS or a custom codec

	// A record starts with its magic and hash bytes, two child offsets, the size of its padding, and the
	// variable-length sizes of its key and value.
	maxRecordHeader = 2 + 2*8 + 2 + 2*5
	// maxDepth stops a search in a corrupt tree that has a cycle.
	maxDepth = 1 << 16
)

// The offsets of the header's fields. The first three have one byte, and the others eight.
const (
	headerKind        = 32
	headerAlign       = 34
	headerOptions     = 36
	headerBuckets     = 40
	headerRecords     = 48
	headerFileSize    = 56
	headerFirstRecord = 64
)

// table is a read-only Tokyo Cabinet hash database.
type table struct {
	f           io.ReaderAt
	end         int64 // End offset of the last record
	firstOffset int64

	order          binary.ByteOrder
	buckets        uint64
	align          uint
	large          bool
	deflate        bool
	records        int64 // Record count from the header
	truncatedBytes int64 // Bytes missing from the end of the file

	scanBuf   readBuffer // For reading the records in order
	lookupBuf readBuffer // For searching the trees
}

var errCorrupt = errors.New("corrupt record")

// isIOError reports whether err is a failure to read the file, as opposed to corrupt contents.
func isIOError(err error) bool { return err != nil && !errors.Is(err, errCorrupt) }

// readFull fills buf from offset. It never returns io.EOF, which callers would mistake for the end
// of the records.
func readFull(f io.ReaderAt, buf []byte, offset int64) error {
	n, err := f.ReadAt(buf, offset)
	if n == len(buf) {
		return nil
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("read at %d: %w", offset, err)
}

func openTable(f io.ReaderAt, size int64) (*table, error) {
	h := make([]byte, headerSize)
	if _, err := f.ReadAt(h, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	switch {
	case !bytes.HasPrefix(h, []byte("ToKyO CaBiNeT")):
		return nil, errors.New("not a Tokyo Cabinet database")
	case h[headerKind] != kindHash:
		return nil, errors.New(
			"not a hash database: only the default Tokyo Cabinet format of kumofs (.tch) is supported")
	case h[headerOptions]&optOther != 0:
		return nil, errors.New("the values are compressed by bzip2, TCBS or a custom codec: convert a copy with 'tchmgr optimize -td FILE'")
	}
	var order binary.ByteOrder = binary.LittleEndian
	if order.Uint64(h[headerFirstRecord:]) > uint64(size) { // The header does not name its byte order
		order = binary.BigEndian
	}
	t := &table{
		f:           f,
		order:       order,
		align:       uint(h[headerAlign]),
		large:       h[headerOptions]&optLarge != 0,
		deflate:     h[headerOptions]&optDeflate != 0,
		buckets:     order.Uint64(h[headerBuckets:]),
		records:     int64(order.Uint64(h[headerRecords:])),
		end:         int64(order.Uint64(h[headerFileSize:])),
		firstOffset: int64(order.Uint64(h[headerFirstRecord:])),
	}
	if !t.hasValidHeader(size) {
		return nil, errors.New("the header is corrupt, or most of the file is missing")
	}
	if t.end > size || t.end < t.firstOffset {
		t.truncatedBytes, t.end = max(0, t.end-size), size
	}
	t.scanBuf = readBuffer{f: f, end: t.end, size: 1 << 20}
	t.lookupBuf = readBuffer{f: f, end: t.end, size: 256}
	return t, nil
}

// hasValidHeader reports whether the header's sizes are plausible, and the records start between the
// bucket array and the end of the file.
func (t *table) hasValidHeader(fileSize int64) bool {
	if t.align > 16 || t.buckets == 0 || t.buckets > 1<<40 {
		return false
	}
	bucketsEnd := headerSize + int64(t.buckets)*int64(t.offsetSize())
	return t.firstOffset >= bucketsEnd && t.firstOffset <= fileSize
}

// offsetSize returns the size of an encoded offset in bytes.
func (t *table) offsetSize() int {
	if t.large {
		return 8
	}
	return 4
}

func (t *table) decodeOffset(b []byte) int64 {
	if t.large {
		return int64(t.order.Uint64(b) << t.align)
	}
	return int64(t.order.Uint32(b)) << t.align
}

// readBuffer caches one range of a file.
type readBuffer struct {
	f      io.ReaderAt
	end    int64 // Reads beyond this offset are corrupt
	size   int   // The minimum size of a read from f
	offset int64 // Of buf in the file
	buf    []byte
}

// readAt returns n bytes at offset. The result is valid until the next call.
func (w *readBuffer) readAt(offset int64, n int) ([]byte, error) {
	if offset < 0 || n < 0 || offset > w.end-int64(n) {
		return nil, errCorrupt
	}
	if from := offset - w.offset; from >= 0 && from+int64(n) <= int64(len(w.buf)) {
		return w.buf[from : from+int64(n)], nil
	}
	size := int(min(int64(max(n, w.size)), w.end-offset))
	if cap(w.buf) < size || cap(w.buf) > 2*max(size, w.size) {
		w.buf = make([]byte, size)
	}
	w.buf, w.offset = w.buf[:size], offset
	if err := readFull(w.f, w.buf, offset); err != nil {
		w.buf = w.buf[:0]
		return nil, err
	}
	return w.buf[:n], nil
}

// block is the header of a record, or a free range of the file.
type block struct {
	offset, size int64
	free         bool
	hash         byte
	left, right  int64 // Offsets of the children in the bucket's tree
	keyOffset    int64 // The value follows the key
	keyLen       int
	valueLen     int
}

func (t *table) readBlock(w *readBuffer, offset int64) (b block, err error) {
	h, err := w.readAt(offset, int(min(maxRecordHeader, max(0, w.end-offset))))
	if err != nil {
		return b, err
	}
	b.offset = offset
	if len(h) >= 5 && h[0] == freeMagic {
		b.free, b.size = true, int64(t.order.Uint32(h[1:]))
		if b.size < 5 || b.size > w.end-offset {
			return b, errCorrupt
		}
		return b, nil
	}
	fixed := 2 + 2*t.offsetSize() + 2
	if len(h) < fixed+2 || h[0] != recordMagic {
		return b, errCorrupt
	}
	b.hash = h[1]
	b.left, b.right = t.decodeOffset(h[2:]), t.decodeOffset(h[2+t.offsetSize():])
	padding := int64(t.order.Uint16(h[fixed-2:]))
	keyLen, n := decodeLength(h[fixed:])
	valueLen, m := decodeLength(h[fixed+n:])
	if n == 0 || m == 0 {
		return b, errCorrupt
	}
	b.keyOffset, b.keyLen, b.valueLen = offset+int64(fixed+n+m), keyLen, valueLen
	b.size = int64(fixed+n+m) + int64(keyLen) + int64(valueLen) + padding
	if b.size > w.end-offset {
		return b, errCorrupt
	}
	return b, nil
}

// decodeLength decodes a variable-length integer and returns it with its encoded size, which is 0
// if the input is invalid. Every byte but the last is stored complemented.
func decodeLength(b []byte) (v, n int) {
	for shift := 0; n < len(b) && shift < 35; shift += 7 {
		c := b[n]
		n++
		if c < 0x80 {
			v |= int(c) << shift
			if v > 1<<31-1 {
				return 0, 0
			}
			return v, n
		}
		v |= int(^c) << shift
	}
	return 0, 0
}

// hashKey returns a key's bucket and its secondary hash, which is the first sort key in the
// bucket's tree.
func (t *table) hashKey(key []byte) (bucket uint64, secondaryHash byte) {
	h, s := uint64(19780211), uint32(751) // The file format fixes these constants and the factors below
	for i, c := range key {
		h = h*37 + uint64(c)
		s = s*31 ^ uint32(key[len(key)-1-i])
	}
	return h % t.buckets, byte(s)
}

// findRecord searches the binary tree of key's hash bucket. It returns errCorrupt if the tree has
// an invalid link or is deeper than maxDepth.
func (t *table) findRecord(key []byte) (b block, found bool, err error) {
	bucket, secondaryHash := t.hashKey(key)
	var raw [8]byte
	if err := readFull(t.f, raw[:t.offsetSize()], headerSize+int64(bucket)*int64(t.offsetSize())); err != nil {
		return b, false, fmt.Errorf("read a bucket: %w", err)
	}
	offset := t.decodeOffset(raw[:])
	for range maxDepth {
		if offset == 0 {
			return b, false, nil
		}
		if offset < t.firstOffset {
			return b, false, errCorrupt
		}
		b, err := t.readBlock(&t.lookupBuf, offset)
		if err != nil {
			return b, false, err
		}
		if b.free {
			return b, false, errCorrupt
		}
		order := int(secondaryHash) - int(b.hash)
		order = cmp.Or(order, len(key)-b.keyLen)
		if order == 0 {
			other, err := t.lookupBuf.readAt(b.keyOffset, b.keyLen)
			if err != nil {
				return b, false, err
			}
			order = bytes.Compare(key, other)
		}
		switch {
		case order == 0:
			return b, true, nil
		case order > 0: // Tokyo Cabinet keeps the greater keys on the left
			offset = b.left
		default:
			offset = b.right
		}
	}
	return b, false, errCorrupt
}

// readValue returns up to limit bytes of a record's value. The result is valid until the next read
// from w.
func (t *table) readValue(w *readBuffer, b block, limit int) ([]byte, error) {
	n := b.valueLen
	if !t.deflate {
		n = min(n, limit)
	}
	v, err := w.readAt(b.keyOffset+int64(b.keyLen), n)
	if err != nil || !t.deflate {
		return v, err
	}
	v, err = io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(v)), int64(limit)))
	if err != nil {
		return nil, errors.Join(errCorrupt, err)
	}
	return v, nil
}

// nextRecord returns the first record at or after offset, and the number of corrupt bytes that it
// skipped. It returns io.EOF if no record is left.
func (t *table) nextRecord(offset int64) (b block, corruptBytes int64, err error) {
	for offset < t.end {
		b, err := t.readBlock(&t.scanBuf, offset)
		switch {
		case err == nil && b.free:
			offset += b.size
			continue
		case err == nil:
			return b, 0, nil
		case isIOError(err):
			return b, 0, err
		}
		return t.skipCorruption(offset)
	}
	return b, 0, io.EOF
}

// skipCorruption finds the next record after a corrupt range.
func (t *table) skipCorruption(from int64) (b block, corruptBytes int64, err error) {
	step := int64(1) << t.align
	for offset := (from/step + 1) * step; offset < t.end; offset += step {
		if b, err := t.readLinkedRecord(offset); !errors.Is(err, errCorrupt) {
			return b, offset - from, err
		}
	}
	return b, t.end - from, io.EOF
}

// readLinkedRecord returns errCorrupt unless a record starts at offset, and a lookup of its key leads to it. Remnants
// of a deleted record can look valid.
func (t *table) readLinkedRecord(offset int64) (block, error) {
	b, err := t.readBlock(&t.scanBuf, offset)
	if err != nil || b.free || b.keyLen > maxKeyLen {
		return b, cmp.Or(err, errCorrupt)
	}
	key, err := t.scanBuf.readAt(b.keyOffset, b.keyLen)
	if err != nil {
		return b, err
	}
	if _, secondaryHash := t.hashKey(key); secondaryHash != b.hash {
		return b, errCorrupt
	}
	linked, found, err := t.findRecord(key)
	if err == nil && (!found || linked.offset != offset) {
		err = errCorrupt
	}
	return b, err
}
