package store

import (
	"fmt"
	"iter"

	"unkai"
)

// HeadEntry is a key with its record as Engine.Head returns it: without the value and the causal
// metadata.
type HeadEntry struct {
	Entry
	ValueLen      int
	CausalMetaLen int
}

// HeadScanner is an Engine that can scan records without reading large values.
type HeadScanner interface {
	// ScanHeads is like RangeScanner.ScanRanges, but omits values and causal metadata. Like
	// Engine.Head, it need not detect a corrupt value.
	ScanHeads(b unkai.Bucket, ranges []HashRange) iter.Seq2[HeadEntry, error]
}

// ScanHeads implements HeadScanner.ScanHeads for any engine. It falls back to ScanRanges.
func ScanHeads(e Engine, b unkai.Bucket, ranges []HashRange) iter.Seq2[HeadEntry, error] {
	if s, ok := e.(HeadScanner); ok {
		return s.ScanHeads(b, ranges)
	}
	return func(yield func(HeadEntry, error) bool) {
		for entry, err := range ScanRanges(e, b, ranges) {
			if !yield(entry.Head(), err) {
				return
			}
		}
	}
}

// HeadPeeker is an Engine whose scans normally wait for the pending writes.
type HeadPeeker interface {
	// PeekHeads is like HeadScanner.ScanHeads, but does not wait. It may miss the writes that have
	// not completed.
	PeekHeads(b unkai.Bucket, ranges []HashRange) iter.Seq2[HeadEntry, error]
}

// PeekHeads implements HeadPeeker.PeekHeads for any engine. It falls back to ScanHeads.
func PeekHeads(e Engine, b unkai.Bucket, ranges []HashRange) iter.Seq2[HeadEntry, error] {
	if p, ok := e.(HeadPeeker); ok {
		return p.PeekHeads(b, ranges)
	}
	return ScanHeads(e, b, ranges)
}

// Head returns the entry without its value and causal metadata.
func (e Entry) Head() HeadEntry {
	h := HeadEntry{Entry: e, ValueLen: len(e.Record.Item.Value), CausalMetaLen: len(e.Record.CausalMeta)}
	h.Record.Item.Value, h.Record.CausalMeta = nil, nil
	return h
}

// ErrNoValueToKeep is the ErrConflict of a write with KeepValue that replaces no strong item.
var ErrNoValueToKeep = fmt.Errorf("%w: the record has no value to keep", ErrConflict)

// Validate checks that the write is consistent. Its errors wrap ErrInvalidRecord.
func (w *Write) Validate() error {
	if w.KeepValue && (w.Record.Kind() != KindItem || w.Record.Len() > 0 || w.ReplaceCorrupt) {
		return fmt.Errorf("%w: only a strong item without a value can keep the stored value", ErrInvalidRecord)
	}
	return w.Record.Validate()
}

// LoadKeptValue implements Write.KeepValue by reading the value. It appends the value to dst.
func LoadKeptValue(e Engine, w *Write, dst []byte) ([]byte, error) {
	old, dst, err := e.Get(w.Bucket, w.Hash, w.Key, dst, NoAccess)
	switch {
	case err != nil:
		return dst, err
	case old.Record.Ballot != w.ExpectedBallot || old.Record.Promise != w.ExpectedPromise:
		return dst, ErrConflict
	case old.Record.Kind() != KindItem || old.CausalMetaLen > 0:
		return dst, ErrNoValueToKeep
	}
	return dst, nil
}
