package replica

import (
	"iter"
	"math"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// A lookup costs about as much as scanning recordsPerLookup records. A scan makes freeLookups lookups
// before it compares the two.
const recordsPerLookup, freeLookups = 8, 8

// scanSelected is Engine.ScanHeads, but includes the value and the causal metadata of the records for which
// needsValue returns true. It looks those up one by one. If there are many, it switches to a scan with values, and
// then yields all records whole.
func scanSelected(
	engine store.Engine, b kv.Bucket, ranges []store.HashRange, needsValue func(*store.HeadEntry) bool,
) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		var rest []store.HashRange
		var e store.HeadEntry
		var buf []byte
		// In records; negative once the lookups cost more than a scan with values.
		credit := freeLookups * recordsPerLookup
		for head, err := range engine.ScanHeads(b, ranges) {
			// Switch only where the hash changes, so that the new scan repeats no record.
			if err == nil && credit < 0 && head.Hash > e.Hash {
				rest = store.ClipRanges(ranges, head.Hash, math.MaxUint64)
				break
			}
			e = head
			credit++
			if err == nil && e.ValueLen+e.CausalMetaLen > 0 && needsValue(&e) {
				credit -= recordsPerLookup
				var found store.ReadResult
				found, buf, err = engine.Get(b, e.Hash, e.Key, buf[:0], store.NoAccess)
				if err == nil && found.Record.Kind() == store.KindNone { // Purged since the scan started
					continue
				}
				e.Record = found.Record
			}
			if !yield(e.Entry, err) {
				return
			}
		}
		if len(rest) > 0 {
			engine.ScanRanges(b, rest)(yield)
		}
	}
}
