package causal_test

import (
	"math/rand/v2"
	"reflect"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/command"
)

// anyOp makes up an operation, with any flags, on an item of which the unique is known.
func anyOp(rng *rand.Rand, now int64, unique uint64) unkai.Op {
	maybe := func() bool { return rng.IntN(3) == 0 }
	expiry := func() int64 { return [...]int64{0, now + 1, now + 5, now - 1}[rng.IntN(4)] }
	op := unkai.Op{
		Kind: unkai.Kind(rng.IntN(int(unkai.Kinds))), Flags: rng.Uint32N(3), Expiry: expiry(), Meta: maybe(),
		Compare: maybe(), CAS: unique, Delta: rng.Uint64N(20), Vivify: maybe(), VivifyExpiry: expiry(),
		Initial: rng.Uint64N(2), Retouch: maybe(), RecacheLast: maybe(), Invalidate: maybe(), DropValue: maybe(),
	}
	if maybe() {
		op.CAS -= rng.Uint64N(3)
	}
	if maybe() {
		op.Recache = now + 3
	}
	if op.Kind >= unkai.Set && op.Kind <= unkai.Prepend {
		op.Value = []byte([...]string{"0", "7", "x", "", "18446744073709551615"}[rng.IntN(5)])
	}
	return op
}

// A key that one node changes behaves as in memcached, whatever the command and its flags.
func TestAloneAsMemcached(t *testing.T) {
	for seed := range uint64(3000) {
		rng := rand.New(rand.NewPCG(seed, 3))
		var r causal.Record
		var item unkai.Item
		for i := range uint64(20) {
			now := int64(1000 + i)
			op, dot := anyOp(rng, now, item.CAS), unkai.MakeBallot(i+1, 1)
			want, _ := command.Env{Now: now, CAS: uint64(dot), MaxValueLen: 30}.Apply(item, &op, nil)
			got, _ := causal.Env{Now: now, MaxValueLen: 30, Dot: dot, Epoch: 1}.Apply(r, &op, nil)
			if want.Changed {
				item = want.Item
			}
			r = got.Record
			if !reflect.DeepEqual(got.Result, want.Result) || got.Changed != want.Changed || got.Replaced != want.Replaced ||
				!reflect.DeepEqual(r.Winner(0), item) {
				t.Fatalf("seed %d, %+v:\n%+v, holds %+v; want\n%+v, %+v", seed, op, got, r.Winner(0), want, item)
			}
		}
	}
}

// The unique that a client gets stands for all values that it was told of.
func TestUniqueOfSiblings(t *testing.T) {
	a, b := sides()
	a.do(set("one"))
	b.do(set("two"))
	ones := a.record.CAS()
	heal(t, a, b)
	u := a.do(get).Item.CAS
	cas := func(unique uint64) unkai.Op {
		op := set("both")
		op.Compare, op.CAS = true, unique
		return op
	}
	if s := a.do(cas(ones)).Status; s != unkai.Exists {
		t.Errorf("with the unique of one value: %v", s)
	}
	if a.do(touch(9000)); a.record.CAS() != u {
		t.Error("a touch has changed the unique")
	}
	if s := a.do(cas(u)).Status; s != unkai.OK || len(a.record.Versions) != 1 {
		t.Errorf("with the unique of both: %v, %+v", s, a.record)
	}
	if s := a.do(cas(u)).Status; s != unkai.Exists {
		t.Errorf("with that unique again: %v", s)
	}
	if heal(t, a, b); a.get() != "both" || len(a.record.Siblings(nil, 0)) != 1 {
		t.Errorf("after healing there is %+v", a.record)
	}
}

// What was written before a flush is gone for everybody who has heard of it, also where it
// stands beside something newer.
func TestFlush(t *testing.T) {
	a, b := sides(set("old"))
	b.do(set("older side"))
	a.epoch, a.flushed = 2, 2
	if a.get() != "" || a.do(get).Status != unkai.Miss {
		t.Errorf("%q is read after the flush", a.get())
	}
	a.do(set("new"))
	b.do(set("older side again"))
	b.epoch, b.flushed = 2, 2
	heal(t, a, b)
	if all := a.record.Siblings(nil, 2); len(all) != 1 || string(all[0].Value) != "new" {
		t.Errorf("%+v are read", all)
	}
	if h := a.record.Head(); string(h.Item.Value) != "new" || h.Epoch != 2 {
		t.Errorf("the head is %+v", h)
	}
}

// Values that are stored at once stand beside each other as if two sides had written them, and the
// first is what get answers. A write replaces them all; one that knew nothing of them none.
func TestStoredBesideEachOther(t *testing.T) {
	restore := set("first")
	restore.Kind, restore.Beside = unkai.Add, []unkai.Item{{Value: []byte("0"), Flags: 7, Expiry: 9000}, {Value: []byte{}}}
	a, b := sides(set("old"), del)
	if res := a.do(restore); res.Status != unkai.OK || len(res.Siblings) != 2 || res.Item.CAS != a.record.CAS() {
		t.Errorf("%+v, and the unique is %d", res, a.record.CAS())
	}
	all := a.record.Siblings(nil, 0)
	if len(all) != 3 || string(all[0].Value) != "first" || string(all[1].Value) != "0" || all[1].Flags != 7 || all[1].Expiry != 9000 || len(all[2].Value) != 0 {
		t.Fatalf("%+v", all)
	}
	if s := a.do(restore).Status; s != unkai.NotStored || len(a.record.Versions) != 3 {
		t.Errorf("where they are: %v, %+v", s, a.record)
	}
	before := a.record
	b.do(set("other"))
	heal(t, a, b)
	if n := len(a.record.Siblings(nil, 0)); n != 4 || a.get() != "other" {
		t.Errorf("%d values, and %q is read", n, a.get())
	}
	a.do(set("new"))
	if late := causal.Merge(a.record, before); len(late.Siblings(nil, 0)) != 1 {
		t.Errorf("they come back: %+v", late)
	}
}
