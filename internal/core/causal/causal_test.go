package causal_test

import (
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/terms"
)

// node makes changes as a coordinator does, with what it holds.
type node struct {
	seat    unkai.Seat
	counter *uint64 // shared by all: each dot is above those before
	record  causal.Record
	now     int64
	epoch   unkai.Epoch
	flushed unkai.Epoch
	clock   uint64 // see causal.Law
	since   uint64
	stable  bool
}

func (n *node) do(op unkai.Op) unkai.Result {
	*n.counter += unkai.Stride
	out, _ := causal.Env{
		Now: n.now, MaxValueLen: 100, Dot: unkai.MakeBallot(*n.counter, n.seat), Epoch: n.epoch, FlushEpoch: n.flushed,
		Clock: n.clock, CompleteSince: n.since, Stable: n.stable,
	}.Apply(n.record, &op, nil)
	n.record = out.Record
	return out.Result
}

func (n *node) get() string { return string(n.record.Winner(n.flushed).Value) }

// sides are two nodes that know the same of a key and are cut off from each other.
func sides(before ...unkai.Op) (a, b *node) {
	a = &node{seat: 1, counter: new(uint64), now: 1000, epoch: 1}
	for _, op := range before {
		a.do(op)
	}
	other := *a
	other.seat = 2
	return a, &other
}

// heal merges both ways and checks that it makes no difference.
func heal(t *testing.T, a, b *node) {
	t.Helper()
	one, two := causal.Merge(a.record, b.record), causal.Merge(b.record, a.record)
	if one.Digest() != two.Digest() {
		t.Fatalf("%+v and %+v", one, two)
	}
	a.record, b.record = one, two
	if a.get() != b.get() || a.record.CAS() != b.record.CAS() {
		t.Fatalf("%q and %q are read", a.get(), b.get())
	}
}

func set(v string) unkai.Op { return unkai.Op{Kind: unkai.Set, Value: []byte(v)} }

func incr(n uint64) unkai.Op { return unkai.Op{Kind: unkai.Increment, Delta: n} }

func decr(n uint64) unkai.Op { return unkai.Op{Kind: unkai.Decrement, Delta: n} }

func touch(expiry int64) unkai.Op { return unkai.Op{Kind: unkai.Touch, Expiry: expiry} }

var (
	get = unkai.Op{Kind: unkai.Get}
	del = unkai.Op{Kind: unkai.Delete}
)

// What each side does while they are apart, and what is read after that.
func TestBothSides(t *testing.T) {
	type ops = []unkai.Op
	add := func(v string) unkai.Op { return unkai.Op{Kind: unkai.Add, Value: []byte(v)} }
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
		{"both take what is there once", ops{set("10")}, ops{decr(8)}, ops{decr(8)}, "0", 1},
		{"one sets, the other counts", ops{set("10")}, ops{incr(1)}, ops{set("5")}, "5", 2},
		{"both count beyond 64 bits", ops{set("18446744073709551615")}, ops{incr(1)}, ops{incr(2)}, "1                   ", 2},
		{"a touched counter counts on", ops{set("1"), incr(1)}, ops{touch(7000), incr(1)}, ops{incr(1), touch(8000)}, "4", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, b := sides(c.before...)
			for _, op := range c.a {
				a.do(op)
			}
			for _, op := range c.b {
				b.do(op)
			}
			heal(t, a, b)
			if got, n := a.get(), len(a.record.Siblings(nil, 0)); got != c.want || n != c.values {
				t.Errorf("%q is read, of %d values; want %q of %d", got, n, c.want, c.values)
			}
		})
	}
}

// Numbers that add up expire together, once for each, also where one had before.
func TestCountersExpire(t *testing.T) {
	a, b := sides(set("5"), touch(2000))
	a.do(incr(1))
	b.do(incr(2))
	heal(t, a, b)
	a.now = 3000
	b.do(touch(5000))
	a.do(get)
	if heal(t, a, b); a.get() != "8" {
		t.Fatalf("%q is read after a touch", a.get())
	}
	a.now = 6000
	a.do(get)
	h := a.record.Head()
	if _, err := causal.Decode(h, a.record.AppendCausalMeta(nil, &h)); err != nil || len(a.record.Versions) != 2 || !h.Tombstone {
		t.Errorf("%v: %+v", err, a.record)
	}
}

// Numbers that add up keep the terms that were given with them.
func TestTermsOfCounters(t *testing.T) {
	given := func(v string) unkai.Op {
		return unkai.Op{Kind: unkai.Set, Kept: true, Value: append(terms.AppendExplicit(nil, []byte("user=joe")), v...)}
	}
	check := func(n *node, want string) {
		t.Helper()
		if got, value := terms.SplitRawValue(n.record.Winner(0).Value); string(got) != "user=joe" || string(value) != want || len(n.record.Siblings(nil, 0)) != 1 {
			t.Errorf("%q behind %q, of %d values, want %s", value, got, len(n.record.Siblings(nil, 0)), want)
		}
	}
	a, b := sides(given("5"))
	a.do(decr(5))
	b.do(decr(3))
	heal(t, a, b)
	check(a, "0")
	if r := a.do(incr(9)); r.Number != 6 || r.Size != 1 || string(r.Item.Value) != "6" {
		t.Errorf("%+v", r)
	}
	check(a, "6")

	a, b = sides()
	for _, n := range []*node{a, b} {
		n.do(given("0"))
		n.do(incr(2))
	}
	heal(t, a, b)
	check(b, "4")
}
