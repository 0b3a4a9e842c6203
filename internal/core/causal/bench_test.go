package causal_test

import (
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// Most records have one version and one interval. Operations on them allocate only their result.
func TestAllocations(t *testing.T) {
	n, _ := partitionedPair(set("a value"))
	older := n.record
	n.applyOp(set("another"))
	newer := n.record
	h := newer.Head()
	meta := newer.AppendCausalMeta(nil, &h)
	w := kv.Watermark{Counter: 1, Seat: 9}
	env := causal.Env{MaxValueLen: 100, Dot: kv.MakeBallot(1<<30, 1), Epoch: 1}
	write, getOp := set("x"), get
	buf := make([]byte, 0, 100)
	for name, c := range map[string]struct {
		maxAllocs float64
		do        func()
	}{
		"merge":       {0, func() { causal.Merge(older, newer) }},
		"merge back":  {0, func() { causal.Merge(newer, older) }},
		"merge same":  {0, func() { causal.Merge(newer, newer) }},
		"raise":       {0, func() { newer.WithWatermark(w) }},
		"get":         {0, func() { env.Apply(newer, &getOp, buf) }},
		"set":         {2, func() { env.Apply(newer, &write, buf) }},
		"encode":      {0, func() { h := newer.Head(); newer.AppendCausalMeta(buf, &h) }},
		"decode":      {1, func() { _, _ = causal.Decode(h, meta) }},
		"purge check": {0, func() { newer.Purge(w, causal.Flush{}) }},
	} {
		if got := testing.AllocsPerRun(100, c.do); got > c.maxAllocs {
			t.Errorf("%s: %v allocations, want %v", name, got, c.maxAllocs)
		}
	}
}

func BenchmarkMerge(b *testing.B) {
	n, _ := partitionedPair(set("a value"))
	older := n.record
	n.applyOp(set("another"))
	for b.Loop() {
		causal.Merge(older, n.record)
	}
}

func BenchmarkSet(b *testing.B) {
	n, _ := partitionedPair(set("a value"))
	env := causal.Env{MaxValueLen: 100, Dot: kv.MakeBallot(1<<30, 1), Epoch: 1}
	op := set("x")
	for b.Loop() {
		env.Apply(n.record, &op, nil)
	}
}

// BenchmarkIncrement takes the steps of an increment at its coordinator and at one other replica.
func BenchmarkIncrement(b *testing.B) {
	n, _ := partitionedPair()
	n.clock = kv.Stride
	n.applyOp(add("0"))
	env := causal.Env{MaxValueLen: 100, Epoch: 1}
	head, meta := encodeRecord(n.record)
	op, scratch := incr(1), make([]byte, 0, 100)
	for counter := uint64(1 << 30); b.Loop(); counter++ {
		env.Dot = kv.MakeBallot(counter, 1)
		old, _ := causal.Decode(head, meta)
		out, _ := env.Apply(old, &op, scratch)
		replica, _ := causal.Decode(head, meta)
		head = out.Record.Head()
		meta = out.Record.AppendCausalMeta(meta[:0], &head)
		incoming, err := causal.Decode(head, meta)
		if merged := causal.Merge(replica, incoming); err != nil || merged.Digest() != head.Digest {
			b.Fatal(merged, err)
		}
	}
}
