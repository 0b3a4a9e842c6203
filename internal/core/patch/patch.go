// Package patch describes a value by its difference from an earlier one, its base. An edit of a large value can then
// be sent and logged in a few bytes. See docs/decisions/redis.md#large-collections.
//
// A patch is a sequence of pieces. A piece copies a range of the base, and then adds a literal. Its encoding is
// three unsigned varints and the literal: the range's offset and length, and the literal's length.
package patch

import (
	"encoding/binary"
	"errors"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// ErrMalformed means that a patch is invalid, or does not fit its base.
var ErrMalformed = errors.New("the patch is malformed")

type piece struct {
	offset, length int
	literal        []byte
}

func (p *piece) size() int { return p.length + len(p.literal) }

func (p *piece) appendTo(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(p.offset))
	dst = binary.AppendUvarint(dst, uint64(p.length))
	return wire.AppendBytes(dst, p.literal)
}

// maxValueLen leaves space for the index terms that precede a value.
const maxValueLen = 2 * kv.MaxValueLen

// readPiece decodes the next piece of a patch.
func readPiece(r *wire.Reader) piece {
	offset, length := r.Uvarint(), r.Uvarint()
	if max(offset, length) > maxValueLen {
		r.Fail()
	}
	return piece{offset: int(offset), length: int(length), literal: r.Bytes()}
}

// measure checks a patch for a base of the given length, and returns the length of its result.
func measure(patch []byte, baseLen int) (size int, _ error) {
	for r := wire.NewReader(patch); r.Len() > 0; {
		p := readPiece(r)
		size += p.size()
		if r.Failed() || p.offset+p.length > baseLen || size > maxValueLen {
			return 0, ErrMalformed
		}
	}
	return size, nil
}

// Apply appends the result of a patch to dst, whose free space must not overlap base.
func Apply(dst, base, patch []byte) ([]byte, error) {
	out := slices.Grow(dst, len(base)+len(patch)) // Enough unless the patch repeats a range
	for r := wire.NewReader(patch); r.Len() > 0; {
		p := readPiece(r)
		if r.Failed() || p.offset+p.length > len(base) || len(out)-len(dst)+p.size() > maxValueLen {
			return dst, ErrMalformed
		}
		out = append(out, base[p.offset:p.offset+p.length]...)
		out = append(out, p.literal...)
	}
	return out, nil
}

// Compose appends a patch that has the effect of first and then second. Its cost does not depend on the values.
func Compose(dst, first, second []byte) ([]byte, error) {
	size, err := measure(first, maxValueLen)
	if err == nil {
		_, err = measure(second, size)
	}
	if err != nil {
		return dst, err
	}
	w := writer{patch: dst}
	source := cursor{patch: first}
	for r := wire.NewReader(second); r.Len() > 0; {
		p := readPiece(r)
		w.addRangeOf(&source, p.offset, p.offset+p.length)
		w.addLiteral(p.literal)
	}
	return w.finish(), nil
}

// cursor is a position in a valid patch. Most patches copy ascending ranges, so a cursor decodes each piece once.
type cursor struct {
	patch   []byte
	current piece
	start   int // The offset of current in the patch's result
	next    int // The offset of the following piece in patch
}

// seek moves to the piece that holds an offset of the patch's result. The offset must be within that result.
func (c *cursor) seek(offset int) {
	if offset < c.start {
		*c = cursor{patch: c.patch}
	}
	for offset >= c.start+c.current.size() {
		r := wire.NewReader(c.patch[c.next:])
		c.start += c.current.size()
		c.current = readPiece(r)
		c.next = len(c.patch) - r.Len()
	}
}

// writer encodes a patch. It joins adjacent ranges and adjacent literals.
type writer struct {
	patch []byte
	last  piece // Not encoded yet; its literal may alias an input
}

func (w *writer) addRange(offset, length int) {
	switch {
	case length == 0:
	case len(w.last.literal) == 0 && w.last.offset+w.last.length == offset:
		w.last.length += length
	default:
		w.patch = w.finish()
		w.last = piece{offset: offset, length: length}
	}
}

func (w *writer) addLiteral(literal []byte) {
	if len(w.last.literal) == 0 {
		w.last.literal = slices.Clip(literal) // A further literal then causes a copy
		return
	}
	w.last.literal = append(w.last.literal, literal...)
}

// addRangeOf adds the bytes from start to end of a patch's result.
func (w *writer) addRangeOf(source *cursor, start, end int) {
	for start < end {
		source.seek(start)
		p := &source.current
		from, to := start-source.start, min(end-source.start, p.size())
		w.addRange(p.offset+from, min(to, p.length)-min(from, p.length))
		w.addLiteral(p.literal[max(from-p.length, 0):max(to-p.length, 0)])
		start += to - from
	}
}

// len returns the length of the patch so far, without the numbers of its last piece.
func (w *writer) len() int { return len(w.patch) + len(w.last.literal) }

func (w *writer) finish() []byte {
	if w.last.size() == 0 {
		return w.patch
	}
	return w.last.appendTo(w.patch)
}
