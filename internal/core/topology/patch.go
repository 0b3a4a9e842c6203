package topology

import (
	"encoding/binary"

	"unkai/internal/core/wire"
)

// A patch is a binary diff. Each entry copies a range of the base (offset and length) and then appends a
// length-prefixed literal. Patches let a delta carry only the changed parts of the head, which lists all nodes.

// blockSize is the length of the aligned blocks of the base that makePatch looks for.
const blockSize = 16

// makePatch returns a patch that turns base into target.
func makePatch(base, target []byte) (out []byte) {
	blocks := make(map[[blockSize]byte]int, len(base)/blockSize)
	for i := len(base) / blockSize * blockSize; i >= blockSize; i -= blockSize { // The first of equal blocks wins.
		blocks[[blockSize]byte(base[i-blockSize:])] = i - blockSize
	}
	emit := func(from, length int, literal []byte) {
		out = binary.AppendUvarint(out, uint64(from))
		out = binary.AppendUvarint(out, uint64(length))
		out = wire.AppendBytes(out, literal)
	}
	from, length, emitted := 0, 0, 0 // The pending entry; its literal starts at target[emitted]
	for i := 0; i+blockSize <= len(target); {
		j, ok := blocks[[blockSize]byte(target[i:])]
		if !ok {
			i++
			continue
		}
		// Extend the match in both directions.
		start, end := i, i+blockSize
		for start > emitted && j > 0 && target[start-1] == base[j-1] {
			start--
			j--
		}
		for end < len(target) && j+end-start < len(base) && target[end] == base[j+end-start] {
			end++
		}
		if start > 0 { // Otherwise the pending entry is empty.
			emit(from, length, target[emitted:start])
		}
		from = j
		length = end - start
		emitted = end
		i = end
	}
	emit(from, length, target[emitted:])
	return out
}

// applyPatch applies patch to base. It returns false if the patch is malformed or the result would
// exceed maxPatchedSize.
func applyPatch(base, patch []byte) ([]byte, bool) {
	r := decoder{Reader: wire.NewReader(patch)}
	limit := maxPatchedSize(base, patch)
	var out []byte
	for r.Len() > 0 {
		from := r.readUvarint(uint64(len(base)))
		length := r.readUvarint(uint64(len(base)) - from)
		literal := r.Bytes()
		isMalformed := r.Failed() || (length == 0 && from > 0) // An empty range has offset 0.
		if isMalformed || len(out)+int(length)+len(literal) > limit {
			return nil, false
		}
		out = append(append(out, base[from:from+length]...), literal...)
	}
	return out, r.Finish() == nil
}

// maxPatchedSize limits the result of a patch, so that decoding allocates at most a small multiple of its
// input. If the head would exceed the limit, the delta carries the whole head instead of a patch.
func maxPatchedSize(base, patch []byte) int { return min(2*len(base)+len(patch), maxHeadSize) }
