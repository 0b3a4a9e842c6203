package causal_test

import (
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/terms"
)

// node applies operations to its record as a coordinator does.
type node struct {
	seat          unkai.Seat
	counter       *uint64 // Shared by all nodes, so that dots increase
	record        causal.Record
	now           int64
	epoch         unkai.Epoch
	flushEpoch    unkai.Epoch
	clock         uint64 // See causal.Env
	completeSince uint64
	stable        bool
}

func (n *node) applyOp(op unkai.Op) unkai.Result {
	*n.counter += unkai.Stride
	out, _ := causal.Env{
		Now: n.now, MaxValueLen: 100, Dot: unkai.MakeBallot(*n.counter, n.seat), Epoch: n.epoch, Flush: causal.Flush{Epoch: n.flushEpoch},
		Clock: n.clock, CompleteSince: n.completeSince, Stable: n.stable, StartsAnyCounter: true, RecordsRemovals: true,
	}.Apply(n.record, &op, nil)
	n.record = out.Record
	return out.Result
}

func (n *node) winnerValue() string { return string(winnerOf(&n.record, n.flushEpoch).Value) }

// partitionedPair returns two partitioned nodes that start with the same record.
func partitionedPair(before ...unkai.Op) (a, b *node) {
	a = &node{seat: 1, counter: new(uint64), now: 1000, epoch: 1}
	for _, op := range before {
		a.applyOp(op)
	}
	other := *a
	other.seat = 2
	return a, &other
}

// mergeBothWays merges the records in both orders and checks that the results agree.
func mergeBothWays(t *testing.T, a, b *node) {
	t.Helper()
	one, two := causal.Merge(a.record, b.record), causal.Merge(b.record, a.record)
	if one.Digest() != two.Digest() {
		t.Fatalf("%+v and %+v", one, two)
	}
	a.record, b.record = one, two
	if a.winnerValue() != b.winnerValue() || a.record.CAS() != b.record.CAS() {
		t.Fatalf("the nodes read %q and %q", a.winnerValue(), b.winnerValue())
	}
}

func set(v string) unkai.Op { return unkai.Op{Kind: unkai.Set, Value: []byte(v)} }

func add(v string) unkai.Op { return unkai.Op{Kind: unkai.Add, Value: []byte(v)} }

func incr(n uint64) unkai.Op { return unkai.Op{Kind: unkai.Increment, Delta: n} }

func decr(n uint64) unkai.Op { return unkai.Op{Kind: unkai.Decrement, Delta: n} }

func touch(expiry int64) unkai.Op { return unkai.Op{Kind: unkai.Touch, Expiry: expiry} }

var (
	get = unkai.Op{Kind: unkai.Get}
	del = unkai.Op{Kind: unkai.Delete}
)

// Each case lists the operations before and during a partition, and the merged result.
func TestMergeAfterPartition(t *testing.T) {
	type ops = []unkai.Op
	hit := unkai.Op{Kind: unkai.Increment, Vivify: true, Initial: 1, Delta: 1}
	for _, c := range []struct {
		name         string
		before, a, b ops
		want         string
		values       int
	}{
		{"one side writes", ops{set("x")}, ops{set("y")}, nil, "y", 1},
		{"both write", ops{set("x")}, ops{set("y")}, ops{set("z")}, "z", 2},
		{"both add", nil, ops{add("y")}, ops{add("z")}, "z", 2},
		{"one deletes", ops{set("x")}, ops{del}, nil, "", 0},
		{"a delete leaves the unseen", ops{set("x")}, ops{del}, ops{set("z")}, "z", 1},
		{"a touch doesn't revive", ops{set("x")}, ops{del}, ops{touch(9000)}, "", 0},
		{"nor one after a delete", ops{set("x")}, ops{touch(9000)}, ops{del, set("y"), del}, "", 0},
		{"both touch", ops{set("x")}, ops{touch(9000)}, ops{touch(5000)}, "x", 1},
		{"one finds it expired, the other touched it", ops{set("x"), touch(2000)}, ops{touch(1000), get}, ops{touch(5000)}, "x", 1},
		{"both append", ops{set("x")}, ops{{Kind: unkai.Append, Value: []byte("y")}}, ops{{Kind: unkai.Append, Value: []byte("z")}}, "xz", 2},
		{"both count", ops{set("10")}, ops{incr(5), incr(1)}, ops{incr(20), decr(3), incr(7)}, "40", 1},
		{"both begin to count", nil, ops{set("0"), incr(5)}, ops{add("0"), incr(20)}, "25", 1},
		{"and after a delete", ops{set("7"), del}, ops{set("0"), incr(5)}, ops{add("0"), incr(20)}, "25", 1},
		{"both begin at 1", nil, ops{add("1"), incr(5)}, ops{add("1"), incr(5)}, "11", 1},
		{"both begin with an increment", nil, ops{hit, incr(5)}, ops{hit, incr(5)}, "12", 1},
		{"both begin with the same stock", nil, ops{add("100"), decr(5)}, ops{add("100"), decr(7)}, "88", 1},
		{"both begin with different numbers", ops{set("7"), del}, ops{add("3"), incr(5)}, ops{add("0"), incr(20)}, "20", 2},
		{"one only begins", nil, ops{add("1"), incr(5)}, ops{add("1")}, "6", 1},
		{"a stand-in reloads", nil, ops{add("0"), incr(1000)}, ops{add("1001")}, "1001", 2},
		{"a stand-in reloads 1", nil, ops{add("0"), incr(1)}, ops{add("1")}, "1", 2},
		{"a stand-in resets", nil, ops{add("100"), decr(1)}, ops{set("0")}, "0", 2},
		{"one deletes and starts again", ops{add("0"), incr(9)}, ops{incr(5)}, ops{del, add("0")}, "5", 1},
		{"one deletes and starts lower", ops{set("10")}, ops{incr(5)}, ops{del, add("1")}, "6", 1},
		{"one deletes and restocks", ops{add("100"), decr(9)}, ops{decr(5)}, ops{del, add("100")}, "95", 1},
		{"one deletes and reloads", ops{add("0"), incr(9)}, ops{incr(5)}, ops{del, add("14")}, "14", 2},
		{"one deletes and reloads 1", ops{add("0")}, ops{incr(1)}, ops{del, add("1")}, "1", 2},
		{"one deletes and reloads 0", ops{add("10"), decr(9)}, ops{decr(1)}, ops{del, add("0")}, "0", 2},
		{"one deletes and reloads the first value", ops{add("10"), decr(5)}, ops{incr(5)}, ops{del, add("10")}, "10", 2},
		{"one deletes and reloads with set", ops{add("0"), incr(9)}, ops{incr(5)}, ops{del, set("14")}, "14", 2},
		{"both add numbers that are no counters", nil, ops{add("17")}, ops{add("42")}, "42", 2},
		{"a set does not join an unseen counter", nil, ops{add("100"), decr(5)}, ops{set("100")}, "100", 2},
		{"both decrement past zero", ops{set("10")}, ops{decr(8)}, ops{decr(8)}, "0", 1},
		{"one sets, the other counts", ops{set("10")}, ops{incr(1)}, ops{set("5")}, "5", 2},
		{"both count beyond 64 bits", ops{set("18446744073709551615")}, ops{incr(1)}, ops{incr(2)}, "1                   ", 2},
		{"a touched counter counts on", ops{set("1"), incr(1)}, ops{touch(7000), incr(1)}, ops{incr(1), touch(8000)}, "4", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, b := partitionedPair(c.before...)
			a.clock, b.clock = unkai.Stride, 2*unkai.Stride
			for _, op := range c.a {
				a.applyOp(op)
			}
			for _, op := range c.b {
				b.applyOp(op)
			}
			mergeBothWays(t, a, b)
			if got, n := a.winnerValue(), len(a.record.Siblings(nil, causal.Flush{})); got != c.want || n != c.values {
				t.Errorf("got %q with %d values, want %q with %d", got, n, c.want, c.values)
			}
		})
	}
}

// The values of a merged counter expire together, with one tombstone each, even after an earlier
// expiration.
func TestCountersExpire(t *testing.T) {
	a, b := partitionedPair(set("5"), touch(2000))
	a.applyOp(incr(1))
	b.applyOp(incr(2))
	mergeBothWays(t, a, b)
	a.now = 3000
	b.applyOp(touch(5000))
	a.applyOp(get)
	if mergeBothWays(t, a, b); a.winnerValue() != "8" {
		t.Fatalf("%q is read after a touch", a.winnerValue())
	}
	a.now = 6000
	a.applyOp(get)
	h := a.record.Head()
	if _, err := causal.Decode(h, a.record.AppendCausalMeta(nil, &h)); err != nil || len(a.record.Versions) != 2 || !h.Tombstone {
		t.Errorf("%v: %+v", err, a.record)
	}
}

func TestCountersKeepIndexTerms(t *testing.T) {
	setWithTerms := func(v string) unkai.Op {
		return unkai.Op{Kind: unkai.Set, Kept: true, Value: append(terms.AppendExplicit(nil, []byte("user=joe")), v...)}
	}
	check := func(n *node, want string) {
		t.Helper()
		if got, value := terms.SplitRawValue(winnerOf(&n.record, 0).Value); string(got) != "user=joe" || string(value) != want || len(n.record.Siblings(nil, causal.Flush{})) != 1 {
			t.Errorf("got %q with terms %q and %d values, want %s", value, got, len(n.record.Siblings(nil, causal.Flush{})), want)
		}
	}
	a, b := partitionedPair(setWithTerms("5"))
	a.applyOp(decr(5))
	b.applyOp(decr(3))
	mergeBothWays(t, a, b)
	check(a, "0")
	if r := a.applyOp(incr(9)); r.Number != 6 || r.Size != 1 || string(r.Item.Value) != "6" {
		t.Errorf("%+v", r)
	}
	check(a, "6")

	a, b = partitionedPair()
	for _, n := range []*node{a, b} {
		n.applyOp(setWithTerms("0"))
		n.applyOp(incr(2))
	}
	mergeBothWays(t, a, b)
	check(b, "4")
}

// winnerOf returns the item that a get returns, or the zero Item.
func winnerOf(r *causal.Record, flushEpoch unkai.Epoch) unkai.Item {
	if all := r.Siblings(nil, causal.Flush{Epoch: flushEpoch}); len(all) > 0 {
		return all[0]
	}
	return unkai.Item{}
}
