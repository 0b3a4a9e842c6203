package store

import (
	"fmt"
	"iter"

	"unkai/internal/core/causal"
)

// Some operations do not need a key's value. They read only the record's head, and write with
// Write.KeepValue, which leaves the stored value in place. A touch is an example.

// HeadEntry is a key with its record as Engine.Head returns it: without the value and the causal
// metadata.
type HeadEntry struct {
	Entry
	ValueLen      int
	CausalMetaLen int
}

// OmitValues turns the result of Engine.ScanRanges into that of Engine.ScanHeads.
func OmitValues(entries iter.Seq2[Entry, error]) iter.Seq2[HeadEntry, error] {
	return func(yield func(HeadEntry, error) bool) {
		for entry, err := range entries {
			if !yield(entry.Head(), err) {
				return
			}
		}
	}
}

// Head returns the entry without its value and causal metadata.
func (e Entry) Head() HeadEntry {
	h := HeadEntry{Entry: e, ValueLen: len(e.Record.Item.Value), CausalMetaLen: len(e.Record.CausalMeta)}
	h.Record.Item.Value, h.Record.CausalMeta = nil, nil
	return h
}

// ErrNoValueToKeep is the ErrConflict of a write with KeepValue that replaces no item of its
// consistency mode.
var ErrNoValueToKeep = fmt.Errorf("%w: the record has no value to keep", ErrConflict)

// Validate checks that the write is consistent. Its errors wrap ErrInvalidRecord.
func (w *Write) Validate() error {
	if w.KeepValue && !w.mayKeepValue() {
		return fmt.Errorf("%w: only an item without a value and siblings can keep the stored value", ErrInvalidRecord)
	}
	return w.Record.Validate()
}

// mayKeepValue reports whether the rest of the write allows KeepValue.
// causal.NeedsSweep is true for a record that has several versions or awaits a watermark.
func (w *Write) mayKeepValue() bool {
	isItemWithoutValue := w.Record.Kind() == KindItem && len(w.Record.Item.Value) == 0
	return isItemWithoutValue && !causal.NeedsSweep(w.Record.CausalMeta) && !w.ReplaceCorrupt
}

// CanKeepValueOf reports whether a write with KeepValue may replace a record.
func (w *Write) CanKeepValueOf(kind Kind, hasCausalMeta bool) bool {
	return kind == KindItem && hasCausalMeta == (len(w.Record.CausalMeta) > 0)
}

// LoadStoredValue implements Write.KeepValue by reading the value. It appends the value to dst.
func LoadStoredValue(e Engine, w *Write, dst []byte) ([]byte, error) {
	old, dst, err := e.Get(w.Bucket, w.Hash, w.Key, dst, NoAccess)
	switch {
	case err != nil:
		return dst, err
	case old.Record.Ballot != w.ExpectedBallot || old.Record.Promise != w.ExpectedPromise:
		return dst, ErrConflict
	case !w.CanKeepValueOf(old.Record.Kind(), old.CausalMetaLen > 0):
		return dst, ErrNoValueToKeep
	}
	return dst[:len(dst)-old.CausalMetaLen], nil
}
