package replica

import (
	"errors"
	"fmt"
	"iter"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Listings, repair, migration and the sweeper read a bucket's records through this file. It selects the
// engine's scan, counts the records by purpose, and applies the caller's policy for corrupt records. To
// mark a key is to add it to the replica's CorruptSet, so that repair restores its record from the other
// replicas.

// ScanOptions selects the records of a scan.
type ScanOptions struct {
	Purpose ScanPurpose
	// Ranges limits the scan, and makes it yield records in hash order. Nil means the whole bucket.
	Ranges []store.HashRange
	// NeedsValue lets a scan of Ranges omit the value and the causal metadata of the records for which
	// it returns false. It may be nil.
	NeedsValue func(*store.HeadEntry) bool
	OnCorrupt  CorruptPolicy
}

// CorruptPolicy is what a scan does with a corrupt record.
type CorruptPolicy uint8

const (
	// FailOnCorrupt marks the key for restoration, and ends the scan with store.ErrCorrupt.
	FailOnCorrupt CorruptPolicy = iota
	// SkipCorrupt ignores the record.
	SkipCorrupt
	// YieldCorrupt marks the key, and yields only its Key and Hash. If those are corrupt too, the record
	// could belong to any key, so the scan marks the bucket and fails.
	YieldCorrupt
)

// Scan calls yield for each accepted record of a bucket, until yield returns false. The entry is valid
// only during the call and may not be durable yet.
func (r *Local) Scan(b kv.Bucket, opts ScanOptions, yield func(e *store.Entry, corrupt bool) bool) error {
	var e store.Entry // Reused for every call of yield
	isInRange := func(r store.HashRange) bool { return e.Hash >= r.First && e.Hash <= r.Last }
	for entry, err := range r.readRecords(b, opts) {
		e = entry
		switch {
		case err == nil:
			if e.Record.Ballot != 0 && !yield(&e, false) {
				return nil
			}
		case !errors.Is(err, store.ErrCorrupt) || !r.tolerateCorrupt(b, &e, opts.OnCorrupt):
			return fmt.Errorf("scan bucket %d: %w", b, err)
		case opts.OnCorrupt == YieldCorrupt && (opts.Ranges == nil || slices.ContainsFunc(opts.Ranges, isInRange)):
			if !yield(&e, true) {
				return nil
			}
		}
	}
	return nil
}

// readRecords returns all selected records, including corrupt ones and those with only a promise.
func (r *Local) readRecords(b kv.Bucket, opts ScanOptions) (records iter.Seq2[store.Entry, error]) {
	switch {
	case opts.Ranges == nil:
		records = r.engine.Scan(b)
	case opts.NeedsValue == nil:
		records = r.engine.ScanRanges(b, opts.Ranges)
	default:
		records = scanSelected(r.engine, b, opts.Ranges, opts.NeedsValue)
	}
	return r.scanned.countRecords(opts.Purpose, records)
}

// tolerateCorrupt applies a policy to a corrupt record, and reports whether the scan continues.
func (r *Local) tolerateCorrupt(b kv.Bucket, e *store.Entry, policy CorruptPolicy) bool {
	switch {
	case policy == SkipCorrupt:
		return true
	case len(e.Key) > 0 && r.topology().Space().Hash(e.Key) == e.Hash:
		r.CheckRecord(b, e.Hash, e.Key)
		return policy == YieldCorrupt
	case policy == YieldCorrupt:
		r.markBucketCorrupt(b)
	}
	return false
}
