package kumofs

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// A hash database of Tokyo Cabinet begins with a header of 256 bytes and an array of buckets, each
// the offset of a record, in units of 1<<align bytes. The records of a bucket are a tree. They
// and free blocks fill the file from its first record on. Numbers are little-endian, but big-endian where Tokyo
// Cabinet was built to swap them, as Debian's is.
const (
	headerSize  = 256
	recordMagic = 0xc8
	freeMagic   = 0xb0

	kindHash = 0

	optLarge   = 1 << 0 // offsets have 64 bits
	optDeflate = 1 << 1
	optOther   = 1<<2 | 1<<3 | 1<<4 // bzip2, TCBS, a codec of the application

	// maxHead is the longest that a record has before its key.
	maxHead = 2 + 2*8 + 2 + 2*5
	// maxDepth ends a search in a tree that damage has made a circle.
	maxDepth = 1 << 16
)

// table is such a database. It is only read.
type table struct {
	f     io.ReaderAt
	end   int64 // of the last record
	first int64

	order   binary.ByteOrder
	buckets uint64
	align   uint
	large   bool
	deflate bool
	records int64 // as the header says
	missing int64 // bytes at the end

	ahead window // for sequential reads
	close window // for lookups
}

// errDamaged marks bytes that are not a valid block.
var errDamaged = errors.New("corrupt record")

func openTable(f io.ReaderAt, size int64) (*table, error) {
	h := make([]byte, headerSize)
	if _, err := f.ReadAt(h, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	switch {
	case !bytes.HasPrefix(h, []byte("ToKyO CaBiNeT")):
		return nil, errors.New("not a Tokyo Cabinet database")
	case h[32] != kindHash:
		return nil, errors.New("not a hash database: only the default Tokyo Cabinet format of kumofs (.tch) is supported")
	case h[36]&optOther != 0:
		return nil, errors.New("the values are compressed by bzip2, TCBS or a custom codec: convert a copy with 'tchmgr optimize -td FILE'")
	}
	var order binary.ByteOrder = binary.LittleEndian
	if order.Uint64(h[64:]) > uint64(size) {
		order = binary.BigEndian
	}
	t := &table{
		f: f, order: order, align: uint(h[34]), large: h[36]&optLarge != 0, deflate: h[36]&optDeflate != 0,
		buckets: order.Uint64(h[40:]), records: int64(order.Uint64(h[48:])),
		end: int64(order.Uint64(h[56:])), first: int64(order.Uint64(h[64:])),
	}
	if t.align > 16 || t.buckets == 0 || t.buckets > 1<<40 || t.first < headerSize+int64(t.buckets)*int64(t.width()) || t.first > size {
		return nil, errors.New("the header is corrupt, or most of the file is missing")
	}
	if t.end > size || t.end < t.first {
		t.missing, t.end = max(0, t.end-size), size
	}
	t.ahead = window{f: f, end: t.end, size: 1 << 20}
	t.close = window{f: f, end: t.end, size: 256}
	return t, nil
}

// width is how many bytes an offset has.
func (t *table) width() int {
	if t.large {
		return 8
	}
	return 4
}

func (t *table) offset(b []byte) int64 {
	if t.large {
		return int64(t.order.Uint64(b) << t.align)
	}
	return int64(t.order.Uint32(b)) << t.align
}

// window reads a file in pieces.
type window struct {
	f    io.ReaderAt
	end  int64
	size int
	at   int64
	buf  []byte
}

// read gives n bytes, until the next read.
func (w *window) read(at int64, n int) ([]byte, error) {
	if at < 0 || n < 0 || at > w.end-int64(n) {
		return nil, errDamaged
	}
	if from := at - w.at; from >= 0 && from+int64(n) <= int64(len(w.buf)) {
		return w.buf[from : from+int64(n)], nil
	}
	size := int(min(int64(max(n, w.size)), w.end-at))
	if cap(w.buf) < size || cap(w.buf) > 2*max(size, w.size) {
		w.buf = make([]byte, size)
	}
	w.buf, w.at = w.buf[:size], at
	if got, err := w.f.ReadAt(w.buf, at); got < size {
		w.buf = w.buf[:0]
		return nil, fmt.Errorf("read at %d: %w", at, err)
	}
	return w.buf[:n], nil
}

// block is a record, or a free block.
type block struct {
	at, size    int64
	free        bool
	hash        byte
	left, right int64 // in the tree
	key         int64 // where it begins; the value is behind it
	keyLen      int
	valueLen    int
}

func (t *table) block(w *window, at int64) (b block, err error) {
	h, err := w.read(at, int(min(maxHead, max(0, w.end-at))))
	if err != nil {
		return b, err
	}
	b.at = at
	if len(h) >= 5 && h[0] == freeMagic {
		b.free, b.size = true, int64(t.order.Uint32(h[1:]))
		if b.size < 5 || b.size > w.end-at {
			return b, errDamaged
		}
		return b, nil
	}
	fixed := 2 + 2*t.width() + 2
	if len(h) < fixed+2 || h[0] != recordMagic {
		return b, errDamaged
	}
	b.hash = h[1]
	b.left, b.right = t.offset(h[2:]), t.offset(h[2+t.width():])
	padding := int64(t.order.Uint16(h[fixed-2:]))
	keyLen, n := length(h[fixed:])
	valueLen, m := length(h[fixed+n:])
	if n == 0 || m == 0 {
		return b, errDamaged
	}
	b.key, b.keyLen, b.valueLen = at+int64(fixed+n+m), keyLen, valueLen
	b.size = int64(fixed+n+m) + int64(keyLen) + int64(valueLen) + padding
	if b.size > w.end-at {
		return b, errDamaged
	}
	return b, nil
}

// length reads one of a variable number of bytes, n; 0: there is none. All but its last byte are
// complements.
func length(b []byte) (v, n int) {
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

// hashes are the bucket of a key, and what orders the tree before keys do.
func (t *table) hashes(key []byte) (bucket uint64, second byte) {
	h, s := uint64(19780211), uint32(751)
	for i, c := range key {
		h = h*37 + uint64(c)
		s = s*31 ^ uint32(key[len(key)-1-i])
	}
	return h % t.buckets, byte(s)
}

// find gives the record of a key, if there is one.
func (t *table) find(key []byte) (b block, found bool, err error) {
	bucket, second := t.hashes(key)
	var raw [8]byte
	if _, err := t.f.ReadAt(raw[:t.width()], headerSize+int64(bucket)*int64(t.width())); err != nil {
		return b, false, fmt.Errorf("read a bucket: %w", err)
	}
	at := t.offset(raw[:])
	for range maxDepth {
		if at == 0 {
			return b, false, nil
		}
		if at < t.first {
			return b, false, errDamaged
		}
		b, err := t.block(&t.close, at)
		if err != nil || b.free {
			return b, false, errors.Join(errDamaged, err)
		}
		order := int(second) - int(b.hash)
		if order == 0 {
			order = len(key) - b.keyLen
		}
		if order == 0 {
			other, err := t.close.read(b.key, b.keyLen)
			if err != nil {
				return b, false, err
			}
			order = bytes.Compare(key, other)
		}
		switch {
		case order == 0:
			return b, true, nil
		case order > 0:
			at = b.left
		default:
			at = b.right
		}
	}
	return b, false, errDamaged
}

// value gives the first bytes of a record's value, up to limit, until the next read.
func (t *table) value(w *window, b block, limit int) ([]byte, error) {
	n := b.valueLen
	if !t.deflate {
		n = min(n, limit)
	}
	v, err := w.read(b.key+int64(b.keyLen), n)
	if err != nil || !t.deflate {
		return v, err
	}
	v, err = io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(v)), int64(limit)))
	if err != nil {
		return nil, errors.Join(errDamaged, err)
	}
	return v, nil
}

// next gives the first record from a position on, and skips what is damaged: then it says how
// many bytes that were. io.EOF: there is none.
func (t *table) next(at int64) (b block, damaged int64, err error) {
	for at < t.end {
		b, err := t.block(&t.ahead, at)
		switch {
		case err == nil && b.free:
			at += b.size
			continue
		case err == nil:
			return b, 0, nil
		case !errors.Is(err, errDamaged):
			return b, 0, err
		}
		return t.resume(at)
	}
	return b, 0, io.EOF
}

// resume looks for the next record behind damage. What looks like one may be the rest of another
// that was deleted: only one that is found by its key counts.
func (t *table) resume(from int64) (b block, damaged int64, err error) {
	step := int64(1) << t.align
	for at := (from/step + 1) * step; at < t.end; at += step {
		h, err := t.ahead.read(at, 1)
		if err != nil {
			return b, at - from, err
		}
		if h[0] != recordMagic {
			continue
		}
		b, err := t.block(&t.ahead, at)
		if err != nil || b.keyLen > maxKey {
			continue
		}
		key, err := t.ahead.read(b.key, b.keyLen)
		if err != nil {
			continue
		}
		if _, second := t.hashes(key); second != b.hash {
			continue
		}
		if same, found, err := t.find(key); err == nil && found && same.at == at {
			return b, at - from, nil
		}
	}
	return b, t.end - from, io.EOF
}
