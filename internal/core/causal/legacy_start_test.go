package causal_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/register"
	"unkai/internal/test/testenv"
)

// Without a clock, counters have no mark, like those of release 0.7.0. Nodes create them with any first values, count,
// and merge in any order. As in that release, the result is the highest first value plus every increment.
func TestUnmarkedCountersKeepTheirValues(t *testing.T) {
	for seed := range testenv.ByTier[uint64](100, 300) {
		rng := rand.New(rand.NewPCG(seed, 9))
		nodes, dots := make([]node, 4), new(uint64)
		for i := range nodes {
			nodes[i] = node{seat: unkai.Seat(i + 1), counter: dots, now: 1000, epoch: 1, writesLegacy: true}
		}
		var highestFirst, added uint64
		for range 20 {
			n, first, delta := &nodes[rng.IntN(len(nodes))], rng.Uint64N(4), 1+rng.Uint64N(100)
			if rng.IntN(3) == 0 {
				n.record = causal.Merge(n.record, nodes[rng.IntN(len(nodes))].record)
			}
			if n.applyOp(add(fmt.Sprint(first))).Status == unkai.OK {
				highestFirst = max(highestFirst, first)
			}
			if rng.IntN(4) == 0 {
				n.applyOp(touch(5000 + int64(delta)))
			}
			n.applyOp(incr(delta))
			added += delta
		}
		var merged causal.Record
		for i := range nodes {
			merged = causal.Merge(merged, nodes[i].record)
		}
		head := merged.Head()
		decoded, err := causal.Decode(head, merged.AppendCausalMeta(nil, &head))
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		got := decoded.Siblings(nil, causal.Flush{})
		if want := fmt.Sprint(highestFirst + added); len(got) != 1 || string(bytes.TrimSpace(got[0].Value)) != want {
			t.Fatalf("seed %d: got %+v, want %s", seed, got, want)
		}
	}
}

// applyAt applies operations some milliseconds after flushTime, on a node whose last flush is the given one.
func applyAt(r causal.Record, seat unkai.Seat, millis int64, flush causal.Flush, ops ...unkai.Op) causal.Record {
	for _, op := range ops {
		clock := register.ClockCounter(flushTime + millis)
		env := causal.Env{
			Now: flushTime + millis, Clock: clock, Dot: unkai.MakeBallot(max(clock, r.Seen.MaxCounter())+1, seat),
			Epoch: max(flush.Epoch, 1), Flush: flush, MaxValueLen: 30, WritesLegacy: true,
		}
		out, _ := env.Apply(r, &op, nil)
		r = out.Record
	}
	return r
}

// withoutMarks returns a record of one counter as release 0.7.0 would have written it.
func withoutMarks(r causal.Record) causal.Record {
	start := &r.Versions[0].Legacy.Entries[0]
	start.Last = start.First
	return r
}

// mergedValues returns the sorted siblings of the merged records.
func mergedValues(flush causal.Flush, records ...causal.Record) (values []string) {
	var merged causal.Record
	for _, r := range records {
		merged = causal.Merge(merged, r)
	}
	for _, it := range merged.Siblings(nil, flush) {
		values = append(values, string(bytes.TrimSpace(it.Value)))
	}
	slices.Sort(values)
	return values
}

// Unmarked counters add up only if they have started on the same absent key, and one of them has counted.
func TestOnlyFamiliesOfUnmarkedCountersAddUp(t *testing.T) {
	marked := func(seat unkai.Seat, ops ...unkai.Op) causal.Record {
		return applyAt(causal.Record{}, seat, 0, causal.Flush{}, ops...)
	}
	unmarked := func(seat unkai.Seat, ops ...unkai.Op) causal.Record { return withoutMarks(marked(seat, ops...)) }
	withoutStart, _ := legacyPair(add("17"))
	type records = []causal.Record
	for _, c := range []struct {
		name   string
		others records
		want   []string
	}{
		{"none has counted", records{unmarked(3, add("17"))}, []string{"17", "42"}},
		{"one has no start time", records{withoutStart.record}, []string{"17", "42"}},
		{"one has counted", records{unmarked(3, add("17"), incr(1))}, []string{"43"}},
		{"one is marked", records{marked(1, add("17")), marked(3, add("5"), incr(1))}, []string{"17", "42", "6"}},
		{"a lower one is marked", records{marked(1, add("5")), unmarked(3, add("17"), incr(1))}, []string{"43", "5"}},
		{"one is a text", records{marked(1, set("x")), unmarked(3, add("17"), incr(1))}, []string{"43", "x"}},
		{"one follows a delete", records{unmarked(3, set("x"), del, add("17"), incr(1))}, []string{"18", "42"}},
		{
			"only another family has counted", records{unmarked(3, add("17")), withoutFamily()},
			[]string{"17", "42", "6"},
		},
	} {
		got := mergedValues(causal.Flush{}, append(c.others, unmarked(2, add("42")))...)
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
	expiring := withExpiry(add("17"), flushTime+1600)
	family := causal.Merge(unmarked(1, expiring, incr(1)), unmarked(2, withExpiry(add("42"), flushTime+1600)))
	if got := mergedValues(causal.Flush{}, applyAt(family, 1, 1600, causal.Flush{}, get)); len(got) > 0 {
		t.Errorf("got %q after the family has expired", got)
	}
}

// withoutFamily returns an old counter that has the value 6 and has started with a set.
func withoutFamily() causal.Record {
	return applyAt(causal.Record{}, 4, -1600, causal.Flush{}, set("5"), incr(1))
}

// Three nodes start a rate limiter's counter, at any times and with any TTLs. A new window begins with a counter that
// starts after all earlier ones have expired. The increments of the last window add up with no others.
func TestLastWindowOfCounterStaysApart(t *testing.T) {
	const window = 1600
	flush := causal.Flush{Epoch: 2}
	flushed := applyAt(causal.Record{}, 4, -window, causal.Flush{}, add("0"))
	for choice := range 9 * 9 * 9 {
		var starts, ends [3]int64
		for i, rest := 0, int64(choice); i < len(starts); i, rest = i+1, rest/9 {
			starts[i] = rest % 3 * window
			ends[i] = starts[i] + []int64{window, window + 16, 1 << 30}[rest/3%3]
		}
		var lastWindow int64
		for _, start := range starts {
			overlaps := false
			for i := range starts {
				overlaps = overlaps || (starts[i] < start && start < ends[i])
			}
			if !overlaps {
				lastWindow = max(lastWindow, start)
			}
		}
		records, last := []causal.Record{flushed}, 0
		for i, start := range starts {
			// A restart has moved the dots ahead of the clock, so their order differs from that of the starts.
			r := causal.Record{}.WithWatermark(unkai.Watermark{Counter: 1 << 46})
			create := withExpiry(add("0"), flushTime+ends[i])
			records = append(records, applyAt(r, unkai.Seat(i+1), start, flush, create, incr(1<<i)))
			if start >= lastWindow {
				last += 1 << i
			}
		}
		if got := mergedValues(flush, records...); !slices.Contains(got, fmt.Sprint(last)) {
			t.Fatalf("starts %d, ends %d: got %q, want %d among them", starts, ends, got, last)
		}
		for _, r := range records[1:] {
			withoutMarks(r)
		}
		if got := mergedValues(flush, records...); !slices.Equal(got, []string{"7"}) {
			t.Fatalf("starts %d, ends %d: got %q without marks, want the sum of all", starts, ends, got)
		}
	}
}

// A partitioned node increments a counter that another deletes. The increment belongs to the counter's window.
func TestRemovedIncrementsStayInTheirWindow(t *testing.T) {
	var noFlush causal.Flush
	for restartAt, want := range map[int64][]string{1584: {"5"}, 1600: {"0", "14"}} {
		shared := applyAt(causal.Record{}, 1, 0, noFlush, withExpiry(add("0"), flushTime+1600), incr(9))
		restarted := applyAt(applyAt(shared, 1, 800, noFlush, del), 1, restartAt, noFlush, add("0"))
		got := mergedValues(noFlush, restarted, applyAt(shared, 2, 800, noFlush, incr(5)))
		if !slices.Equal(got, want) {
			t.Errorf("restart after %d ms: got %q, want %q", restartAt, got, want)
		}
	}
}
