package replica

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	"unkai"
	"unkai/internal/store"
)

// ScanRanges calls yield, in hash order, for each accepted record of bucket b in the given hash
// ranges, until yield returns false. The entry is valid only during the call and may not be durable
// yet. For a corrupt record, only Key and Hash are set. If those are corrupt too, ScanRanges
// returns store.ErrCorrupt, because the record could belong to any key.
func (r *Local) ScanRanges(b unkai.Bucket, ranges []store.HashRange, yield func(e *store.Entry, corrupt bool) bool) error {
	return r.yieldAccepted(b, ranges, store.ScanRanges(r.engine, b, ranges), yield)
}

// ScanSelected is ScanRanges, but may omit the value and the causal metadata of a record for which
// needsValue returns false.
func (r *Local) ScanSelected(b unkai.Bucket, ranges []store.HashRange, needsValue func(*store.HeadEntry) bool, yield func(e *store.Entry, corrupt bool) bool) error {
	return r.yieldAccepted(b, ranges, scanSelected(r.engine, b, ranges, needsValue), yield)
}

func (r *Local) yieldAccepted(b unkai.Bucket, ranges []store.HashRange, records iter.Seq2[store.Entry, error], yield func(e *store.Entry, corrupt bool) bool) error {
	var e store.Entry // Reused for every call of yield
	space := r.topology().Space()
	for entry, err := range r.scanned.countRecords(scanForListing, records) {
		e = entry
		if errors.Is(err, store.ErrCorrupt) && len(e.Key) > 0 && space.Hash(e.Key) == e.Hash {
			r.CheckRecord(b, e.Hash, e.Key) // Mark the key for restoration
			if !slices.ContainsFunc(ranges, func(r store.HashRange) bool { return e.Hash >= r.First && e.Hash <= r.Last }) {
				continue
			}
		} else if err != nil {
			if errors.Is(err, store.ErrCorrupt) {
				r.markBucketCorrupt(b)
			}
			return fmt.Errorf("scan bucket %d: %w", b, err)
		}
		if (err != nil || e.Record.Ballot != 0) && !yield(&e, err != nil) {
			return nil
		}
	}
	return nil
}
