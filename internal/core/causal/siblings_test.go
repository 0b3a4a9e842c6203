package causal_test

import (
	"fmt"
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// describeSiblings returns each sibling as value@expiry. A star marks the right to recache as won.
func (n *node) describeSiblings() (all []string) {
	for _, it := range n.record.Siblings(nil, causal.Flush{}) {
		text := fmt.Sprintf("%s@%d", it.Value, it.Expiry)
		if it.Won {
			text += "*"
		}
		all = append(all, text)
	}
	return all
}

var winRecache = kv.Op{Kind: kv.Get, Meta: true, Recache: 1 << 40}

// The key has two siblings and the tombstone of a third value.
func TestOperationsOnSiblings(t *testing.T) {
	gat := kv.Op{Kind: kv.Get, Retouch: true, Expiry: 9000}
	for _, c := range []struct {
		name               string
		loser, winner, now int64
		op                 kv.Op
		want               []string
		isChanged          bool
	}{
		{"touch", 5000, 3000, 1000, touch(9000), []string{"two@9000", "one@9000"}, true},
		{"gat", 5000, 3000, 1000, gat, []string{"two@9000", "one@9000"}, true},
		{"win", 5000, 3000, 1000, winRecache, []string{"two@3000*", "one@5000"}, true},
		{"nothing has expired", 5000, 3000, 2999, get, []string{"two@3000", "one@5000"}, false},
		{"the winner has expired", 5000, 3000, 3000, get, []string{"one@5000"}, true},
		{"the loser has expired", 3000, 0, 3000, get, []string{"two@0"}, true},
		{"a touch revives nothing", 3000, 5000, 3000, touch(9000), []string{"two@9000"}, true},
		{"both have expired", 5000, 3000, 5000, get, nil, true},
	} {
		a, b := partitionedPair(set("old"))
		deleter := *a
		deleter.seat = 3
		deleter.applyOp(del)
		a.applyOp(withExpiry(set("one"), c.loser))
		b.applyOp(withExpiry(set("two"), c.winner))
		mergeBothWays(t, a, b)
		mergeBothWays(t, a, &deleter)
		a.now = c.now
		out := a.apply(c.op)
		if got := a.describeSiblings(); !slices.Equal(got, c.want) || out.Changed != c.isChanged {
			t.Errorf("%s: got %q, changed: %t; want %q", c.name, got, out.Changed, c.want)
		}
		if len(a.record.Versions) != 3 {
			t.Errorf("%s: got the versions %+v, want one of each value", c.name, a.record.Versions)
		}
	}
}

// Concurrent versions of one value are one sibling, with the latest expiration time and the value's CAS unique.
func TestConcurrentTouchesCombine(t *testing.T) {
	for _, c := range []struct {
		ops  [2]kv.Op
		want string
	}{
		{[2]kv.Op{touch(9000), touch(5000)}, "x@9000"},
		{[2]kv.Op{touch(9000), touch(0)}, "x@0"},
		{[2]kv.Op{touch(9000), winRecache}, "x@9000*"},
	} {
		for first := range 2 {
			a, b := partitionedPair(withExpiry(set("x"), 2000))
			unique := a.record.CAS()
			a.applyOp(c.ops[first])
			b.applyOp(c.ops[1-first])
			mergeBothWays(t, a, b)
			if got := a.describeSiblings(); !slices.Equal(got, []string{c.want}) || a.record.CAS() != unique {
				t.Errorf("got %q with the unique %d, want %s with %d", got, a.record.CAS(), c.want, unique)
			}
		}
	}
}

func TestTombstoneIsNoValue(t *testing.T) {
	a, b := partitionedPair(set("old"))
	a.applyOp(del)
	unique := b.applyOp(set("new")).Item.CAS
	mergeBothWays(t, a, b)
	if got := a.record.CAS(); got != unique {
		t.Errorf("got the unique %d, want that of the only value, %d", got, unique)
	}
	for _, v := range a.record.Versions {
		if value, ok := a.record.FindValue(v.ValueDot); ok == v.Tombstone || (ok && string(value) != "new") {
			t.Errorf("FindValue of %+v returned %q, %t", v, value, ok)
		}
	}
}

// A node finds a value expired while another extends it. Only a delete that must be recorded removes that value.
func TestExpirationYieldsToConcurrentTouch(t *testing.T) {
	for _, recordsDeletes := range []bool{false, true} {
		for _, op := range []kv.Op{get, del} {
			a, b := partitionedPair(withExpiry(set("x"), 2000))
			a.now = 2000
			a.editEnv = func(env *causal.Env) { env.RecordsDeletes = recordsDeletes }
			a.applyOp(op)
			b.applyOp(touch(9000))
			mergeBothWays(t, a, b)
			if isDeleted := a.winnerValue() == ""; isDeleted != (recordsDeletes && op.Kind == kv.Delete) {
				t.Errorf("%v, records deletes: %t: the value is deleted: %t", op.Kind, recordsDeletes, isDeleted)
			}
		}
	}
}

// A stand-in has handed off a value, and then runs another operation on the key.
func TestOnlyOverwritesReplaceHandedOffValues(t *testing.T) {
	for name, c := range map[string]struct {
		op       kv.Op
		replaces bool
	}{
		"set":                {set("new"), true},
		"delete":             {del, true},
		"add":                {add("new"), false},
		"cas":                {kv.Op{Kind: kv.Set, Compare: true}, false},
		"conditional delete": {kv.Op{Kind: kv.Delete, Compare: true}, false},
		"invalidation":       {kv.Op{Kind: kv.Delete, Invalidate: true}, false},
		"drop of the value":  {kv.Op{Kind: kv.Delete, DropValue: true}, false},
		"eviction":           {kv.Op{Kind: kv.Delete, Evict: true}, false},
	} {
		standIn, replica := partitionedPair(set("old"))
		standIn.record, standIn.completeSince = causal.Record{}, *standIn.counter
		standIn.editEnv = func(env *causal.Env) { env.HandedOff = replica.record.Seen }
		standIn.applyOp(c.op)
		mergeBothWays(t, standIn, replica)
		if slices.Contains(replica.values(), "old") == c.replaces || causal.Overwrites(&c.op) != c.replaces {
			t.Errorf("%s: got the values %q, and Overwrites is %t", name, replica.values(), causal.Overwrites(&c.op))
		}
	}
}

func TestOnlySetAndAddStoreSiblings(t *testing.T) {
	for kind, want := range map[kv.Kind][]string{
		kv.Set: {"new", "beside"}, kv.Replace: {"new"}, kv.Append: {"oldnew"}, kv.Delete: nil,
	} {
		n, _ := partitionedPair(set("old"))
		n.applyOp(kv.Op{Kind: kind, Value: []byte("new"), Beside: []kv.Item{{Value: []byte("beside")}}})
		if got := n.values(); !slices.Equal(got, want) {
			t.Errorf("%v: got %q, want %q", kind, got, want)
		}
	}
}

// A version stores its write time only if its dot is too far from the clock to supply it.
func TestWriteTimeIsStoredOnlyIfDotIsFarFromClock(t *testing.T) {
	const dot = 10 * kv.Stride
	for clock, isStored := range map[uint64]bool{
		dot - kv.Stride: true, dot - kv.Stride + 1: false, dot + kv.Stride: false,
		dot + kv.Stride + 1: true,
	} {
		n, _ := partitionedPair()
		*n.counter, n.clock = dot-kv.Stride, clock
		n.applyOp(set("x"))
		if got := n.record.Versions[0].Clock; (got == clock) != isStored {
			t.Errorf("at the clock %d, the version has the write time %d", clock, got)
		}
	}
}

// A write that is based on one sibling keeps the other. "two" is the winner.
func TestDerivedWriteKeepsUnreadSiblings(t *testing.T) {
	const readAll = -1
	swap := set("new")
	swap.Compare = true
	for _, c := range []struct {
		name string
		op   kv.Op
		read int   // The position of the sibling that the client has read
		now  int64 // "two" expires at 3000
		want []string
	}{
		{"swap of the winner", swap, 0, 1000, []string{"new@0", "one@5000"}},
		{"swap of the loser", swap, 1, 1000, []string{"new@0", "two@3000"}},
		{"swap of all", swap, readAll, 1000, []string{"new@0"}},
		{"swap of an expired winner", swap, 0, 3000, []string{"one@5000"}},
		{"swap beside an expired winner", swap, 1, 3000, []string{"new@0"}},
		{"append", kv.Op{Kind: kv.Append, Value: []byte("+")}, 0, 1000, []string{"two+@3000", "one@5000"}},
		{"prepend", kv.Op{Kind: kv.Prepend, Value: []byte("+")}, 0, 1000, []string{"+two@3000", "one@5000"}},
		{"delete", kv.Op{Kind: kv.Delete, Compare: true}, 0, 1000, []string{"one@5000"}},
		{"delete of all", kv.Op{Kind: kv.Delete, Compare: true}, readAll, 1000, nil},
	} {
		a, b := partitionedPair(set("old"))
		a.applyOp(withExpiry(set("one"), 5000))
		b.applyOp(withExpiry(set("two"), 3000))
		mergeBothWays(t, a, b)
		c.op.CAS = a.record.CAS()
		if c.read != readAll {
			c.op.CAS = causal.SiblingCAS(c.op.CAS, c.read, 2)
		}
		a.now = c.now
		a.apply(c.op)
		if c.op.Compare && a.apply(c.op).Result.Status == kv.OK {
			t.Errorf("%s: the same CAS unique has matched again", c.name)
		}
		mergeBothWays(t, a, b)
		if got := b.describeSiblings(); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// The next command sees an invalidation, even if the key has siblings or another node has touched it later.
func TestInvalidationChangesUnique(t *testing.T) {
	for _, concurrent := range []kv.Op{touch(9000), winRecache, incr(1)} {
		for _, beside := range [][]kv.Item{nil, {{Value: []byte("other")}}} {
			create := withExpiry(set("10"), 2000)
			create.Beside = beside
			a, b := partitionedPair(create)
			a.applyOp(kv.Op{Kind: kv.Delete, Invalidate: true})
			unique := b.applyOp(concurrent).Item.CAS
			mergeBothWays(t, a, b)
			res := b.applyOp(kv.Op{Meta: true})
			if !res.Item.Stale || !res.Won || res.Item.CAS == unique {
				t.Errorf("%v beside %d siblings: got %+v", concurrent.Kind, len(beside), res)
			}
		}
	}
}

// A touch of any ancestor extends an edited value, and a series of edits takes no more space than one.
func TestTouchExtendsSeriesOfEdits(t *testing.T) {
	edit := kv.Op{Kind: kv.Append, Value: []byte("+")}
	for touched := range 5 {
		a, b := partitionedPair(withExpiry(set("x"), 2000))
		for i := range 5 {
			if i == touched {
				b.record = a.record
			}
			a.applyOp(edit)
			a.applyOp(touch(3000 + int64(i)))
		}
		if lineage := a.record.Versions[0].Lineage; len(lineage) != 1 {
			t.Errorf("got the lineage %v", lineage)
		}
		unique := a.record.CAS()
		b.applyOp(touch(9000))
		mergeBothWays(t, a, b)
		if got := a.describeSiblings(); !slices.Equal(got, []string{"x+++++@9000"}) || a.record.CAS() != unique {
			t.Errorf("after a touch of edit %d: got %q", touched, got)
		}
	}
}

// One node edits two siblings in turn. Neither becomes an ancestor of the other.
func TestLineageOmitsSiblings(t *testing.T) {
	a, b := partitionedPair()
	a.applyOp(withExpiry(set("a"), 2000))
	b.applyOp(withExpiry(set("b"), 3000))
	mergeBothWays(t, a, b)
	for range 4 {
		unique := causal.SiblingCAS(a.record.CAS(), 1, 2)
		a.applyOp(kv.Op{Kind: kv.Append, Value: []byte("+"), Compare: true, CAS: unique})
	}
	if got := a.describeSiblings(); !slices.Equal(got, []string{"b++@3000", "a++@2000"}) {
		t.Errorf("got %q", got)
	}
}

// COMPAT(0.9.0): Its nodes must be able to read every record until the upgrade is finished.
func TestLevel10WritesNoNewFormat(t *testing.T) {
	restore := add("7")
	restore.Restored = true
	for _, op := range []kv.Op{{Kind: kv.Append}, {Kind: kv.Delete, Invalidate: true}, restore} {
		a, b := partitionedPair()
		if !op.Restored {
			a.applyOp(withExpiry(set("one"), 2000))
			b.applyOp(withExpiry(set("two"), 2000))
			mergeBothWays(t, a, b)
		}
		a.editEnv = func(env *causal.Env) { env.LacksLineages = true }
		a.applyOp(op)
		isNew := func(v causal.Version) bool {
			return v.Lineage != nil || v.InvalidatedBy != 0 || (v.Counter != nil && v.Counter.Origin != 0)
		}
		if slices.ContainsFunc(a.record.Versions, isNew) || (!op.Restored && len(a.values()) != 2) {
			t.Errorf("%v: got %+v", op.Kind, a.record)
		}
	}
}
