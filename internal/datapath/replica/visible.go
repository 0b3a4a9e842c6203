package replica

import (
	"errors"
	"fmt"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// ScanVisible passes the keys of a bucket to yield that have a value at this replica, at a time in
// milliseconds since 1970: how many bytes key and value are, and whether there are several
// values. A damaged record ends it with ErrCorrupt: nobody knows what that was.
func (r *Local) ScanVisible(b unkai.Bucket, now int64, yield func(key []byte, size int, several bool) bool) error {
	top := r.topology()
	for e, err := range r.engine.Scan(b) {
		if err != nil {
			if errors.Is(err, store.ErrCorrupt) && len(e.Key) > 0 && top.Space().Hash(e.Key) == e.Hash {
				r.CheckRecord(b, e.Hash, e.Key) // or nobody would restore it
			}
			return fmt.Errorf("scan bucket %d: %w", b, err)
		}
		if n := values(top, &e.Record, now); n > 0 && !yield(e.Key, len(e.Key)+len(e.Record.Item.Value), n > 1) {
			return nil
		}
	}
	return nil
}

// StoreStats counts what is held.
func (r *Local) StoreStats() store.Stats { return r.engine.Stats() }

// values is how many values a record has that can be read.
func values(top *topology.Topology, rec *store.Record, now int64) (n int) {
	there := func(it *unkai.Item) bool { return it.Expiry == 0 || it.Expiry > now }
	if !causal.HasMultipleVersions(rec.CausalMeta) {
		if rec.Ballot != 0 && !rec.Tombstone && !top.IsFlushed(rec.Epoch) && there(&rec.Item) {
			return 1
		}
		return 0
	}
	known, err := DecodeCausal(rec)
	if err != nil {
		return 1 // it may have some
	}
	all := known.Siblings(nil, top.FlushEpoch)
	for i := range all {
		if there(&all[i]) {
			n++
		}
	}
	return n
}
