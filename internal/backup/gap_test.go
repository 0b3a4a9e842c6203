package backup

import (
	"fmt"
	"reflect"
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
