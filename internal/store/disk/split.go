package disk

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/causal"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// A record with a large value is normally split into a header and a
// body, which Pebble stores under adjacent keys. An operation that does not need the value reads and writes
// only the header. See docs/decisions/storage.md#split-records.
//
// The body is an 8-byte stamp followed by the value, and the header holds the body's checksum. The
// stamp derives from the ballots of the write. Without it, all values of one length that end with
// their own CRC would have the same checksum.
//
// Releases before feature level 6 stored large records whole. Such a record stays whole until its next write.
//
// The header can also hold a patch of the value in the body (patch.go).
//
// In memory, the body follows the header. It may be omitted once Pebble has it.

const minSplitBytes = minSeparatedBytes // Of the value; every body then goes to a blob file

// shouldSplit reports whether r has a large value. A record with siblings, or with other causal metadata that the
// sweeper must visit (causal.NeedsSweep), stays whole, because its due time cannot be derived from a header. So does
// the record of an empty key, whose body layout.IsBodyKey would not recognize.
func shouldSplit(key []byte, r *store.Record) bool {
	return len(key) > 0 && len(r.Item.Value) >= minSplitBytes && !causal.NeedsSweep(r.CausalMeta)
}

// lacksBody reports whether raw is only the header of a split record.
func lacksBody(raw []byte) bool {
	if !store.IsSplit(raw) {
		return false
	}
	_, body := store.CutHeader(raw)
	return len(body) == 0
}

// appendStored appends the stored form of r to dst. It splits a large record.
func appendStored(dst, key []byte, r *store.Record, x store.Extension) []byte {
	if !shouldSplit(key, r) {
		return store.AppendExtended(dst, key, r, x)
	}
	start, stamp := len(dst), uint64(r.Ballot+r.Promise)
	dst = binary.LittleEndian.AppendUint64(dst, stamp) // A local array would escape to the heap
	x.ValueLen = uint32(len(r.Item.Value))
	x.BodyChecksum = crc32.Update(crc32.Checksum(dst[start:], layout.Castagnoli), layout.Castagnoli, r.Item.Value)
	dst = store.AppendExtended(dst[:start], key, r, x)
	return append(binary.LittleEndian.AppendUint64(dst, stamp), r.Item.Value...)
}

// decodeStored decodes a stored record into r and x, which then alias raw. Without withBody, a split
// record gets no value.
func decodeStored(r *store.Record, x *store.Extension, key, raw []byte, withBody bool) (err error) {
	header, body := store.CutHeader(raw)
	*x, err = r.DecodeExtended(key, header)
	if err == nil && withBody && x.ValueLen > 0 {
		err = layout.AttachBody(r, *x, body)
	}
	return err
}

// valueLenOf returns the length of a decoded record's value, which need not be attached.
func valueLenOf(r *store.Record, x *store.Extension) int {
	return max(len(r.Item.Value), int(x.ValueLen))
}

// bodyChange is what a commit does with the body of a key.
type bodyChange uint8

const (
	bodyUnchanged bodyChange = iota
	bodyWritten
	bodyDeleted
)

// putStored adds a stored record to a batch. If raw is empty, it deletes the record.
func putStored(b *writeBatch, at store.Location, raw []byte, change bodyChange) {
	header, body := store.CutHeader(raw)
	keyLen := layout.RecordKeyPrefixLen + len(at.Key)
	op := deferPut(b, keyLen, header)
	layout.AppendRecordKey(op.Key[:0], at.Bucket, at.Hash, at.Key)
	b.finishOp(op)
	if change != bodyUnchanged {
		op = deferPut(b, keyLen+layout.BodySuffixLen, body)
		layout.AppendBodyKey(op.Key[:0], at)
		b.finishOp(op)
	}
}

// deferPut starts to set a key to value, or to delete it if value is empty.
func deferPut(b *writeBatch, keyLen int, value []byte) *pebble.DeferredBatchOp {
	if len(value) == 0 {
		return b.DeleteDeferred(keyLen)
	}
	op := b.SetDeferred(keyLen, len(value))
	copy(op.Value, value)
	return op
}
