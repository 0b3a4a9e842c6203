package sample

import (
	"slices"
	"testing"
)

func TestMedian(t *testing.T) {
	for want, v := range map[float64]Values{1: {1}, 3: {4, 2}, 2: {9, 1, 2}, 3.5: {4, 1, 3, 100}} {
		before := slices.Clone(v)
		if got := v.Median(); got != want || !slices.Equal(v, before) {
			t.Errorf("median of %v is %v, want %v; the values are now %v", before, got, want, v)
		}
	}
}

func TestDivideComparesTheSameRound(t *testing.T) {
	if got := (Values{100, 7, 900}).Divide(Values{50, 0, 300}); !slices.Equal(got, Values{2, 3}) {
		t.Errorf("got %v", got)
	}
}
