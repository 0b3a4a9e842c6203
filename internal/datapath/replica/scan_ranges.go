package replica

import (
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/store"
)

// ScanRanges calls yield, in hash order, for each accepted record of bucket b in the given hash
// ranges, until yield returns false. The entry is valid only during the call and may not be durable
// yet. For a corrupt record, only Key and Hash are set. If those are corrupt too, ScanRanges
// returns store.ErrCorrupt, because the record could belong to any key.
func (r *Local) ScanRanges(b unkai.Bucket, ranges []store.HashRange, yield func(e *store.Entry, corrupt bool) bool) error {
	space := r.topology().Space()
	for e, err := range r.scanned.countRecords(scanForListing, store.ScanRanges(r.engine, b, ranges)) {
		if errors.Is(err, store.ErrCorrupt) && len(e.Key) > 0 && space.Hash(e.Key) == e.Hash {
			r.CheckRecord(b, e.Hash, e.Key) // Mark the key for restoration
			if !slices.ContainsFunc(ranges, func(r store.HashRange) bool { return e.Hash >= r.First && e.Hash <= r.Last }) {
				continue
			}
		} else if err != nil {
			return fmt.Errorf("scan bucket %d: %w", b, err)
		}
		if (err != nil || e.Record.Ballot != 0) && !yield(&e, err != nil) {
			return nil
		}
	}
	return nil
}
