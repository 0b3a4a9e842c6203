package causal_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

var appendPlus = kv.Op{Kind: kv.Append, Value: []byte("+")}

// side is what one of three partitioned nodes does to a value that expires at 2000.
type side struct {
	ops     []kv.Op
	removes bool // Whether it deletes or overwrites the value
}

var threeWaySides = map[string]side{
	"nothing":       {},
	"touch":         {ops: []kv.Op{touch(9000)}},
	"invalidate":    {ops: []kv.Op{{Kind: kv.Delete, Invalidate: true}, touch(9000)}},
	"append":        {ops: []kv.Op{appendPlus}},
	"two appends":   {ops: []kv.Op{appendPlus, touch(2500), appendPlus}},
	"delete":        {ops: []kv.Op{del}, removes: true},
	"set":           {ops: []kv.Op{set("new")}, removes: true},
	"append+delete": {ops: []kv.Op{appendPlus, del}, removes: true},
}

// forEachThreeWay calls check for every ordered triple of sides, and so for every order of healing.
func forEachThreeWay(check func(name, old string, isRemoved bool, a, b, c node)) {
	for _, create := range [][]kv.Op{{set("old")}, {set("ol"), touch(2000), appendPlus}, {set("7")}, {add("7")}} {
		before, _ := partitionedPair(slices.Concat(create, []kv.Op{touch(2000)})...)
		run := func(name string, seat kv.Seat) node {
			n := *before
			n.seat = seat
			for _, op := range threeWaySides[name].ops {
				n.applyOp(op)
			}
			return n
		}
		for a, x := range threeWaySides {
			for b, y := range threeWaySides {
				for c, z := range threeWaySides {
					old := before.winnerValue()
					name := fmt.Sprintf("%s after %s, %s and %s", old, a, b, c)
					check(name, old, x.removes || y.removes || z.removes, run(a, 1), run(b, 2), run(c, 3))
				}
			}
		}
	}
}

// Any of the three nodes, and the first two together, may find the value expired before the last merge.
func TestRemovalSurvivesThreeWayPartition(t *testing.T) {
	forEachThreeWay(func(name, old string, isRemoved bool, a, b, c node) {
		for expiring := range 16 {
			expire := func(n node, bit int) node {
				if expiring&(1<<bit) != 0 {
					n.now = 3000
					n.applyOp(get)
				}
				return n
			}
			a, b, c := expire(a, 0), expire(b, 1), expire(c, 2)
			left := causal.Merge(causal.Merge(a.record, b.record), c.record)
			right := causal.Merge(a.record, causal.Merge(c.record, b.record))
			hasSameItems := reflect.DeepEqual(left.Siblings(nil, causal.Flush{}), right.Siblings(nil, causal.Flush{}))
			if !hasSameItems || left.Digest() != right.Digest() {
				t.Fatalf("%s (%04b): the order of the merges gives %+v or %+v", name, expiring, left, right)
			}
			mergeBothWays(t, &a, &b)
			a = expire(a, 3)
			mergeBothWays(t, &a, &c)
			a.now = 3000
			a.applyOp(get)
			if isRemoved && slices.Contains(a.values(), old) {
				t.Fatalf("%s (%04b): the removed value has returned in %q", name, expiring, a.values())
			}
		}
	})
}

// A delete of one sibling also ends what the versions that it keeps know of that value.
func TestRemovalOfOneSiblingSurvivesLateTouch(t *testing.T) {
	a, b := partitionedPair(withExpiry(set("old"), 2000))
	late, other := *b, node{seat: 4, counter: a.counter, now: 1000, epoch: 1}
	late.seat = 3
	a.applyOp(appendPlus)
	b.applyOp(touch(9000))
	late.applyOp(touch(9000))
	other.applyOp(set("other"))
	a.now = 3000
	a.applyOp(get)
	mergeBothWays(t, a, b)
	mergeBothWays(t, a, &other)
	a.applyOp(kv.Op{Kind: kv.Delete, Compare: true, CAS: causal.SiblingCAS(a.record.CAS(), 1, 2)})
	mergeBothWays(t, a, &late)
	if got := a.values(); !slices.Equal(got, []string{"other"}) {
		t.Errorf("got %q", got)
	}
}
