package replica

import (
	"errors"
	"fmt"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// ScanVisible calls yield for each key of a bucket that has a readable value at now, in Unix
// milliseconds. A corrupt record ends the scan with store.ErrCorrupt.
func (r *Local) ScanVisible(b unkai.Bucket, now int64, yield func(key []byte) bool) error {
	top := r.topology()
	for e, err := range r.scanned.countRecords(scanForModeChange, r.engine.Scan(b)) {
		if err != nil {
			if errors.Is(err, store.ErrCorrupt) && len(e.Key) > 0 && top.Space().Hash(e.Key) == e.Hash {
				r.CheckRecord(b, e.Hash, e.Key) // Mark the key for restoration
			}
			return fmt.Errorf("scan bucket %d: %w", b, err)
		}
		if countVisibleValues(top, e.Key, &e.Record, now) > 0 && !yield(e.Key) {
			return nil
		}
	}
	return nil
}

// StoreStats returns the storage engine's statistics.
func (r *Local) StoreStats() store.Stats { return r.engine.Stats() }

func countVisibleValues(top *topology.Topology, key []byte, rec *store.Record, now int64) (n int) {
	isLive := func(it *unkai.Item) bool { return it.Expiry == 0 || it.Expiry > now }
	if !causal.HasMultipleVersions(rec.CausalMeta) {
		if rec.Ballot != 0 && !rec.Tombstone && !sweep.IsFlushed(top, key, rec) && isLive(&rec.Item) {
			return 1
		}
		return 0
	}
	decoded, err := store.DecodeCausal(rec)
	if err != nil {
		return 1 // Assume that it has a value
	}
	siblings := decoded.Siblings(nil, top.FlushOf(key))
	for i := range siblings {
		if isLive(&siblings[i]) {
			n++
		}
	}
	return n
}
