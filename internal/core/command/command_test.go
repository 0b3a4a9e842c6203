package command_test

import (
	"bytes"
	"math"
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/terms"
)

const now = 1_000_000

var env = command.Env{Now: now, CAS: 77, MaxValueLen: 100}

func item(value string) kv.Item { return kv.Item{Value: []byte(value), CAS: 5} }

// The expected results were observed on memcached 1.6.
func TestApply(t *testing.T) {
	stale := kv.Item{Value: []byte("99"), CAS: 5, Stale: true}
	won := kv.Item{Value: []byte("99"), CAS: 5, Stale: true, Won: true}
	for _, c := range []struct {
		name      string
		old       kv.Item
		op        kv.Op
		status    kv.Status
		item      kv.Item // Item after the operation
		unchanged bool
	}{
		{name: "get of a missing key", status: kv.Miss, unchanged: true},
		{name: "get", old: item("x"), status: kv.OK, item: item("x"), unchanged: true},
		{name: "get removes an expired item", old: kv.Item{CAS: 5, Expiry: now}, status: kv.Miss},
		{name: "get of an item that expires later", old: kv.Item{CAS: 5, Expiry: now + 1}, status: kv.OK, item: kv.Item{CAS: 5, Expiry: now + 1}, unchanged: true},
		{name: "gat", old: item("x"), op: kv.Op{Retouch: true, Expiry: 9}, status: kv.OK, item: kv.Item{Value: []byte("x"), CAS: 5, Expiry: 9}},
		{name: "touch keeps the cas unique", old: item("x"), op: kv.Op{Kind: kv.Touch, Expiry: 9}, status: kv.OK, item: kv.Item{Value: []byte("x"), CAS: 5, Expiry: 9}},
		{name: "touch of a missing key", op: kv.Op{Kind: kv.Touch, Expiry: 9}, status: kv.Miss, unchanged: true},
		{name: "classic get of a stale item does not win", old: stale, status: kv.OK, item: stale, unchanged: true},
		{name: "first meta get of a stale item wins", old: stale, op: kv.Op{Meta: true}, status: kv.OK, item: won},
		{name: "second meta get of a stale item does not win", old: won, op: kv.Op{Meta: true}, status: kv.OK, item: won, unchanged: true},
		{name: "recache of a long-lived item", old: kv.Item{CAS: 5, Expiry: now + 10}, op: kv.Op{Meta: true, Recache: now + 10}, status: kv.OK, item: kv.Item{CAS: 5, Expiry: now + 10}, unchanged: true},
		{name: "recache of an item that expires sooner wins", old: kv.Item{CAS: 5, Expiry: now + 9}, op: kv.Op{Meta: true, Recache: now + 10}, status: kv.OK, item: kv.Item{CAS: 5, Expiry: now + 9, Won: true}},
		{name: "recache of an item without expiration", old: item("x"), op: kv.Op{Meta: true, Recache: math.MaxInt64}, status: kv.OK, item: item("x"), unchanged: true},
		{
			name: "GETEX skips a list", old: kv.Item{CAS: 5, Flags: rediskey.ListFlags},
			op:     kv.Op{Retouch: true, Flags: rediskey.HashFlags, Expiry: now + 9},
			status: kv.OK, item: kv.Item{CAS: 5, Flags: rediskey.ListFlags}, unchanged: true,
		},
		{name: "vivify", op: kv.Op{Meta: true, Vivify: true, VivifyExpiry: 8, Retouch: true, Expiry: 9}, status: kv.OK, item: kv.Item{CAS: 77, Expiry: 8, Won: true}},

		{name: "set", op: kv.Op{Kind: kv.Set, Value: []byte("v"), Flags: 3}, status: kv.OK, item: kv.Item{Value: []byte("v"), Flags: 3, CAS: 77}},
		{name: "set over the stale", old: won, op: kv.Op{Kind: kv.Set, Value: []byte("v")}, status: kv.OK, item: kv.Item{Value: []byte("v"), CAS: 77}},
		{name: "set with a chosen unique", op: kv.Op{Kind: kv.Set, Value: []byte("v"), NewCAS: 1234}, status: kv.OK, item: kv.Item{Value: []byte("v"), CAS: 1234}},
		{name: "add to nothing", op: kv.Op{Kind: kv.Add, Value: []byte("v")}, status: kv.OK, item: kv.Item{Value: []byte("v"), CAS: 77}},
		{name: "add to something", old: item("x"), op: kv.Op{Kind: kv.Add}, status: kv.NotStored, unchanged: true},
		{name: "add to the expired", old: kv.Item{CAS: 5, Expiry: 1}, op: kv.Op{Kind: kv.Add, Value: []byte("v")}, status: kv.OK, item: kv.Item{Value: []byte("v"), CAS: 77}},
		{name: "replace nothing", op: kv.Op{Kind: kv.Replace}, status: kv.NotStored, unchanged: true},
		{name: "replace the expired removes it", old: kv.Item{CAS: 5, Expiry: 1}, op: kv.Op{Kind: kv.Replace}, status: kv.NotStored},
		{name: "cas", old: item("x"), op: kv.Op{Kind: kv.Set, Compare: true, CAS: 5, Value: []byte("v")}, status: kv.OK, item: kv.Item{Value: []byte("v"), CAS: 77}},
		{name: "cas that lost", old: item("x"), op: kv.Op{Kind: kv.Set, Compare: true, CAS: 4}, status: kv.Exists, unchanged: true},
		{name: "cas of nothing", op: kv.Op{Kind: kv.Set, Compare: true, CAS: 4}, status: kv.Miss, unchanged: true},
		{name: "replace with cas of nothing", op: kv.Op{Kind: kv.Replace, Compare: true, CAS: 4}, status: kv.Miss, unchanged: true},
		{name: "late cas that may be stale", old: kv.Item{Value: []byte("x"), CAS: 5, Expiry: now + 9, Won: true}, op: kv.Op{Kind: kv.Set, Compare: true, CAS: 4, Invalidate: true, Value: []byte("v"), Expiry: now + 1}, status: kv.OK, item: kv.Item{Value: []byte("v"), CAS: 77, Stale: true, Won: true, Expiry: now + 9}},
		{name: "early cas is never stale", old: item("x"), op: kv.Op{Kind: kv.Set, Compare: true, CAS: 6, Invalidate: true}, status: kv.Exists, unchanged: true},

		{name: "append", old: kv.Item{Value: []byte("x"), Flags: 3, Expiry: now + 9, CAS: 5}, op: kv.Op{Kind: kv.Append, Value: []byte("y"), Flags: 8}, status: kv.OK, item: kv.Item{Value: []byte("xy"), Flags: 3, Expiry: now + 9, CAS: 77}},
		{name: "prepend", old: item("x"), op: kv.Op{Kind: kv.Prepend, Value: []byte("y")}, status: kv.OK, item: kv.Item{Value: []byte("yx"), CAS: 77}},
		{name: "append to nothing", op: kv.Op{Kind: kv.Append, Value: []byte("y")}, status: kv.NotStored, unchanged: true},
		{name: "append to nothing that vivifies", op: kv.Op{Kind: kv.Append, Value: []byte("y"), Vivify: true, VivifyExpiry: 9}, status: kv.OK, item: kv.Item{Value: []byte("y"), CAS: 77, Expiry: 9}},
		{name: "append too much", old: item("x"), op: kv.Op{Kind: kv.Append, Value: make([]byte, 100)}, status: kv.NotStored, unchanged: true},
		{name: "append with another unique", old: item("x"), op: kv.Op{Kind: kv.Append, Compare: true, CAS: 9}, status: kv.Exists, unchanged: true},

		{name: "incr", old: item("9"), op: kv.Op{Kind: kv.Increment, Delta: 1}, status: kv.OK, item: kv.Item{Value: []byte("10"), CAS: 77}},
		{name: "incr wraps and keeps the length", old: item("18446744073709551615"), op: kv.Op{Kind: kv.Increment, Delta: 2}, status: kv.OK, item: kv.Item{Value: []byte("1                   "), CAS: 77}},
		{name: "decr keeps the length", old: item("10"), op: kv.Op{Kind: kv.Decrement, Delta: 1}, status: kv.OK, item: kv.Item{Value: []byte("9 "), CAS: 77}},
		{name: "decr stops at 0", old: item("5"), op: kv.Op{Kind: kv.Decrement, Delta: 6}, status: kv.OK, item: kv.Item{Value: []byte("0"), CAS: 77}},
		{name: "incr of the same length leaves the marks", old: won, op: kv.Op{Kind: kv.Decrement, Delta: 1}, status: kv.OK, item: kv.Item{Value: []byte("98"), CAS: 77, Stale: true, Won: true}},
		{name: "incr that grows clears them", old: won, op: kv.Op{Kind: kv.Increment, Delta: 1}, status: kv.OK, item: kv.Item{Value: []byte("100"), CAS: 77}},
		{name: "incr of nothing", op: kv.Op{Kind: kv.Increment}, status: kv.Miss, unchanged: true},
		{name: "incr that vivifies", op: kv.Op{Kind: kv.Increment, Vivify: true, Initial: 13, VivifyExpiry: 8}, status: kv.OK, item: kv.Item{Value: []byte("13"), CAS: 77, Expiry: 8}},
		{name: "incr of a word", old: item("x"), op: kv.Op{Kind: kv.Increment}, status: kv.NotNumber, unchanged: true},

		{name: "delete", old: item("x"), op: kv.Op{Kind: kv.Delete}, status: kv.OK},
		{name: "delete nothing", op: kv.Op{Kind: kv.Delete}, status: kv.Miss, unchanged: true},
		{name: "delete with another unique", old: item("x"), op: kv.Op{Kind: kv.Delete, Compare: true, CAS: 9}, status: kv.Exists, unchanged: true},
		{name: "invalidate", old: won, op: kv.Op{Kind: kv.Delete, Invalidate: true, Retouch: true, Expiry: 9}, status: kv.OK, item: kv.Item{Value: []byte("99"), CAS: 77, Stale: true, Expiry: 9}},
		{name: "drop the value", old: item("x"), op: kv.Op{Kind: kv.Delete, DropValue: true}, status: kv.OK, item: kv.Item{CAS: 77}},
	} {
		t.Run(c.name, func(t *testing.T) {
			out, _ := env.Apply(c.old, &c.op, nil)
			if out.Result.Status != c.status || out.Changed == c.unchanged {
				t.Fatalf("status %d, changed %v; want %d, %v", out.Result.Status, out.Changed, c.status, !c.unchanged)
			}
			if out.Changed && !itemsEqual(out.Item, c.item) {
				t.Fatalf("got item %+v, want %+v", out.Item, c.item)
			}
		})
	}
}

// Explicit index terms stay until a new value is set. Clients see only the value.
func TestExplicitTermsArePreserved(t *testing.T) {
	withTerms := func(explicit, value string) string {
		return string(terms.AppendExplicit(nil, []byte(explicit))) + value
	}
	prefixed := withTerms("b=2", "odd") // A value that starts with the magic prefix
	for _, c := range []struct {
		name             string
		old              string
		op               kv.Op
		stored, returned string
	}{
		{"get", withTerms("a=1", "9"), kv.Op{}, "", "9"},
		{"get as it is kept", withTerms("a=1", "9"), kv.Op{Kept: true}, "", withTerms("a=1", "9")},
		{"gat", withTerms("a=1", "9"), kv.Op{Retouch: true, Expiry: now + 9}, withTerms("a=1", "9"), "9"},
		{"touch", withTerms("a=1", "9"), kv.Op{Kind: kv.Touch, Expiry: now + 9}, withTerms("a=1", "9"), "9"},
		{"append", withTerms("a=1", "9"), kv.Op{Kind: kv.Append, Value: []byte("0")}, withTerms("a=1", "90"), "90"},
		{"prepend", withTerms("a=1", "9"), kv.Op{Kind: kv.Prepend, Value: []byte("1")}, withTerms("a=1", "19"), "19"},
		{"incr", withTerms("a=1", "9"), kv.Op{Kind: kv.Increment, Delta: 1}, withTerms("a=1", "10"), "10"},
		{"invalidate", withTerms("a=1", "9"), kv.Op{Kind: kv.Delete, Invalidate: true}, withTerms("a=1", "9"), "9"},
		{"drop the value", withTerms("a=1", "9"), kv.Op{Kind: kv.Delete, DropValue: true}, "", ""},
		{"delete", withTerms("a=1", "9"), kv.Op{Kind: kv.Delete}, "", ""},
		{"set", withTerms("a=1", "9"), kv.Op{Kind: kv.Set, Value: []byte("8")}, "8", "8"},
		{"set with others", withTerms("a=1", "9"), kv.Op{Kind: kv.Set, Value: []byte(withTerms("b=2", "8")), Kept: true}, withTerms("b=2", "8"), "8"},
		{"set of an odd value", "9", kv.Op{Kind: kv.Set, Value: []byte(prefixed)}, withTerms("", prefixed), prefixed},
		{"append to an odd value", withTerms("", prefixed), kv.Op{Kind: kv.Append, Value: []byte("!")}, withTerms("", prefixed+"!"), prefixed + "!"},
		{"get of an odd value", withTerms("", prefixed), kv.Op{}, "", prefixed},
	} {
		out, _ := env.Apply(item(c.old), &c.op, nil)
		if string(out.Item.Value) != c.stored && out.Changed || out.Result.Status != kv.OK || out.Result.Size != len(c.returned) && !c.op.Kept {
			t.Errorf("%s: stored %q, want %q; %+v", c.name, out.Item.Value, c.stored, out.Result)
		}
		if got := out.Result.Item.Value; c.op.Kind == kv.Get && string(got) != c.returned {
			t.Errorf("%s: %q, want %q", c.name, got, c.returned)
		}
	}
}

func itemsEqual(a, b kv.Item) bool {
	return bytes.Equal(a.Value, b.Value) && a.Flags == b.Flags && a.Expiry == b.Expiry && a.CAS == b.CAS && a.Stale == b.Stale && a.Won == b.Won
}

// The expected results were observed on memcached.
func TestNumberParsing(t *testing.T) {
	for value, want := range map[string]string{
		"0": "1", "18446744073709551615": "0", " 12": "13", "12 ": "13", "1 2": "2", "1\x002": "2", "1\v2": "2",
		"007": "8", "0000000000000000000000001": "2", "+12": "13", " -9223372036854775900": "9223372036854775717", "-0": "1",
	} {
		old := kv.Item{Value: []byte(value), CAS: 1}
		out, _ := env.Apply(old, &kv.Op{Kind: kv.Increment, Delta: 1}, nil)
		if got := string(bytes.TrimRight(out.Item.Value, " ")); out.Result.Status != kv.OK || got != want {
			t.Errorf("%q + 1 is %q (status %d), want %q", value, got, out.Result.Status, want)
		}
	}
	for _, value := range []string{"", " ", "-", " - ", "--1", "-1", " -12", "1a2", "18446744073709551616", "100000000000000000000", "x"} {
		old := kv.Item{Value: []byte(value), CAS: 1}
		if out, _ := env.Apply(old, &kv.Op{Kind: kv.Increment, Delta: 1}, nil); out.Result.Status != kv.NotNumber {
			t.Errorf("%q was parsed as the number %d", value, out.Result.Number)
		}
	}
}

func anyItem(t *rapid.T, name string) kv.Item {
	if rapid.Bool().Draw(t, name+" absent") {
		return kv.Item{}
	}
	return kv.Item{
		Value:  rapid.SliceOfN(rapid.SampledFrom([]byte("0159 x")), 0, 6).Draw(t, name+" value"),
		Flags:  rapid.Uint32Max(3).Draw(t, name+" flags"),
		Expiry: rapid.SampledFrom([]int64{0, 1, now - 1, now, now + 1, now + 60_000}).Draw(t, name+" expiry"),
		CAS:    rapid.Uint64Range(1, 4).Draw(t, name+" cas"),
		Stale:  rapid.Bool().Draw(t, name+" stale"),
		Won:    rapid.Bool().Draw(t, name+" won"),
	}
}

func anyOp(t *rapid.T) kv.Op {
	flag := func(name string) bool { return rapid.Bool().Draw(t, name) }
	when := rapid.SampledFrom([]int64{0, 1, now, now + 1, now + 60_000})
	return kv.Op{
		Kind:  kv.Kind(rapid.IntRange(0, int(kv.Kinds)-1).Draw(t, "kind")),
		Value: rapid.SliceOfN(rapid.Byte(), 0, 4).Draw(t, "value"), Flags: 1, Expiry: when.Draw(t, "expiry"),
		Compare: flag("compare"), CAS: rapid.Uint64Range(0, 5).Draw(t, "cas"), Delta: rapid.Uint64().Draw(t, "delta"),
		Vivify: flag("vivify"), VivifyExpiry: when.Draw(t, "vivify expiry"), Retouch: flag("retouch"),
		Recache: when.Draw(t, "recache"), Invalidate: flag("invalidate"), DropValue: flag("drop"), Meta: flag("meta"),
	}
}

// ApplyInPlace leaves the correct item even if it rejects the operation, and overwrites the
// previous result completely.
func TestApplyInPlaceMatchesApply(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want, op := anyItem(t, "old"), anyOp(t)
		if want.Exists() && rapid.Bool().Draw(t, "terms") {
			want.Value = append(terms.AppendExplicit(nil, []byte("a=b")), want.Value...)
		}
		it, res := want, kv.Result{Number: 7, Won: true, Size: 7}
		out, _ := env.Apply(want, &op, nil)
		if env.ApplyInPlace(&it, &op, &res, nil); out.Changed {
			want = out.Item
		}
		if !itemsEqual(it, want) || !reflect.DeepEqual(res, out.Result) {
			t.Fatalf("%+v and %+v, want %+v and %+v", it, res, want, out.Result)
		}
	})
}

// These invariants hold for every operation on every item.
func TestApplyInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		old, op := anyItem(t, "old"), anyOp(t)
		original := kv.Item{Value: bytes.Clone(old.Value)}
		scratch := []byte("before")
		out, grown := env.Apply(old, &op, scratch)
		expired := old.Exists() && old.Expiry != 0 && old.Expiry <= now
		switch {
		case !bytes.Equal(original.Value, old.Value):
			t.Fatal("the old value was overwritten")
		case string(grown[:6]) != "before":
			t.Fatal("scratch was overwritten")
		case out.Result.Status == kv.Unanswered:
			t.Fatal("the result has no status")
		case expired && !out.Changed:
			t.Fatal("an expired item was not removed")
		case !expired && !out.Changed && !itemsEqual(out.Item, old) && out.Result.Status == kv.OK:
			t.Fatal("the item changed, but Changed is false")
		case out.Changed && out.Result.Status != kv.OK && !expired:
			t.Fatal("changed although the operation was refused")
		case out.Changed && op.Kind != kv.Delete && out.Result.Status == kv.OK && !out.Item.Exists():
			t.Fatal("removed the item")
		case out.Item.Exists() && out.Item.CAS != old.CAS && out.Item.CAS != env.CAS:
			t.Fatalf("unexpected CAS unique %d", out.Item.CAS)
		case out.Changed && out.Item.Exists() && !bytes.Equal(out.Item.Value, old.Value) && out.Item.CAS == old.CAS:
			t.Fatal("another value under the same cas unique")
		case command.IsBlindWrite(&op) && out.Result.Status != kv.OK:
			t.Fatal("a blind set was refused")
		case command.IsReadOnly(&op) && out.Changed && !expired && !old.Stale:
			t.Fatal("a read changed a fresh item")
		case len(out.Item.Value) > max(env.MaxValueLen, len(old.Value), len(op.Value)):
			t.Fatal("the value is too long")
		}
	})
}

// ExpiryBefore distinguishes an expired key from a missing one.
func TestExpiryBefore(t *testing.T) {
	for _, expiry := range []int64{0, 1, now, now + 1} {
		old := kv.Item{CAS: 5, Expiry: expiry}
		for _, op := range []kv.Op{{}, {Kind: kv.Touch, Expiry: 9}, {Retouch: true, Expiry: 9}, {Vivify: true, VivifyExpiry: 9}} {
			if out, _ := env.Apply(old, &op, nil); out.Result.ExpiryBefore != expiry {
				t.Errorf("%+v: %d, want %d", op, out.Result.ExpiryBefore, expiry)
			}
		}
	}
}

func TestApplyDoesNotAllocate(t *testing.T) {
	scratch := make([]byte, 0, 256)
	old := item("41")
	ops := []kv.Op{{}, {Kind: kv.Set, Value: []byte("v")}, {Kind: kv.Increment, Delta: 1}, {Kind: kv.Append, Value: []byte("v")}, {Kind: kv.Delete}}
	if n := testing.AllocsPerRun(100, func() {
		for i := range ops {
			_, scratch = env.Apply(old, &ops[i], scratch[:0])
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
