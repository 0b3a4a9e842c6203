package causal_test

import (
	"testing"

	"unkai"
	"unkai/internal/core/causal"
)

// The usual record has one version and one interval. What is done to it for every request
// takes memory for its result, if there is any.
func TestAllocations(t *testing.T) {
	n, _ := sides(set("a value"))
	older := n.record
	n.do(set("another"))
	newer := n.record
	h := newer.Head()
	tail := newer.AppendCausalMeta(nil, &h)
	w := unkai.Watermark{Counter: 1, Seat: 9}
	law := causal.Env{MaxValueLen: 100, Dot: unkai.MakeBallot(1<<30, 1), Epoch: 1}
	write, look := set("x"), get
	buf := make([]byte, 0, 100)
	for name, c := range map[string]struct {
		most float64
		do   func()
	}{
		"read":          {0, func() { newer.Winner(0) }},
		"merge":         {0, func() { causal.Merge(older, newer) }},
		"merge back":    {0, func() { causal.Merge(newer, older) }},
		"merge same":    {0, func() { causal.Merge(newer, newer) }},
		"raise":         {0, func() { newer.WithWatermark(w) }},
		"get":           {0, func() { law.Apply(newer, &look, buf) }},
		"set":           {2, func() { law.Apply(newer, &write, buf) }},
		"encode":        {0, func() { h := newer.Head(); newer.AppendCausalMeta(buf, &h) }},
		"decode":        {1, func() { _, _ = causal.Decode(h, tail) }},
		"look to purge": {0, func() { newer.Purge(w, 0) }},
	} {
		if got := testing.AllocsPerRun(100, c.do); got > c.most {
			t.Errorf("%s: %v allocations, want %v", name, got, c.most)
		}
	}
}

func BenchmarkMerge(b *testing.B) {
	n, _ := sides(set("a value"))
	older := n.record
	n.do(set("another"))
	for b.Loop() {
		causal.Merge(older, n.record)
	}
}

func BenchmarkSet(b *testing.B) {
	n, _ := sides(set("a value"))
	law := causal.Env{MaxValueLen: 100, Dot: unkai.MakeBallot(1<<30, 1), Epoch: 1}
	op := set("x")
	for b.Loop() {
		law.Apply(n.record, &op, nil)
	}
}
