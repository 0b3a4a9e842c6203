package causal_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
)

// Without a clock, counters have no mark, like those of release 0.7.0. Nodes create them with any first values, count,
// and merge in any order. As in that release, the result is the highest first value plus every increment.
func TestUnmarkedCountersKeepTheirValues(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 9))
		nodes, dots := make([]node, 4), new(uint64)
		for i := range nodes {
			nodes[i] = node{seat: unkai.Seat(i + 1), counter: dots, now: 1000, epoch: 1}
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
