package indexes

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// checksumTable finds the keys that may have stale entries, using one sequential scan of the
// records and one of the entries. On disk that is many times faster than looking up the record of
// each entry.
//
// Each slot covers some hashes. It holds the sum of the checksums of the records' terms, minus
// those of the index entries, so a nonzero slot means a difference. Concurrent writes add false
// suspects, and two differences that cancel leave stale entries that cost a read. Neither affects
// correctness.
type checksumTable []uint16

// maxChecksumSlots limits a checksumTable to 8 MiB.
// In a larger store more keys share a slot, which adds false suspects.
const maxChecksumSlots = 1 << 22

func (s checksumTable) slotOf(hash uint64) *uint16 { return &s[hash%uint64(len(s))] }

func entryChecksum(t *store.Term, hash uint64) uint16 {
	e := t.Entry(hash)
	return uint16(e.Checksum()) | 1 // Never zero, so that a single difference cannot cancel
}

// findSuspects returns a predicate for the hashes that may have stale entries. The garbage collector
// calls it after a crash has lost the dirty set, which normally records those hashes.
func (m *Maintainer) findSuspects(ctx context.Context, active indexSet) (func(hash uint64) bool, error) {
	top, stats := m.Topology(), m.Engine.Stats()
	space := top.Space()
	// Keep the entries of dropped buckets out of the table. They are suspects anyway, and would
	// make all slots nonzero.
	hasRecords := make([]bool, top.Buckets)
	for b := range hasRecords {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		for _, err := range m.Engine.Scan(kv.Bucket(b)) {
			if err != nil && !errors.Is(err, store.ErrCorrupt) {
				return nil, fmt.Errorf("scan bucket %d: %w", b, err)
			}
			hasRecords[b] = true
			break
		}
	}
	slots := 4 << bits.Len64(uint64(max(stats.Items, 0))) // Four to eight per item
	table := make(checksumTable, min(maxChecksumSlots, slots))
	entries := int64(0)
	err := m.forEachEntry(ctx, active, func(c store.Candidate) {
		if hasRecords[space.Bucket(c.Hash)] {
			entries++
			*table.slotOf(c.Hash) -= entryChecksum(&c.Term, c.Hash)
		}
	}, nil)
	if err != nil {
		return nil, err
	}
	bytesPerLookup := int64(m.SeekCost) + stats.Bytes/max(stats.Items, 1)
	if entries*bytesPerLookup <= fullScanBytes(&stats) {
		return func(uint64) bool { return true }, nil // So few entries are cheaper to look up
	}
	for i := range hasRecords {
		if !hasRecords[i] {
			continue
		}
		b := kv.Bucket(i)
		for r, bytes := range m.bucketSlices(&top.View, b) {
			n, err := table.addRecords(m.Engine, active, b, r)
			m.scanned.Add(n)
			if err != nil {
				return nil, fmt.Errorf("scan bucket %d: %w", b, err)
			}
			if err := m.throttleGC(ctx, bytes); err != nil {
				return nil, err
			}
		}
	}
	return func(hash uint64) bool { return !hasRecords[space.Bucket(hash)] || *table.slotOf(hash) != 0 }, nil
}

// addRecords adds the terms of the records in a range, and returns the number of records.
func (s checksumTable) addRecords(
	engine store.Engine, active indexSet, b kv.Bucket, r store.HashRange,
) (n int64, _ error) {
	var terms []store.Term
	for e, err := range engine.ScanRanges(b, []store.HashRange{r}) {
		if errors.Is(err, store.ErrCorrupt) {
			continue // Its entries become suspects
		} else if err != nil {
			return n, err
		}
		n++
		terms = active.appendTerms(terms[:0], e)
		for i := range terms {
			if !slices.Contains(terms[:i], terms[i]) { // A repeated term has only one entry
				*s.slotOf(e.Hash) += entryChecksum(&terms[i], e.Hash)
			}
		}
	}
	return n, nil
}
