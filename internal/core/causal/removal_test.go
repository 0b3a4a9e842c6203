package causal_test

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
)

// Three nodes increment and touch a counter, and exchange records at random. The first also deletes it and
// creates it again. Each increment is a distinct bit, so the value shows which ones count.
func TestIncrementsSurviveUnlessDeleteSawThem(t *testing.T) {
	type node struct {
		record  causal.Record
		seen    uint64
		removed uint64
	}
	for seed := range uint64(1000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var nodes [3]node
		var counter uint64
		apply := func(i int, op unkai.Op) {
			counter++
			env := causal.Env{MaxValueLen: 30, Dot: unkai.MakeBallot(counter, unkai.Seat(i+1)), RecordsRemovals: true}
			env.StartsAnyCounter, env.Clock = true, counter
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
			switch action := rng.IntN(8); {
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
			if got := decoded.Siblings(nil, causal.Flush{}); err != nil || len(got) != 1 || string(got[0].Value) != want {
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
		n, _ := partitionedPair(set(value), del)
		if removal := n.record.Versions[0].Removal; (removal != nil) != isCounter {
			t.Errorf("the delete of %q left the removal %+v", value, removal)
		}
	}
}
