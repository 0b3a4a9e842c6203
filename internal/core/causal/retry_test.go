package causal_test

import (
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// attempt returns a set for one fixed write, given the number of earlier attempts.
func attempt(v string, earlier uint8) kv.Op {
	op := set(v)
	op.Attempt = uint64(causal.NewAttempt(42, earlier))
	return op
}

func (n *node) values() (out []string) {
	for _, it := range n.record.Siblings(nil, causal.Flush{Epoch: n.flushEpoch}) {
		out = append(out, string(it.Value))
	}
	return out
}

// Node a applies a set and its response is lost. The router retries the set at node b.
func TestRetryCancelsEarlierAttempts(t *testing.T) {
	type ops = []kv.Op
	first, retry := attempt("5", 0), attempt("5", 1)
	otherWrite := set("other")
	otherWrite.Attempt = uint64(causal.NewAttempt(43, 0))
	earlierWrite, otherRetry := set("earlier"), set("other")
	earlierWrite.Attempt, otherRetry.Attempt = uint64(causal.NewAttempt(41, 0)), uint64(causal.NewAttempt(43, 1))
	for _, c := range []struct {
		name string
		a, b ops
		want []string
	}{
		{"the value is stored once", ops{first}, ops{retry}, []string{"5"}},
		{"a delete stays", ops{first}, ops{retry, del}, nil},
		{"an overwrite leaves no sibling", ops{first}, ops{retry, set("new")}, []string{"new"}},
		{"a touch does not revive the first attempt", ops{first, touch(9000)}, ops{retry, del}, nil},
		{"the third attempt cancels the second", ops{retry}, ops{attempt("5", 2), del}, nil},
		{"another write is kept", ops{first, otherWrite}, ops{retry, del}, []string{"other"}},
		{"an earlier write is kept", ops{earlierWrite}, ops{retry, del}, []string{"earlier"}},
		{"each side retries a write", ops{otherRetry, first}, ops{retry}, []string{"5"}},
		{"an identical value of another write is kept", ops{first, set("5")}, ops{retry, del}, []string{"5"}},
		{"increments of both attempts add up", ops{first, incr(1)}, ops{retry, incr(10)}, []string{"16"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, b := partitionedPair(set("old"))
			for _, op := range c.a {
				a.applyOp(op)
			}
			late := a.record
			for _, op := range c.b {
				b.applyOp(op)
			}
			mergeBothWays(t, a, b)
			b.record = late
			mergeBothWays(t, a, b)
			if got := a.values(); !slices.Equal(got, c.want) {
				t.Errorf("values are %q, want %q", got, c.want)
			}
		})
	}
}

// The watermark may cover a retry and not the higher dot of its first attempt.
func TestCanceledAttemptStaysDeletedAboveWatermark(t *testing.T) {
	a, b := partitionedPair()
	b.applyOp(attempt("v", 1))
	b.applyOp(del)
	watermark := kv.Watermark{Counter: *b.counter, Seat: 2}
	a.applyOp(attempt("v", 0))
	late := a.record
	mergeBothWays(t, a, b)
	purged, _ := b.record.Purge(watermark, causal.Flush{})
	b.record = causal.Merge(purged.WithWatermark(watermark), late)
	if got := b.values(); len(got) > 0 || len(b.record.Seen.Retries) > 0 {
		t.Errorf("values are %q and retries %v, want none", got, b.record.Seen.Retries)
	}
}

func TestRetriesAreBounded(t *testing.T) {
	a, _ := partitionedPair()
	for write := range uint64(1500) {
		op := set("v")
		op.Attempt = uint64(causal.NewAttempt(write, 1))
		a.applyOp(op)
	}
	if n := len(a.record.Seen.Retries); n != 1024 || !a.record.Seen.Cancels(causal.NewAttempt(1499, 0)) {
		t.Errorf("the context has %d retries, want the newest 1024", n)
	}
}

// A restart moves a node's counters ahead of its clock.
func TestLaterWriteWinsDespiteLowerDot(t *testing.T) {
	restarted, other := partitionedPair()
	restarted.counter, restarted.clock = new(uint64(1<<30)), 100*kv.Stride
	*other.counter, other.clock = 200*kv.Stride, 201*kv.Stride
	restarted.applyOp(set("older"))
	restarted.applyOp(touch(9000))
	other.applyOp(set("newer"))
	mergeBothWays(t, restarted, other)
	if got := other.values(); !slices.Equal(got, []string{"newer", "older"}) {
		t.Errorf("values are %q", got)
	}
}

// A watermark removes only the retries that it covers.
func TestRetryAboveWatermarkStillCancels(t *testing.T) {
	a, b := partitionedPair()
	covered := set("covered")
	covered.Attempt = uint64(causal.NewAttempt(41, 1))
	b.applyOp(covered)
	watermark := kv.Watermark{Counter: *b.counter, Seat: 2}
	a.applyOp(attempt("v", 0))
	b.applyOp(attempt("v", 1))
	b.applyOp(del)
	b.record = b.record.WithWatermark(watermark)
	mergeBothWays(t, a, b)
	if got := b.values(); len(got) > 0 || len(b.record.Seen.Retries) != 1 {
		t.Errorf("values are %q and retries %v, want no value and one retry", got, b.record.Seen.Retries)
	}
}

// A set without an attempt belongs to no write, not to the write with the ID 0.
func TestRetrySparesSetsWithoutAttempt(t *testing.T) {
	c := causal.Context{Retries: []causal.Retry{{Attempt: causal.NewAttempt(0, 1), Dot: 1}}}
	if c.Cancels(0) {
		t.Error("the retry cancels a set without an attempt")
	}
}
