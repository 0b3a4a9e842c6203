package causal_test

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/test/testenv"
)

// Three nodes increment and touch a counter, restart, and exchange records at random. The first also deletes it and
// creates it again. Each increment is a distinct bit, so the value shows which ones count.
func TestIncrementsSurviveUnlessDeleteSawThem(t *testing.T) {
	type node struct {
		record  causal.Record
		seen    uint64
		removed uint64
	}
	for seed := range testenv.ByTier[uint64](200, 1000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var nodes [3]node
		var counter uint64
		var restartedAt [len(nodes)]uint64
		apply := func(i int, op unkai.Op) {
			counter++
			env := causal.Env{MaxValueLen: 30, Dot: unkai.MakeBallot(counter, unkai.Seat(i+1))}
			env.Clock, env.WritesLegacy = counter, true
			env.CompleteSince = restartedAt[i]
			out, _ := env.Apply(nodes[i].record, &op, nil)
			nodes[i].record = out.Record
		}
		base := seed % 2
		create := unkai.Op{Kind: unkai.Add, Value: strconv.AppendUint(nil, base, 10)}
		apply(0, create)
		nodes[1], nodes[2] = nodes[0], nodes[0]
		for step := 1; step < 60; step++ {
			i := rng.IntN(len(nodes))
			n := &nodes[i]
			switch action := rng.IntN(9); {
			case action == 8:
				restartedAt[i] = counter + 1
			case action < 2 && i == 0:
				apply(0, unkai.Op{Kind: unkai.Delete})
				apply(0, create)
				n.removed = n.seen
			case action < 4:
				apply(i, unkai.Op{Kind: unkai.Increment, Delta: 1 << step})
				n.seen |= 1 << step
			case action < 5:
				apply(i, unkai.Op{Kind: unkai.Touch, Expiry: 1<<42 + int64(step)})
			default:
				from := nodes[rng.IntN(len(nodes))]
				*n = node{causal.Merge(n.record, from.record), n.seen | from.seen, n.removed | from.removed}
			}
			head := n.record.Head()
			decoded, err := causal.Decode(head, n.record.AppendCausalMeta(nil, &head))
			want := strconv.FormatUint(base+n.seen&^n.removed, 10)
			got := decoded.Siblings(nil, causal.Flush{})
			if err != nil || len(got) != 1 || string(got[0].Value) != want {
				t.Fatalf("seed %d, step %d: got %+v, %v, want %s", seed, step, got, err, want)
			}
		}
	}
}

// Only a number can have concurrent increments, so the tombstone of any other value describes no counter.
func TestOnlyNumbersLeaveRemovals(t *testing.T) {
	for value, isCounter := range map[string]bool{
		"0": true, "9223372036854775807": true, "9223372036854775808": false, "": false, "text": false, "-1": false,
	} {
		n, _ := legacyPair(set(value), del)
		if removal := n.record.Versions[0].LegacyRemoval; (removal != nil) != isCounter {
			t.Errorf("the delete of %q left the removal %+v", value, removal)
		}
	}
}

// A removal describes at most 64 counters. The late increments of an earlier one become a sibling.
func TestRemovalKeepsLimitedNumberOfCounters(t *testing.T) {
	for deletes, want := range map[int][]string{64: {"5"}, 65: {"0", "14"}} {
		a, b := legacyPair(add("0"), incr(9))
		a.applyOp(incr(5))
		for range deletes {
			b.applyOp(del)
			b.applyOp(add("0"))
		}
		if origins := b.record.Versions[0].LegacyRemoval.Origins; !slices.IsSorted(origins) {
			t.Errorf("the origins %v are not sorted", origins)
		}
		if mergeBothWays(t, a, b); !slices.Equal(a.values(), want) {
			t.Errorf("after %d deletes: got %q, want %q", deletes, a.values(), want)
		}
	}
}

func TestRemovalKeepsLimitedNumberOfEntries(t *testing.T) {
	for earlier, want := range map[int]int{4095: 4096, 4096: 1} {
		n, _ := legacyPair(set("0"), incr(1))
		n.record.Versions[0].LegacyRemoval = &causal.LegacyRemoval{Until: 1, Entries: makeEntries(2, earlier)}
		n.applyOp(del)
		if got := len(n.record.Versions[0].LegacyRemoval.Entries); got != want {
			t.Errorf("a delete after %d removed entries keeps %d, want %d", earlier, got, want)
		}
	}
}

func TestRemovalEndsAtWatermark(t *testing.T) {
	for _, op := range []unkai.Op{incr(1), del} {
		n, _ := legacyPair(add("0"), incr(9), del)
		watermark := unkai.Watermark{Counter: *n.counter, Seat: n.seat}
		origin := n.record.Versions[0].LegacyRemoval.Origins[0]
		n.applyOp(add("0"))
		n.record = n.record.WithWatermark(watermark)
		n.applyOp(op)
		if m := n.record.Versions[0].LegacyRemoval; m != nil && slices.Contains(m.Origins, origin) {
			t.Errorf("%v has kept the removal %+v", op.Kind, m)
		}
	}
}

// A record from another node may have any removal. It must not make a read fail or lose a value.
func TestOnlyAnotherNumberAbsorbsIncrements(t *testing.T) {
	for holder := range 2 {
		a, b := legacyPair(add("0"))
		a.applyOp(incr(5))
		b.applyOp(set("text"))
		mergeBothWays(t, a, b)
		versions := a.record.Versions
		origins := []causal.Dot{versions[0].Legacy.Origin}
		versions[holder].LegacyRemoval = &causal.LegacyRemoval{Until: 1, Origins: origins}
		if got := a.values(); !slices.Equal(got, []string{"text", "5"}) {
			t.Errorf("with a removal in version %d: got %q", holder, got)
		}
	}
}
