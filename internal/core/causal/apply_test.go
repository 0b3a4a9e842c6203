package causal_test

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// randomOp returns an operation with random flags for an item with the given CAS unique.
func randomOp(rng *rand.Rand, now int64, unique uint64) kv.Op {
	maybe := func() bool { return rng.IntN(3) == 0 }
	expiry := func() int64 { return [...]int64{0, now + 1, now + 5, now - 1}[rng.IntN(4)] }
	op := kv.Op{
		Kind: kv.Kind(rng.IntN(int(kv.Kinds))), Flags: rng.Uint32N(3), Expiry: expiry(), Meta: maybe(),
		Compare: maybe(), CAS: unique, Delta: rng.Uint64N(20), Vivify: maybe(), VivifyExpiry: expiry(),
		Initial: rng.Uint64N(2), Retouch: maybe(), RecacheLast: maybe(), Invalidate: maybe(), DropValue: maybe(),
	}
	if maybe() {
		op.CAS -= rng.Uint64N(3)
	}
	if maybe() {
		op.Recache = now + 3
	}
	if op.Kind >= kv.Set && op.Kind <= kv.Prepend {
		op.Value = []byte([...]string{"0", "7", "x", "", "18446744073709551615"}[rng.IntN(5)])
	}
	return op
}

// A key that only one node changes behaves as in memcached for every command and flag.
func TestSingleNodeMatchesMemcached(t *testing.T) {
	for seed := range testenv.ByTier[uint64](1000, 3000) {
		rng := rand.New(rand.NewPCG(seed, 3))
		var r causal.Record
		var item kv.Item
		for i := range uint64(20) {
			now := int64(1000 + i)
			op, dot := randomOp(rng, now, item.CAS), kv.MakeBallot(i+1, 1)
			recordsDeletes := seed%4 == 0
			plain := command.Env{Now: now, CAS: uint64(dot), MaxValueLen: 30, RecordsDeletes: recordsDeletes}
			want, _ := plain.Apply(item, &op, nil)
			env := causal.Env{Now: now, MaxValueLen: 30, Dot: dot, Epoch: 1, RecordsDeletes: recordsDeletes}
			got, _ := env.Apply(r, &op, nil)
			if op.Kind == kv.Delete && !op.Compare && got.Result.Status == kv.Miss {
				isRecorded := slices.ContainsFunc(got.Record.Versions, func(v causal.Version) bool {
					return v.ValueDot == dot
				})
				if isRecorded != recordsDeletes {
					t.Fatalf("seed %d: the delete of an absent key left %+v", seed, got.Record)
				}
			}
			if want.Changed {
				item = want.Item
			}
			if item.Expiry != 0 && item.Expiry <= now { // A result that has already expired is a removal
				item = kv.Item{}
			}
			r = got.Record
			if !reflect.DeepEqual(got.Result, want.Result) || got.Changed != want.Changed || got.Replaced != want.Replaced ||
				!reflect.DeepEqual(winnerOf(&r, 0), item) {
				t.Fatalf("seed %d, %+v:\n%+v, holds %+v; want\n%+v, %+v", seed, op, got, winnerOf(&r, 0), want, item)
			}
		}
	}
}

func TestCASCoversAllSiblings(t *testing.T) {
	a, b := partitionedPair()
	a.applyOp(set("one"))
	b.applyOp(set("two"))
	singleCAS := a.record.CAS()
	mergeBothWays(t, a, b)
	u := a.applyOp(get).Item.CAS
	cas := func(unique uint64) kv.Op {
		op := set("both")
		op.Compare, op.CAS = true, unique
		return op
	}
	if s := a.applyOp(cas(singleCAS)).Status; s != kv.Exists {
		t.Errorf("with the unique of one value: %v", s)
	}
	if a.applyOp(touch(9000)); a.record.CAS() != u {
		t.Error("a touch has changed the unique")
	}
	if s := a.applyOp(cas(u)).Status; s != kv.OK || len(a.record.Versions) != 1 {
		t.Errorf("with the unique of both: %v, %+v", s, a.record)
	}
	if s := a.applyOp(cas(u)).Status; s != kv.Exists {
		t.Errorf("with that unique again: %v", s)
	}
	if mergeBothWays(t, a, b); a.winnerValue() != "both" || len(a.record.Siblings(nil, causal.Flush{})) != 1 {
		t.Errorf("after the merge: %+v", a.record)
	}
}

// A node that knows of a flush hides older values, even those with a newer sibling.
func TestFlushHidesOlderSiblings(t *testing.T) {
	a, b := partitionedPair(set("old"))
	b.applyOp(set("older side"))
	a.epoch, a.flushEpoch = 2, 2
	if a.winnerValue() != "" || a.applyOp(get).Status != kv.Miss {
		t.Errorf("%q is read after the flush", a.winnerValue())
	}
	a.applyOp(set("new"))
	b.applyOp(set("older side again"))
	b.epoch, b.flushEpoch = 2, 2
	mergeBothWays(t, a, b)
	if all := a.record.Siblings(nil, causal.Flush{Epoch: 2}); len(all) != 1 || string(all[0].Value) != "new" {
		t.Errorf("got siblings %+v, want only the new value", all)
	}
	if h := a.record.Head(); string(h.Item.Value) != "new" || h.Epoch != 2 {
		t.Errorf("the head is %+v", h)
	}
}

// Values stored by one operation are siblings, and a get returns the first. A later write replaces
// them all. A concurrent write replaces none.
func TestOneOperationStoresSiblings(t *testing.T) {
	restore := set("first")
	restore.Kind, restore.Beside = kv.Add, []kv.Item{{Value: []byte("0"), Flags: 7, Expiry: 9000}, {Value: []byte{}}}
	a, b := partitionedPair(set("old"), del)
	if res := a.applyOp(restore); res.Status != kv.OK || len(res.Siblings) != 2 || res.Item.CAS != a.record.CAS() {
		t.Errorf("%+v, and the unique is %d", res, a.record.CAS())
	}
	all := a.record.Siblings(nil, causal.Flush{})
	if len(all) != 3 || string(all[0].Value) != "first" || string(all[1].Value) != "0" || all[1].Flags != 7 || all[1].Expiry != 9000 || len(all[2].Value) != 0 {
		t.Fatalf("%+v", all)
	}
	if s := a.applyOp(restore).Status; s != kv.NotStored || len(a.record.Versions) != 3 {
		t.Errorf("add to an existing key: %v, %+v", s, a.record)
	}
	before := a.record
	b.applyOp(set("other"))
	mergeBothWays(t, a, b)
	if n := len(a.record.Siblings(nil, causal.Flush{})); n != 4 || a.winnerValue() != "other" {
		t.Errorf("%d values, and %q is read", n, a.winnerValue())
	}
	a.applyOp(set("new"))
	if late := causal.Merge(a.record, before); len(late.Siblings(nil, causal.Flush{})) != 1 {
		t.Errorf("the replaced siblings reappeared: %+v", late)
	}
}
