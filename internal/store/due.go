package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"iter"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// The due index lets the sweeper find expired items and tombstones without a scan of the records (Engine.ScanDue).
//
// A bare promise is a record with a Paxos promise but no accepted value.

// A due time is when a record next needs garbage collection. It is NeverDue, DueNow, or an
// expiration time in Unix milliseconds from MinExpiry to MaxDue.
const (
	NeverDue  int64 = 0
	DueNow    int64 = 1         // A tombstone, a bare promise, or a causal record with obsolete parts
	MinExpiry int64 = 2         // An earlier expiration time is raised to this one
	MaxDue    int64 = 1<<48 - 1 // The disk engine stores a due time in 6 bytes
)

// DueEntry is an entry of a bucket's due index.
type DueEntry struct {
	Due  int64
	Hash uint64
	Key  []byte
}

// DueTime returns the due time of a record, which must include its causal metadata.
func DueTime(r *Record) int64 {
	switch kind := r.Kind(); {
	case kind == KindNone:
		return NeverDue
	case kind != KindItem:
		return DueNow
	case causal.NeedsSweep(r.CausalMeta): // It has several versions, or awaits a watermark
		return siblingsDueTime(r)
	}
	return ExpiryDueTime(r.Item.Expiry)
}

// ExpiryDueTime returns the due time of an item with the given kv.Item.Expiry.
func ExpiryDueTime(expiry int64) int64 {
	if expiry == 0 {
		return NeverDue
	}
	return min(max(expiry, MinExpiry), MaxDue)
}

// siblingsDueTime returns the earliest expiration time of a causal record's versions. It returns
// DueNow if a watermark may make a part obsolete: a tombstone, a retry entry, surplus counter state,
// or a version that a flush may separate from the others.
func siblingsDueTime(r *Record) int64 {
	decoded, err := DecodeCausal(r)
	if err != nil || len(decoded.Seen.Retries) > 0 || decoded.AwaitedCounter() != 0 {
		return DueNow
	}
	due := NeverDue
	for i := range decoded.Versions {
		v := &decoded.Versions[i]
		if v.Tombstone || v.Epoch != r.Epoch {
			return DueNow
		}
		at := ExpiryDueTime(v.Item.Expiry)
		if at == NeverDue {
			continue
		}
		if due == NeverDue || at < due {
			due = at
		}
	}
	return due
}

// PeekDueTime returns the time of an encoded record's entry in the due index, or NeverDue if b is
// empty. It need not verify the record, so the result for a corrupt one is arbitrary.
func PeekDueTime(key, b []byte) int64 {
	if len(b) < recordHeaderSize {
		return NeverDue
	}
	if b[0]&extendedDue != 0 { // A write has extended the TTL and left the entry in place
		return peekExtension(b).IndexedDue
	}
	if HasCausalMeta(b) && !IsSplit(b) { // A split record has no siblings
		r, _ := DecodeRecord(key, b) // An error yields the zero Record
		return DueTime(&r)
	}
	fields := b[1]
	ballot := binary.LittleEndian.Uint64(b[6:])
	end := recordHeaderSize + optionalLen(versionPlain, fields) // The expiration time is the last of these fields
	switch {
	case fields&fieldTombstone != 0 || ballot == 0:
		return DueNow
	case fields&fieldExpiry == 0 || len(b) < end:
		return NeverDue
	}
	return ExpiryDueTime(int64(binary.LittleEndian.Uint64(b[end-8:])))
}

// SortByDue implements Engine.ScanDue without an index, by reading all records of a bucket. It
// skips corrupt records.
func SortByDue(records iter.Seq2[Entry, error], from, to int64) iter.Seq2[DueEntry, error] {
	return func(yield func(DueEntry, error) bool) {
		var entries []DueEntry
		for e, err := range records {
			if errors.Is(err, ErrCorrupt) {
				continue
			}
			if err != nil {
				yield(DueEntry{}, err)
				return
			}
			if due := DueTime(&e.Record); due >= max(from, DueNow) && due <= to {
				entries = append(entries, DueEntry{due, e.Hash, slices.Clone(e.Key)})
			}
		}
		slices.SortStableFunc(entries, func(a, b DueEntry) int { return cmp.Compare(a.Due, b.Due) })
		for _, e := range entries {
			if !yield(e, nil) {
				return
			}
		}
	}
}

// PersistentDueIndex is an Engine whose due index outlives the process. Releases up to 0.2.0 do not
// maintain the index, so it may need a backfill and may have stale entries.
type PersistentDueIndex interface {
	// HasDueIndex reports whether every due record of a bucket has its entry.
	HasDueIndex(b kv.Bucket) bool
	// BackfillDue reads all records of a bucket and adds their entries. Call it for the buckets in
	// ascending order: HasDueIndex becomes true only if it is true for all lower buckets.
	BackfillDue(b kv.Bucket) error
	// RemoveStaleDue removes those entries whose due time differs from their record's. If an
	// entry was left in place when the TTL was extended, it moves to the record's due time.
	RemoveStaleDue(b kv.Bucket, entries []DueEntry) error
	// SweptEpoch returns the last value of SetSweptEpoch, or 0 if release 0.2.0 or earlier has opened
	// the store since.
	SweptEpoch() kv.Epoch
	// SetSweptEpoch durably records that the store has no records left that a flush or a mode
	// change up to this epoch has hidden. The due index does not cover those.
	SetSweptEpoch(kv.Epoch) error
}
