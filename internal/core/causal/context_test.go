package causal

import (
	"testing"

	"unkai"
)

// The test compares all pairs of sets of six dots, three for each of two seats.
func TestContainsAllIsSubset(t *testing.T) {
	intervalsOf := func(set int) (list []Interval) {
		for dot := range 6 {
			seat, counter := unkai.Seat(dot/3+1), uint64(dot%3+1)
			switch {
			case set>>dot&1 == 0:
			case counter > 1 && set>>(dot-1)&1 != 0:
				list[len(list)-1].Last = counter
			default:
				list = append(list, Interval{seat, counter, counter})
			}
		}
		return list
	}
	for a := range 1 << 6 {
		for b := range 1 << 6 {
			if got := containsAll(intervalsOf(a), intervalsOf(b)); got != (b&^a == 0) {
				t.Fatalf("containsAll(%v, %v) = %t", intervalsOf(a), intervalsOf(b), got)
			}
		}
	}
}
