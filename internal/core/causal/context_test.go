package causal

import (
	"reflect"
	"testing"

	"unkai/internal/core/kv"
)

// dotSet is the reference model of a context. It has one bit for each dot of two seats.
type dotSet uint

const (
	modelCounters = 3 // For each seat
	modelSets     = dotSet(1) << (2 * modelCounters)
)

func modelDot(bit int) Dot {
	return kv.MakeBallot(uint64(bit%modelCounters+1), kv.Seat(bit/modelCounters+1))
}

// context returns the canonical context of the dots that are in s or that w covers.
func (s dotSet) context(w kv.Watermark) Context {
	c := Context{Watermark: w}
	for bit := range 2 * modelCounters {
		d, n := modelDot(bit), len(c.Intervals)
		switch {
		case s>>bit&1 == 0 || w.Covers(d):
		case n > 0 && c.Intervals[n-1].Seat == d.Seat() && c.Intervals[n-1].Last == d.Counter()-1:
			c.Intervals[n-1].Last++
		default:
			c.Intervals = append(c.Intervals, dotInterval(d))
		}
	}
	return c
}

func TestContextIsSetOfDots(t *testing.T) {
	var none kv.Watermark
	for _, w := range []kv.Watermark{none, {Counter: 1, Seat: 2}, {Counter: 2, Seat: 1}} {
		for a := range modelSets {
			c := a.context(w)
			for bit := range 2 * modelCounters {
				if d := modelDot(bit); c.Has(d) != (a>>bit&1 != 0 || w.Covers(d)) {
					t.Fatalf("%+v: Has(%v) = %t", c, d, c.Has(d))
				}
			}
			for b := range modelSets {
				other := b.context(none)
				if got, want := c.Union(other), (a | b).context(w); !reflect.DeepEqual(got, want) {
					t.Fatalf("the union of %+v and %+v is %+v, want %+v", c, other, got, want)
				}
				if got := containsAll(c.Intervals, other.Intervals); w == none && got != (b&^a == 0) {
					t.Fatalf("containsAll(%v, %v) = %t", c.Intervals, other.Intervals, got)
				}
			}
		}
	}
}

// A new dot covers the counters that its node has skipped only if none of them can identify a change of the key.
func TestNewDotCoversSkippedCountersOnlyIfRecordsAreComplete(t *testing.T) {
	const skipped = modelCounters + 1
	for set := range modelSets {
		for _, seat := range []kv.Seat{1, 2} {
			c, last := set.context(kv.Watermark{}), uint64(0)
			for n := range uint64(skipped) {
				if c.Has(kv.MakeBallot(n, seat)) {
					last = n
				}
			}
			for completeSince := range uint64(skipped + 1) {
				first := uint64(skipped + 1)
				if last > 0 && last >= completeSince {
					first = last
				}
				want := c.Union(Context{Intervals: []Interval{{seat, first, skipped + 1}}})
				got := c.withDot(kv.MakeBallot(skipped+1, seat), completeSince)
				if !reflect.DeepEqual(got, want) {
					t.Fatalf("%+v, seat %d, complete since %d: got %+v, want %+v", c, seat, completeSince, got, want)
				}
			}
		}
	}
}
