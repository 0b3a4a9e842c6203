package causal_test

import (
	"bytes"
	"math"
	"reflect"
	"strconv"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

// node applies operations to its record as a coordinator does.
type node struct {
	seat          kv.Seat
	counter       *uint64 // Shared by all nodes, so that dots increase
	record        causal.Record
	now           int64
	epoch         kv.Epoch
	flushEpoch    kv.Epoch
	clock         uint64 // See causal.Env
	completeSince uint64
	editEnv       func(*causal.Env) // May be nil
}

func (n *node) applyOp(op kv.Op) kv.Result { return n.apply(op).Result }

func (n *node) apply(op kv.Op) causal.Outcome {
	*n.counter += kv.Stride
	env := causal.Env{
		Now: n.now, MaxValueLen: 100, Dot: kv.MakeBallot(*n.counter, n.seat), Epoch: n.epoch, Flush: causal.Flush{Epoch: n.flushEpoch},
		Clock: n.clock, CompleteSince: n.completeSince,
	}
	if n.editEnv != nil {
		n.editEnv(&env)
	}
	out, _ := env.Apply(n.record, &op, nil)
	n.record = out.Record
	return out
}

func (n *node) winnerValue() string { return string(winnerOf(&n.record, n.flushEpoch).Value) }

// partitionedPair returns two partitioned nodes that start with the same record.
func partitionedPair(before ...kv.Op) (a, b *node) {
	a = &node{seat: 1, counter: new(uint64), now: 1000, epoch: 1}
	for _, op := range before {
		a.applyOp(op)
	}
	other := *a
	other.seat = 2
	return a, &other
}

// mergeBothWays merges the records in both orders and checks that the results are equal and valid.
func mergeBothWays(t *testing.T, a, b *node) {
	t.Helper()
	one, two := causal.Merge(a.record, b.record), causal.Merge(b.record, a.record)
	head, meta := encodeRecord(one)
	otherHead, otherMeta := encodeRecord(two)
	if !reflect.DeepEqual(head, otherHead) || !bytes.Equal(meta, otherMeta) {
		t.Fatalf("%+v and %+v", one, two)
	}
	if _, err := causal.Decode(head, meta); err != nil {
		t.Fatalf("%v: %+v", err, one)
	}
	a.record, b.record = one, two
}

func set(v string) kv.Op { return kv.Op{Kind: kv.Set, Value: []byte(v)} }

func add(v string) kv.Op { return kv.Op{Kind: kv.Add, Value: []byte(v)} }

func incr(n uint64) kv.Op { return kv.Op{Kind: kv.Increment, Delta: n} }

func decr(n uint64) kv.Op { return kv.Op{Kind: kv.Decrement, Delta: n} }

func touch(expiry int64) kv.Op { return kv.Op{Kind: kv.Touch, Expiry: expiry} }

var (
	get = kv.Op{Kind: kv.Get}
	del = kv.Op{Kind: kv.Delete}
)

// Each case lists the operations before and during a partition, and the merged result.
func TestMergeAfterPartition(t *testing.T) {
	type ops = []kv.Op
	hit := kv.Op{Kind: kv.Increment, Vivify: true, Initial: 1, Delta: 1}
	hitFrom10 := kv.Op{Kind: kv.Increment, Vivify: true, Initial: 10, Delta: 1}
	takeFrom10 := kv.Op{Kind: kv.Decrement, Vivify: true, Initial: 10, Delta: 10}
	const limit = math.MaxInt64 // Of a counter
	number := func(n uint64) string { return strconv.FormatUint(n, 10) }
	addLimit, addBeyond := add(number(limit)), add(number(limit+1))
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
		{"both append", ops{set("x")}, ops{{Kind: kv.Append, Value: []byte("y")}}, ops{{Kind: kv.Append, Value: []byte("z")}}, "xz", 2},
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
		{"one deletes and reloads a stock of 1", ops{set("10")}, ops{decr(9)}, ops{del, add("1")}, "1", 2},
		{"one deletes and restocks", ops{add("100"), decr(9)}, ops{decr(5)}, ops{del, add("100")}, "95", 1},
		{"one deletes and reloads", ops{add("0"), incr(9)}, ops{incr(5)}, ops{del, add("14")}, "14", 2},
		{"one deletes and reloads 1", ops{add("0")}, ops{incr(1)}, ops{del, add("1")}, "1", 2},
		{"one deletes and reloads 0", ops{add("10"), decr(9)}, ops{decr(1)}, ops{del, add("0")}, "0", 1},
		{"one starts at the first value again", ops{add("10"), decr(5)}, ops{incr(5)}, ops{del, add("10")}, "15", 1},
		{"one deletes a number and restocks", ops{set("100")}, ops{decr(5)}, ops{del, add("100")}, "95", 1},
		{"one deletes a number and starts at 0", ops{set("10"), incr(9)}, ops{incr(5)}, ops{del, add("0")}, "5", 1},
		{"one only deletes", ops{add("0"), incr(9)}, ops{incr(5)}, ops{del}, "5", 1},
		{"one only deletes a stock", ops{add("100"), decr(9)}, ops{decr(5)}, ops{del}, "95", 1},
		{"one reloads the first value with set", ops{add("10"), decr(5)}, ops{incr(5)}, ops{del, set("10")}, "10", 2},
		{"one resets", ops{add("0"), incr(9)}, ops{incr(5)}, ops{set("0"), incr(2)}, "7", 1},
		{"both reset", ops{add("0"), incr(9)}, ops{del, add("0"), incr(5)}, ops{del, add("0"), incr(5)}, "10", 1},
		{"a removed counter loses", ops{add("0"), incr(9)}, ops{del, add("14")}, ops{incr(5)}, "14", 2},
		{"a touch doesn't revive a counter", ops{add("0"), incr(9)}, ops{del}, ops{touch(9000)}, "", 0},
		{"one deletes and reloads with set", ops{add("0"), incr(9)}, ops{incr(5)}, ops{del, set("14")}, "14", 2},
		{"both add numbers that are no counters", nil, ops{add("17")}, ops{add("42")}, "42", 2},
		{"a set does not join an unseen counter", nil, ops{add("100"), decr(5)}, ops{set("100")}, "100", 2},
		{"both decrement past zero", ops{set("10")}, ops{decr(8)}, ops{decr(8)}, "0", 1},
		{"one sets, the other counts", ops{set("10")}, ops{incr(1)}, ops{set("5")}, "5", 2},
		{"both count beyond 64 bits", ops{set("18446744073709551615")}, ops{incr(1)}, ops{incr(2)}, "1                   ", 2},
		{"a touched counter counts on", ops{set("1"), incr(1)}, ops{touch(7000), incr(1)}, ops{incr(1), touch(8000)}, "4", 1},
		{"a gat doesn't revive", ops{set("x")}, ops{del}, ops{{Kind: kv.Get, Retouch: true, Expiry: 9000}}, "", 0},
		{"a get creates a value", nil, ops{set("x")}, ops{{Kind: kv.Get, Vivify: true}}, "", 2},
		{"an increment creates 10 on both", nil, ops{hitFrom10, incr(1)}, ops{hitFrom10, incr(2)}, "13", 1},
		{"a decrement creates 10 on both", nil, ops{takeFrom10, incr(1)}, ops{takeFrom10, incr(2)}, "13", 1},
		{"both add a number with a leading zero", nil, ops{add("07")}, ops{add("07")}, "07", 2},
		{"one begins on an expired value", nil, ops{withExpiry(set("x"), 1000), hit}, ops{hit}, "2", 1},
		{"one begins after an unseen delete", nil, ops{set("x"), del, hit}, ops{hit}, "2", 1},
		{"one deletes and counts again", ops{add("0"), incr(9)}, ops{incr(5)}, ops{del, add("0"), incr(2)}, "7", 1},
		{"one deletes and starts higher", ops{add("100")}, ops{decr(5)}, ops{del, add("200")}, "200", 2},
		{"one starts again beside a text", ops{add("0")}, ops{set("x")}, ops{del, add("0")}, "0", 2},
		{"one counts up to the limit", ops{set(number(limit - 1))}, ops{incr(1)}, ops{decr(6)}, number(limit - 6), 1},
		{"one counts beyond it", ops{set(number(limit - 1))}, ops{incr(2)}, ops{decr(6)}, number(limit + 1), 2},
		{"both count from the limit", ops{set(number(limit))}, ops{decr(1)}, ops{decr(2)}, number(limit - 3), 1},
		{"both begin at the limit", nil, ops{addLimit, decr(1)}, ops{addLimit, decr(2)}, number(limit - 3), 1},
		{"both begin beyond it", nil, ops{addBeyond}, ops{addBeyond}, number(limit + 1), 2},
		{"the sum stops at the limit", ops{set("0")}, ops{incr(limit)}, ops{incr(limit)}, number(limit), 1},
		{"an increment exceeds the limit", ops{set("0")}, ops{incr(limit + 1)}, ops{incr(1)}, number(limit + 1), 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			merge := func(earlier, later ops) (winner string, values int) {
				a, b := partitionedPair(c.before...)
				a.clock, b.clock = kv.Stride, 2*kv.Stride
				for _, op := range earlier {
					a.applyOp(op)
				}
				for _, op := range later {
					b.applyOp(op)
				}
				mergeBothWays(t, a, b)
				return a.winnerValue(), len(a.values())
			}
			if got, n := merge(c.a, c.b); got != c.want || n != c.values {
				t.Errorf("got %q with %d values, want %q with %d", got, n, c.want, c.values)
			}
			// The order of the sides selects only the winner among siblings.
			if got, n := merge(c.b, c.a); n != c.values || (n == 1 && got != c.want) {
				t.Errorf("in the other order, got %q with %d values", got, n)
			}
		})
	}
}

// The later expiration time wins, also against an increment that has replaced the touched version. The increment counts
// even if its side has seen it expire.
func TestTouchSurvivesConcurrentIncrement(t *testing.T) {
	for _, create := range [][]kv.Op{{add("60")}, {set("60")}, {add("0"), incr(60)}, {set("50"), incr(10)}} {
		for choice := range 4 {
			expiresFirst, expiry := choice&1 != 0, []int64{0, 9000}[choice>>1]
			a, b := partitionedPair(append(create, touch(2000))...)
			a.applyOp(incr(5))
			b.applyOp(touch(expiry))
			if expiresFirst {
				a.now = 3000
				a.applyOp(get)
			}
			mergeBothWays(t, a, b)
			a.now = 3000
			expect := func(when string) {
				t.Helper()
				if got := a.record.UnexpiredSiblings(causal.Flush{}, a.now); len(got) != 1 ||
					string(got[0].Value) != "65" || got[0].Expiry != expiry {
					t.Fatalf("%+v, choice %d, %s: got %+v", create, choice, when, got)
				}
			}
			expect("merged")
			a.applyOp(get)
			if expect("read"); a.record.HasExpiredVersion(causal.Flush{}, a.now) {
				t.Errorf("choice %d: the read has left work for the sweeper: %+v", choice, a.record)
			}
			a.record, _ = a.record.Purge(kv.Watermark{Counter: *a.counter, Seat: 2}, causal.Flush{})
			expect("purged")
			mergeBothWays(t, a, b)
			expect("merged with an old copy")
		}
	}
}

// A counter with too many lanes becomes the plain number that clients have read.
func TestCounterCollapsesAtLaneLimit(t *testing.T) {
	n, _ := partitionedPair(add("0"))
	for lanes := 1; lanes <= 4096; lanes++ {
		n.completeSince = *n.counter + 1
		n.applyOp(incr(1))
		if isCounter := n.record.Versions[0].IsCounter(); isCounter != (lanes < 4096) {
			t.Fatalf("after an increment of %d lanes, the number is a counter: %t", lanes, isCounter)
		}
	}
	if res := n.applyOp(incr(1)); res.Number != 4097 {
		t.Errorf("got %d, want 4097", res.Number)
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
	setWithTerms := func(v string) kv.Op {
		return kv.Op{Kind: kv.Set, Kept: true, Value: append(terms.AppendExplicit(nil, []byte("user=joe")), v...)}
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
func winnerOf(r *causal.Record, flushEpoch kv.Epoch) kv.Item {
	if all := r.Siblings(nil, causal.Flush{Epoch: flushEpoch}); len(all) > 0 {
		return all[0]
	}
	return kv.Item{}
}
