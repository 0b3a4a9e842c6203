package bench

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"unkai/internal/core/wire"
)

// With patternWords, a value repeats only after 128 KiB, and the values of two keys share no aligned 8-byte word,
// so compression gives a server no advantage.
const patternWords = 16 << 10

// patternWords must be a power of two.
const _ = uint64(-(patternWords & (patternWords - 1)))

// valueGenerator generates verifiable values. A key's value is a prefix of an infinite stream that
// depends only on the seed and the key.
type valueGenerator struct {
	seed    uint64
	pattern []uint64
}

func newValueGenerator(seed uint64) *valueGenerator {
	v := &valueGenerator{seed: seed, pattern: make([]uint64, patternWords)}
	rng := rand.NewPCG(seed, 0x76616c756573) // "values" in ASCII
	for i := range v.pattern {
		v.pattern[i] = rng.Uint64()
	}
	return v
}

// wordAt returns the ith 8-byte word of the stream with the given mask.
func (v *valueGenerator) wordAt(mask uint64, i int) uint64 {
	return v.pattern[i&(patternWords-1)] ^ mask
}

// keyMask returns the XOR mask that makes a stream unique to its key and seed.
func (v *valueGenerator) keyMask(id uint64) uint64 { return wire.Mix64(id ^ wire.Mix64(v.seed)) }

func (v *valueGenerator) appendValue(dst []byte, id uint64, size int) []byte {
	mask := v.keyMask(id)
	dst = slices.Grow(dst, size)
	offset := len(dst)
	dst = dst[:offset+size]
	out, i := dst[offset:], 0
	for ; len(out) >= 8; out = out[8:] {
		binary.LittleEndian.PutUint64(out, v.wordAt(mask, i))
		i++
	}
	if len(out) > 0 {
		var last [8]byte
		binary.LittleEndian.PutUint64(last[:], v.wordAt(mask, i))
		copy(out, last[:])
	}
	return dst
}

// isValuePart reports whether b occurs at offset in the value of key id.
func (v *valueGenerator) isValuePart(id uint64, offset int, b []byte) bool {
	mask := v.keyMask(id)
	for len(b) > 0 {
		if offset%8 == 0 && len(b) >= 8 {
			if binary.LittleEndian.Uint64(b) != v.wordAt(mask, offset/8) {
				return false
			}
			offset, b = offset+8, b[8:]
			continue
		}
		if b[0] != byte(v.wordAt(mask, offset/8)>>(offset%8*8)) {
			return false
		}
		offset, b = offset+1, b[1:]
	}
	return true
}
