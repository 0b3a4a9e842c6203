package causal_test

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/test/testenv"
)

// Three nodes move a counter in both directions while they restart, hand it off and advance their watermarks. The
// reference model is the set of changes that each node has seen.
func TestCounterStaysExactAcrossRestartsAndWatermarks(t *testing.T) {
	const first, steps = 1 << 20, 60
	for seed := range testenv.ByTier[uint64](200, 20_000) {
		rng := rand.New(rand.NewPCG(seed, 7))
		start, _ := legacyPair(set(strconv.Itoa(first)))
		nodes := []node{*start, *start, *start}
		nodes[1].seat, nodes[2].seat = 2, 3
		var seen [3]uint64
		var deltas [steps]int
		var watermark unkai.Watermark
		merge := func(to, from int) {
			nodes[to].record = causal.Merge(nodes[to].record, nodes[from].record)
			seen[to] |= seen[from]
		}
		for step := range steps {
			i := rng.IntN(len(nodes))
			n := &nodes[i]
			switch rng.IntN(12) {
			case 0:
				n.completeSince = *n.counter
			case 1: // Node 2 hands off its record to node 0, and reads that of node 1
				merge(0, 2)
				nodes[2].record, seen[2], nodes[2].completeSince = nodes[1].record, seen[1], *n.counter
			case 2:
				for _, pair := range [][2]int{{0, 1}, {0, 2}, {1, 0}, {2, 0}} {
					merge(pair[0], pair[1])
				}
				watermark = unkai.Watermark{Counter: *n.counter, Seat: 3}
			case 3, 4:
				n.record = n.record.WithWatermark(watermark)
			case 5, 6:
				merge(i, rng.IntN(len(nodes)))
			case 7, 8:
				n.applyOp(touch(9000 + int64(step)))
			default:
				deltas[step] = rng.IntN(2000) - 500
				n.applyOp(move(deltas[step]))
				seen[i] |= 1 << step
			}
			want := first
			for k, delta := range deltas {
				want += delta * int(seen[i]>>k&1)
			}
			if got := n.values(); len(got) != 1 || strings.TrimSpace(got[0]) != strconv.Itoa(want) {
				t.Fatalf("seed %d, step %d: got %q, want %d", seed, step, got, want)
			}
		}
	}
}

func move(delta int) unkai.Op {
	if delta < 0 {
		return decr(uint64(-delta))
	}
	return incr(uint64(delta))
}

// A counter's entries show whether it has risen and whether it has fallen. One node needs at most three entries for
// that. A restart adds another.
func TestEntriesShowBothDirections(t *testing.T) {
	var walk func(n node, counter uint64, history string)
	walk = func(n node, counter uint64, history string) {
		checkEntries(t, n.record.Versions[0].Legacy.Entries, history)
		if len(history) == 6 {
			return
		}
		for _, event := range "+-0trw" {
			next := n
			next.counter = new(counter)
			switch event {
			case 't':
				next.applyOp(touch(9000 + int64(len(history))))
			case 'r':
				next.completeSince = counter + 1
			case 'w':
				next.record = next.record.WithWatermark(unkai.Watermark{Counter: counter, Seat: 1})
			default:
				next.applyOp(move(strings.IndexRune("-0+", event) - 1))
			}
			walk(next, *next.counter, history+string(event))
		}
	}
	n, _ := legacyPair(set("50"), incr(0))
	walk(*n, *n.counter, "0")
}

func checkEntries(t *testing.T, entries []causal.LegacyEntry, history string) {
	t.Helper()
	hasRisen := slices.ContainsFunc(entries, func(e causal.LegacyEntry) bool { return e.Sum > 0 })
	hasFallen := slices.ContainsFunc(entries, func(e causal.LegacyEntry) bool { return e.Sum < 0 })
	if hasRisen != strings.Contains(history, "+") || hasFallen != strings.Contains(history, "-") {
		t.Fatalf("after %q, the entries are %+v", history, entries)
	}
	moves := slices.DeleteFunc([]byte(history), func(event byte) bool { return event != '+' && event != '-' })
	want := min(max(len(slices.Compact(moves)), 1), 3)
	if !strings.Contains(history, "r") && len(entries) != want {
		t.Fatalf("after %q, the entries are %+v, want %d", history, entries, want)
	}
}

// makeEntries returns entries of a seat that add nothing.
func makeEntries(seat unkai.Seat, count int) (entries []causal.LegacyEntry) {
	for i := range uint64(count) {
		entries = append(entries, causal.LegacyEntry{Interval: causal.Interval{Seat: seat, First: i + 1, Last: i + 1}})
	}
	return entries
}

// A counter with too many entries becomes the plain number that clients have read.
func TestCounterCollapsesAtItsLimits(t *testing.T) {
	for _, c := range []struct {
		entries             int
		isStable, collapses bool
	}{{254, true, false}, {255, true, true}, {4095, false, false}, {4096, false, true}} {
		n, _ := legacyPair(set("0"))
		v := &n.record.Versions[0]
		v.Legacy = &causal.LegacyCounter{Origin: v.Dot, Entries: makeEntries(2, c.entries)}
		v.Legacy.Entries[0].Sum = -5 // Concurrent decrements have exceeded the value
		v.LegacyRemoval = &causal.LegacyRemoval{Until: 1}
		n.stable = c.isStable
		res := n.applyOp(incr(7))
		want := map[bool]uint64{false: 2, true: 7}[c.collapses]
		v = &n.record.Versions[0]
		if res.Number != want || (v.Legacy == nil) != c.collapses || (v.LegacyRemoval == nil) != c.collapses {
			t.Errorf("%+v: got %d, has a counter: %t, has a removal: %t",
				c, res.Number, v.Legacy != nil, v.LegacyRemoval != nil)
		}
	}
}
