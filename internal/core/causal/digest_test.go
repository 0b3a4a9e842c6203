package causal_test

import (
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// touchConcurrently returns the records of two replicas that have touched one value with the given dots. Both also
// have a flushed value, which only the first has turned into a tombstone.
func touchConcurrently(flushedAt uint64, first, second causal.Dot) (a, b causal.Record) {
	flush := causal.Flush{Epoch: 2}
	apply := func(r causal.Record, dot causal.Dot, epoch kv.Epoch, op kv.Op) causal.Record {
		env := causal.Env{Now: 1, MaxValueLen: 10, Dot: dot, Epoch: epoch, CompleteSince: dot.Counter()}
		if epoch >= flush.Epoch {
			env.Flush = flush
		}
		out, _ := env.Apply(r, &op, nil)
		return out.Record
	}
	flushed := apply(causal.Record{}, kv.MakeBallot(flushedAt, 1), 1, kv.Op{Kind: kv.Set})
	swept, _ := flushed.Purge(kv.Watermark{}, flush)
	live := apply(causal.Record{}, kv.MakeBallot(500, 1), 2, kv.Op{Kind: kv.Set})
	a = apply(causal.Merge(swept, live), first, 2, kv.Op{Kind: kv.Touch, Expiry: 100})
	b = apply(causal.Merge(flushed, live), second, 2, kv.Op{Kind: kv.Touch, Expiry: 200})
	return a, b
}

// countCollisions counts the histories in which the records differ, but their digests do not. Two nodes touch the
// value when their clocks show the same time.
func countCollisions(chooseCounter func(uint64, kv.Seat) uint64) (collisions int) {
	const clock = 1024
	for flushedAt := range uint64(64) {
		for first := kv.Seat(1); first < 16; first++ {
			for second := first + 1; second < 16; second++ {
				a, b := touchConcurrently(1+flushedAt,
					kv.MakeBallot(chooseCounter(clock, first), first),
					kv.MakeBallot(chooseCounter(clock, second), second))
				if a.Digest() == b.Digest() {
					collisions++
				}
			}
		}
	}
	return collisions
}

func TestConcurrentTouchesHaveDifferentDigests(t *testing.T) {
	if countCollisions(func(n uint64, _ kv.Seat) uint64 { return n }) == 0 {
		t.Error("equal counters cause no collision, so RenewalCounter is not needed")
	}
	if n := countCollisions(causal.RenewalCounter); n > 0 {
		t.Errorf("%d pairs of different records have the same digest", n)
	}
}
