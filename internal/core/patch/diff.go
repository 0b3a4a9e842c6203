package patch

import (
	"bytes"

	"unkai/internal/core/invariants"
)

// Diff looks for a few local changes, such as the edits of a collection's members. A general delta algorithm would
// hash the whole base, which takes longer than writing it.

const (
	// minValueLen is the length from which a value is worth a patch.
	minValueLen = 2 << 10
	// maxDiffLen limits a patch, and so the work that Diff spends on unrelated values.
	maxDiffLen = 4 << 10
	// anchorLen is the length of the bytes by which Diff finds the end of a change.
	anchorLen = 24
)

// MaxLen returns the length up to which a patch is worthwhile for a value, which may be 0. Simulations check
// invariants and have short values, so they patch all values.
func MaxLen(value []byte) int {
	switch {
	case invariants.Enabled && len(value) > 0:
		return maxDiffLen
	case len(value) < minValueLen:
		return 0
	}
	return min(len(value)/4, maxDiffLen)
}

// Diff returns a patch that turns base into value, in the memory of buf. It returns an empty patch if it finds none
// within MaxLen.
func Diff(buf, base, value []byte) []byte {
	limit := MaxLen(value)
	if limit == 0 || len(base) == 0 {
		return buf[:0]
	}
	w := writer{patch: buf[:0]}
	prefix := commonPrefix(base, value)
	suffix := commonSuffix(base[prefix:], value[prefix:])
	w.addRange(0, prefix)
	at, rest := prefix, value[prefix:len(value)-suffix]
	for len(rest) > 0 && w.len() <= limit {
		skipped, offset := findMatch(base[at:], rest, limit)
		if skipped > limit {
			return w.patch[:0]
		}
		at += offset
		n := commonPrefix(base[at:], rest[skipped:])
		w.addLiteral(rest[:skipped])
		w.addRange(at, n)
		at += n
		rest = rest[skipped+n:]
	}
	w.addRange(len(base)-suffix, suffix)
	patch := w.finish()
	if len(rest) > 0 || len(patch) > limit {
		return patch[:0]
	}
	return patch
}

// findMatch returns the start of a common part near the beginnings of value and base. If it finds none within limit
// bytes, it skips all of value.
func findMatch(base, value []byte, limit int) (skipped, offset int) {
	window := base[:min(len(base), maxDiffLen)]
	for ; skipped <= limit && skipped+anchorLen <= len(value); skipped = max(2*skipped, anchorLen) {
		offset = bytes.Index(window, value[skipped:skipped+anchorLen])
		if offset >= 0 {
			n := commonSuffix(base[:offset], value[:skipped])
			return skipped - n, offset - n
		}
	}
	return len(value), 0
}

// blockLens are the steps in which two values are compared. bytes.Equal is fast only for long operands.
var blockLens = [...]int{4096, 256, 16, 1}

func commonPrefix(a, b []byte) (n int) {
	limit := min(len(a), len(b))
	for _, step := range blockLens {
		for n+step <= limit && bytes.Equal(a[n:n+step], b[n:n+step]) {
			n += step
		}
	}
	return n
}

func commonSuffix(a, b []byte) (n int) {
	limit := min(len(a), len(b))
	for _, step := range blockLens {
		for n+step <= limit && bytes.Equal(a[len(a)-n-step:len(a)-n], b[len(b)-n-step:len(b)-n]) {
			n += step
		}
	}
	return n
}
