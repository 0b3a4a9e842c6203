package replica

import (
	"iter"
	"sync/atomic"

	"unkai/internal/store"
)

// ScanPurpose is the reason for a scan of records.
type ScanPurpose int

// The purposes by which scanned records are counted.
const (
	ScanForRebuild ScanPurpose = iota
	ScanForScrub
	ScanForRepair
	ScanForMigration
	ScanForListing
	ScanForModeChange
	ScanForSweep
	numScanPurposes
)

// scanPurposeNames are the values of a metric's label, and must not change.
var scanPurposeNames = [numScanPurposes]string{
	"rebuild", "scrub", "repair", "migration", "listing", "mode_change", "sweep",
}

// scanCounters counts scanned records by purpose.
type scanCounters [numScanPurposes]atomic.Int64

// countRecords returns records, and counts those that the caller consumes when it has finished.
func (c *scanCounters) countRecords(
	p ScanPurpose, records iter.Seq2[store.Entry, error],
) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		n := int64(0)
		for e, err := range records {
			n++
			if !yield(e, err) {
				break
			}
		}
		c[p].Add(n)
	}
}

// ScannedRecords returns the number of records that scans have read since startup, by purpose.
func (r *Local) ScannedRecords() map[string]int64 {
	out := make(map[string]int64, numScanPurposes)
	for p, name := range scanPurposeNames {
		out[name] = r.scanned[p].Load()
	}
	return out
}

// StoreStats returns the storage engine's statistics.
func (r *Local) StoreStats() store.Stats { return r.engine.Stats() }
