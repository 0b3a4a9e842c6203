package replica

import (
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/store"
)

// ScanRanges passes what this replica has accepted of a bucket's keys with the hashes of some ranges to
// yield, in the order of the hashes, until that returns false. Key, value and tail are valid
// during the call only, and some may not be durable yet. Of a damaged record only key and hash
// are passed. If even those are not known it ends with ErrCorrupt: any key may be the one.
func (r *Local) ScanRanges(b unkai.Bucket, ranges []store.HashRange, yield func(e *store.Entry, damaged bool) bool) error {
	space := r.topology().Space()
	for e, err := range store.ScanRanges(r.engine, b, ranges) {
		if errors.Is(err, store.ErrCorrupt) && len(e.Key) > 0 && space.Hash(e.Key) == e.Hash {
			r.CheckRecord(b, e.Hash, e.Key) // or nobody would restore it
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
