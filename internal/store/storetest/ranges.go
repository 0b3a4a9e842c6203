package storetest

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/store"
)

// ScanRanges returns the records of a full scan that lie in the ranges.
func testScanRanges(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	all := fillBucket(t, e, 3, 300)
	fillBucket(t, e, 2, 20)
	fillBucket(t, e, 4, 20)
	rng := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		bounds := make([]uint64, 2*rng.IntN(6))
		for i := range bounds {
			bounds[i] = rng.Uint64()
			if rng.IntN(4) == 0 { // Put the bound exactly on a record
				bounds[i] = hashOf(keyN(rng.IntN(300)))
			}
		}
		slices.Sort(bounds)
		if bounds = slices.Compact(bounds); len(bounds)%2 == 1 {
			bounds = append(bounds, math.MaxUint64)
		}
		var ranges []store.HashRange
		want := contents{}
		for i := 0; i < len(bounds); i += 2 {
			ranges = append(ranges, store.HashRange{First: bounds[i], Last: bounds[i+1]})
			for k, rec := range all {
				if h := hashOf([]byte(k)); h >= bounds[i] && h <= bounds[i+1] {
					want[k] = rec
				}
			}
		}
		checkContents(t, "some ranges", collectScan(t, e.ScanRanges(3, ranges)), want)
	}
	for _, err := range e.ScanRanges(3, []store.HashRange{{First: 0, Last: math.MaxUint64}}) {
		if err != nil {
			t.Fatal(err)
		}
		break // Stopping early must be safe
	}
}
