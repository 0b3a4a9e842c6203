package causal_test

import (
	"math/rand/v2"
	"reflect"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/test/testenv"
)

// runRandomHistory runs one random history and returns its first violation, if any.
func runRandomHistory(seed uint64, r rules) (violation string, c *cluster) {
	rng := rand.New(rand.NewPCG(seed, 1))
	c = newCluster(2+rng.IntN(2), 1+rng.IntN(2), r, rng.IntN)
	for range 20 + rng.IntN(120) {
		if c.randomStep(); c.violation != "" {
			return c.violation, c
		}
	}
	return c.healAndCheck(), c
}

func TestRandomHistories(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range testenv.ByTier(2000, 6000) {
		if violation, c := runRandomHistory(uint64(seed), rules{}); violation != "" {
			t.Fatalf("seed %d: %s", seed, c.formatTrace())
		}
	}
}

// Merge is commutative, associative and idempotent on records from random histories.
func TestMergeInAnyOrder(t *testing.T) {
	same := func(a, b causal.Record) bool { return a.Digest() == b.Digest() && reflect.DeepEqual(a.Seen, b.Seen) }
	for seed := range uint64(2000) {
		rng := rand.New(rand.NewPCG(seed, 2))
		c := newCluster(2, 2, rules{}, rng.IntN)
		for range 10 + rng.IntN(60) {
			c.randomStep()
		}
		x, y, z := c.members[0].record, c.members[1].record, c.members[2].record
		xy, yz := causal.Merge(x, y), causal.Merge(y, z)
		if !same(xy, causal.Merge(y, x)) || !same(causal.Merge(xy, z), causal.Merge(x, yz)) ||
			!same(causal.Merge(x, x), x) || !same(causal.Merge(xy, y), xy) {
			t.Fatalf("seed %d:\n%+v\n%+v\n%+v", seed, x, y, z)
		}
	}
}
