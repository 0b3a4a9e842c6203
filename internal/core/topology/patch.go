package topology

import (
	"encoding/binary"

	"unkai/internal/core/wire"
)

// A patch makes a text of an earlier one. It is a list of parts, each of which is what to take over
// from the earlier text (where it begins there, and its length), and then something new (its length,
// and itself). So the head of a topology, which names all nodes, travels as what has changed in it.

// patchLevel is the level from which on nodes read patches.
const patchLevel = 2

// window is the length of what is looked for in the earlier text, which is looked at in steps as
// long.
const window = 16

// patch is what makes text of base.
func patch(base, text []byte) (out []byte) {
	at := make(map[[window]byte]int, len(base)/window)
	for i := len(base) / window * window; i >= window; i -= window { // of equals the first one stays
		at[[window]byte(base[i-window:])] = i - window
	}
	part := func(from, length int, fresh []byte) {
		out = binary.AppendUvarint(out, uint64(from))
		out = binary.AppendUvarint(out, uint64(length))
		out = wire.AppendBytes(out, fresh)
	}
	from, length, done := 0, 0, 0 // of the last part, which lacks what is fresh: text from done on
	for i := 0; i+window <= len(text); {
		j, ok := at[[window]byte(text[i:])]
		if !ok {
			i++
			continue
		}
		begin, end := i, i+window
		for begin > done && j > 0 && text[begin-1] == base[j-1] {
			begin--
			j--
		}
		for end < len(text) && j+end-begin < len(base) && text[end] == base[j+end-begin] {
			end++
		}
		if begin > 0 {
			part(from, length, text[done:begin])
		}
		from, length, done, i = j, end-begin, end, end
	}
	part(from, length, text[done:])
	return out
}

// patched is what a patch makes of base. It is not much longer than both.
func patched(base, patch []byte) ([]byte, bool) {
	r := reader{Reader: wire.NewReader(patch)}
	most := mostPatched(base, patch)
	var out []byte
	for r.Len() > 0 {
		from := r.number(uint64(len(base)))
		length := r.number(uint64(len(base)) - from)
		fresh := r.Bytes()
		if r.Failed() || length == 0 && from > 0 || len(out)+int(length)+len(fresh) > most {
			return nil, false
		}
		out = append(append(out, base[from:from+length]...), fresh...)
	}
	return out, r.Finish() == nil
}

func mostPatched(base, patch []byte) int { return min(2*len(base)+len(patch), maxHead) }
