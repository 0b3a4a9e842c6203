package backup

import (
	"fmt"
	"math"
	"reflect"
	"sync"
	"testing"
)

func TestGapReportGroupsByCauseAndEarlierData(t *testing.T) {
	const keys = maxExampleKeys + 2
	var r GapReport
	var examples []string
	for i := range keys {
		for _, cause := range []GapCause{GapUnreadableKey, GapLost} {
			r.Add(&Gap{Bucket: 2 - i%3, Cause: cause, Key: fmt.Append(nil, i), Error: fmt.Sprint("error ", i)})
		}
		examples = append(examples, fmt.Sprint(i))
	}
	r.Add(&Gap{Bucket: 5, Cause: GapLost, HasEarlierData: true})
	want := []GapGroup{
		{Cause: GapLost, Buckets: []int{0, 1, 2}, FirstError: "error 0"},
		{Cause: GapLost, Buckets: []int{5}, HasEarlierData: true},
		{Cause: GapUnreadableKey, Buckets: []int{0, 1, 2}, FirstError: "error 0", Keys: keys,
			ExampleKeys: examples[:maxExampleKeys]},
	}
	if got := r.Groups(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestGapNeedsAtLeastOneHash(t *testing.T) {
	for last := uint64(4); last <= 6; last++ {
		reported := false
		r := Reader{OnGap: func(*Gap) error { reported = true; return nil }}
		err := r.handleGap(fmt.Appendf(nil, `{"first": 5, "last": %d}`, last))
		if isValid := last >= 5; (err == nil) != isValid || reported != isValid {
			t.Errorf("hashes 5 to %d: got %v, and reported is %t", last, err, reported)
		}
	}
}

func TestGapReportIsSafeForConcurrentUse(t *testing.T) {
	var r GapReport
	var callers sync.WaitGroup
	for bucket := range 4 {
		callers.Go(func() { r.Add(&Gap{Bucket: bucket}) })
		callers.Go(func() { r.Groups() })
	}
	callers.Wait()
	if got := r.Groups(); len(got) != 1 || len(got[0].Buckets) != 4 {
		t.Errorf("got %+v", got)
	}
}

// The union of any three ranges has exactly their hashes, in ranges that are sorted and do not touch.
func TestRangesAreSets(t *testing.T) {
	for _, base := range []uint64{0, math.MaxUint64 - 4} {
		var all []Range
		for first := range uint64(5) {
			for last := first; last < 5; last++ {
				all = append(all, Range{base + first, base + last})
			}
		}
		bits := func(ranges ...Range) (set int) {
			for _, r := range ranges {
				set |= 2<<(r.Last-base) - 1<<(r.First-base)
			}
			return set
		}
		for i := range len(all) * len(all) * len(all) {
			in := []Range{all[i%len(all)], all[i/len(all)%len(all)], all[i/len(all)/len(all)]}
			got := Ranges(mergeRanges(in[:1], in[1:]))
			isValid := bits(got...) == bits(in...)
			for j := 1; j < len(got); j++ {
				isValid = isValid && got[j].First-base > got[j-1].Last-base+1
			}
			for _, r := range all {
				isValid = isValid && got.overlaps(r) == (bits(r)&bits(in...) != 0)
			}
			if !isValid {
				t.Fatalf("the union of %v is %v", in, got)
			}
		}
	}
}
