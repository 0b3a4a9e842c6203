package disk

import (
	"unkai/internal/core/patch"
	"unkai/internal/store"
)

// A write with a store.Write.Patch keeps the body of a split record, and stores the patch in the header. The header
// holds one patch for all edits since the body was written, so a read needs no further lookup. The write that would
// exceed the header's space stores a new body. See docs/decisions/redis.md#large-collections.

const (
	// maxPatchLen keeps a header below minSeparatedBytes, so that it stays in its SSTable and out of the blob files.
	maxPatchLen = minSeparatedBytes - store.MaxHeaderLen - 1
	// A patch can shorten the value while the body keeps its length, and the store's counts omit that excess. A write
	// therefore stores a new body once the excess is more than an eighth of the value.
	maxExcessDivisor = 8
)

// tryPatch makes n keep the body of old, if the header has space for w's patch. If the header of old is not in memory
// or is corrupt, the write stores its whole value.
func (n *replacement) tryPatch(w *store.Write, old *recordState) {
	if !store.IsSplit(old.raw) || old.hasCausalMeta || len(n.record.CausalMeta) > 0 {
		return
	}
	header, body := store.CutHeader(old.raw)
	x, err := new(store.Record).DecodeExtended(w.Key, header)
	composed := w.Patch
	if err == nil && len(x.Patch) > 0 {
		composed, err = patch.Compose(make([]byte, 0, maxPatchLen), x.Patch, w.Patch)
	}
	valueLen := len(n.record.Item.Value)
	hasShrunk := x.StoredLen()-valueLen > valueLen/maxExcessDivisor
	if err != nil || len(composed) > maxPatchLen || hasShrunk {
		return
	}
	n.record.Item.Value = nil
	n.extension = store.Extension{
		ValueLen: uint32(valueLen), BodyChecksum: x.BodyChecksum, Patch: composed, BodyLen: uint32(x.StoredLen()),
	}
	// Pebble has the body of every cached record. Any other body may not be committed yet, so the write carries it.
	if !old.isCached {
		n.pendingBody = body
	}
}
