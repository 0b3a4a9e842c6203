package causal_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// sampleRecords returns records of every shape, built through real operations.
func sampleRecords(t testing.TB) map[string]causal.Record {
	out := map[string]causal.Record{}
	addMerged := func(name string, before, a, b []kv.Op) {
		x, y := partitionedPair()
		apply := func(ops []kv.Op) {
			for _, op := range ops {
				if x.now = 999; op.Kind == kv.Get { // A read finds that the time 1000 has come
					x.now++
				}
				x.applyOp(op)
			}
		}
		apply(before)
		y.record = x.record
		apply(a)
		for _, op := range b {
			y.applyOp(op)
		}
		out[name] = causal.Merge(x.record, y.record)
	}
	type ops = []kv.Op
	addMerged("one write", ops{set("value")}, nil, nil)
	addMerged("two writes", ops{set("value"), set("")}, nil, nil)
	addMerged("a delete", ops{set("value"), del}, nil, nil)
	addMerged("a touch", ops{set("value"), touch(9000)}, nil, nil)
	addMerged("a counter", ops{set("5"), incr(1)}, nil, nil)
	legacy := &out["a counter"].Versions[0]
	const second = 2 * kv.Stride
	entry := causal.LegacyEntry{Seat: 1, First: second, Last: second, Sum: 1}
	legacy.Legacy = &causal.LegacyCounter{Origin: legacy.Counter.Origin, Base: 5, Entries: []causal.LegacyEntry{entry}}
	legacy.Counter = nil
	addMerged("siblings", nil, ops{set("one")}, ops{set("two")})
	addMerged("equal siblings", nil, ops{set("one")}, ops{set("one")})
	addMerged("a value beside a delete", ops{set("value")}, ops{del}, ops{set("two")})
	for _, name := range []string{"a delete", "a counter", "a value beside a delete"} {
		r := out[name]
		r.Versions = append([]causal.Version(nil), r.Versions...)
		entries := out["a counter"].Versions[0].Legacy.Entries
		r.Versions[0].LegacyRemoval = &causal.LegacyRemoval{Until: 9, Origins: []causal.Dot{7}, Entries: entries}
		out[name+" with a removal"] = r
	}
	addMerged("lanes", ops{set("5"), incr(1)}, nil, nil)
	addMerged("lanes on both sides", ops{add("0")}, ops{incr(1)}, ops{incr(2), incr(3), touch(7000)})
	addMerged("two lanes", ops{add("0")}, nil, ops{incr(2)})
	addMerged("a reset", ops{add("0"), incr(9), set("0")}, nil, nil)
	addMerged("two removals", ops{add("0")}, nil, ops{incr(2), del})
	addMerged("a revised counter", ops{add("7"), incr(9)}, ops{incr(5)}, ops{del})
	addMerged("an expired counter", ops{add("0"), touch(1000), get}, nil, nil)
	addMerged("an expired counter beside a touch", ops{add("0")}, ops{incr(1), touch(1000), get}, ops{touch(7000)})
	edit := kv.Op{Kind: kv.Append, Value: []byte("+")}
	addMerged("an edit", ops{withExpiry(set("one"), 1000), edit}, nil, nil)
	addMerged("an edit beside a touch", ops{withExpiry(add("1"), 1000)}, ops{edit}, ops{touch(7000)})
	addMerged("an expired edit beside a touch", ops{withExpiry(set("one"), 1000)}, ops{edit, get}, ops{touch(7000)})
	addMerged("an invalidation", ops{set("one"), {Kind: kv.Delete, Invalidate: true}}, nil, nil)
	several := set("one")
	several.Beside = []kv.Item{{Value: []byte("two"), Flags: 1}, {Value: []byte("one")}}
	addMerged("values stored at once", ops{set("old")}, ops{several}, nil)
	addMerged("an attempt", ops{attempt("one", 0)}, nil, nil)
	addMerged("a retry", ops{attempt("one", 1)}, nil, nil)
	addMerged("a retry beside its first attempt", nil, ops{attempt("one", 0)}, ops{attempt("one", 1)})
	addMerged("an attempt beside a value", nil, ops{attempt("one", 0)}, ops{set("two")})
	addMerged("two retries", nil, ops{attempt("one", 1)}, ops{attempt("one", 2)})
	addMerged("a stale value", ops{set("one")}, ops{{Kind: kv.Delete, Invalidate: true}}, ops{set("two")})
	current, behind := partitionedPair()
	current.epoch = 2
	current.applyOp(set("one"))
	behind.applyOp(set("two"))
	out["a winner with the lower dot"] = causal.Merge(current.record, behind.record)
	ahead, other := partitionedPair()
	ahead.clock, *ahead.counter = 7, 1<<30
	ahead.applyOp(set("one"))
	other.applyOp(set("two"))
	out["ahead of the clock"], out["ahead of the clock, beside a value"] = ahead.record, causal.Merge(ahead.record, other.record)
	r := out["siblings"]
	out["watermark"] = r.WithWatermark(kv.Watermark{Counter: kv.Stride, Seat: 5})
	out["below the watermark"] = r.WithWatermark(kv.Watermark{Counter: 1 << 40, Seat: 5})
	return out
}

func encodeRecord(r causal.Record) (causal.Head, []byte) {
	h := r.Head()
	return h, r.AppendCausalMeta(nil, &h)
}

func TestEncodeDecodeRoundTrip(t *testing.T) {
	for name, r := range sampleRecords(t) {
		h := r.Head()
		meta := r.AppendCausalMeta([]byte("x"), &h)[1:]
		got, err := causal.Decode(h, meta)
		if err != nil {
			t.Errorf("%s: %v\n%+v\n%x", name, err, r, meta)
			continue
		}
		if again := got.Head(); again.Digest != h.Digest || !bytes.Equal(got.AppendCausalMeta(nil, &again), meta) {
			t.Errorf("%s: read %+v, wrote %+v", name, got, r)
		}
		if h.Digest < uint64(h.Ballot) {
			t.Errorf("%s: digest %x is below the ballot %x", name, h.Digest, h.Ballot)
		}
		hasSeveral := len(r.Versions) > 1
		if causal.HasMultipleVersions(meta) != hasSeveral ||
			causal.NeedsSweep(meta) != (hasSeveral || len(r.Seen.Retries) > 0 || r.AwaitedCounter() != 0) {
			t.Errorf("%s: the flags in %x misdescribe %+v", name, meta, r)
		}
		if causal.NeedsSweep(meta[:1]) != hasSeveral {
			t.Errorf("%s: the first byte of %x misdescribes %+v", name, meta, r)
		}
		for n := range meta {
			if _, err := causal.Decode(h, meta[:n]); !errors.Is(err, wire.ErrMalformed) {
				t.Errorf("%s: decoding succeeded after truncation to %d bytes", name, n)
			}
		}
	}
}

// editList returns the defects that break the order of a list, or repeat an element.
func editList[T any](name string, list *[]T) map[string]func() {
	defects := map[string]func(){}
	if len(*list) > 0 {
		defects["repeated "+name] = func() { *list = append(*list, (*list)[len(*list)-1]) }
	}
	if len(*list) > 1 {
		defects["unsorted "+name] = func() { slices.Reverse(*list) }
	}
	return defects
}

// listDefects returns the ways to break one invariant of a record.
func listDefects(r *causal.Record) map[string]func() {
	defects := editList("versions", &r.Versions)
	maps.Copy(defects, editList("intervals", &r.Seen.Intervals))
	maps.Copy(defects, editList("retries", &r.Seen.Retries))
	maps.Copy(defects, editList("removals", (*[]causal.Removal)(&r.Seen.Removals)))
	addEntries := func(name string, entries *[]causal.LegacyEntry) {
		maps.Copy(defects, editList(name, entries))
		if len(*entries) > 0 {
			defects["empty "+name] = func() { (*entries)[0].Last = (*entries)[0].First - 1 }
		}
	}
	v := &r.Versions[0]
	maps.Copy(defects, editList("lineage", &v.Lineage))
	if c := v.Counter; c != nil {
		maps.Copy(defects, editList("lanes", (*[]causal.Lane)(&c.Lanes)))
		defects["removed lane"] = func() { c.Lanes[0].Removed = c.Lanes[0].Added }
		defects["both formats"] = func() { v.LegacyRemoval = &causal.LegacyRemoval{} }
		defects["unapplied removal"] = func() {
			l := c.Lanes[0]
			r.Seen.Removals = causal.Removals{{Seat: l.Seat, First: l.First, Prefix: l.Added, Until: v.Dot}}
		}
	}
	if v.Legacy != nil {
		addEntries("counter entries", &v.Legacy.Entries)
	}
	if v.LegacyRemoval != nil {
		addEntries("removal entries", &v.LegacyRemoval.Entries)
	}
	const unseenSeat = 9
	addIntervals := func(intervals ...causal.Interval) func() {
		return func() { r.Seen.Intervals = append(r.Seen.Intervals, intervals...) }
	}
	const high = 1 << 41
	defects["empty interval"] = addIntervals(causal.Interval{Seat: unseenSeat, First: high, Last: high - 1})
	defects["adjacent intervals"] = addIntervals(
		causal.Interval{Seat: unseenSeat, First: high, Last: high},
		causal.Interval{Seat: unseenSeat, First: high + 1, Last: high + 1})
	defects["unsorted seats"] = addIntervals(
		causal.Interval{Seat: unseenSeat + 1, First: high, Last: high},
		causal.Interval{Seat: unseenSeat, First: high, Last: high})
	if v.Tombstone && v.Counter == nil {
		defects["tombstone with a write time"] = func() { v.Clock = 1 }
	}
	defects["no value dot"] = func() { v.ValueDot = 0 }
	defects["unseen dot"] = func() { r.Versions[len(r.Versions)-1].Dot = kv.MakeBallot(high, unseenSeat) }
	if r.Seen.Watermark.Counter == 0 {
		defects["unseen value dot"] = func() { v.ValueDot = kv.MakeBallot(1, unseenSeat) }
	} else {
		w := r.Seen.Watermark
		defects["covered retry"] = func() { r.Seen.Retries = []causal.Retry{{Attempt: 1, Dot: 1}} }
		defects["covered interval"] = addIntervals(causal.Interval{Seat: w.Seat, First: w.Counter, Last: w.Counter})
	}
	return defects
}

// Merge relies on the invariants, so a record that breaks one must not decode.
func TestDecodeRejectsBrokenInvariants(t *testing.T) {
	roundTrip := func(r causal.Record) (causal.Record, error) { return causal.Decode(encodeRecord(r)) }
	for name, sample := range sampleRecords(t) {
		for defect := range listDefects(&sample) {
			r, err := roundTrip(sample) // A deep copy
			if err != nil {
				t.Fatal(err)
			}
			listDefects(&r)[defect]()
			if _, err := roundTrip(r); !errors.Is(err, wire.ErrMalformed) {
				t.Errorf("%s, %s: got %v", name, defect, err)
			}
		}
	}
}

// This encoding is used on disk and between nodes, and must not change.
func TestCausalMetaGolden(t *testing.T) {
	all := sampleRecords(t)
	for _, g := range []struct{ name, meta string }{
		{"one write", "02"},
		{"two writes", "04 0100000400000000 000800000000"},
		{"a touch", "14 0100000400000000 000800000000 0100000400000000"},
		{"a counter", "24 0100000400000000 000800000000 0100000400000000 0500000000000000" +
			"0100 0100000800000000 000800000000 0100000000000000"},
		{"a delete with a removal", "84 80 0100000400000000 000800000000 0900000000000000 01000000 0700000000000000" +
			"0100 0100000800000000 000800000000 0100000000000000"},
		{"lanes", "a4 04 0100000400000000 000800000000" +
			"03 0100000400000000 0500000000000000 0100000400000000 0004000000000000" +
			"01000000 0100000800000000 000800000000 0100000000000000"},
		{"a reset", "a4 06 0100000400000000 000c00000000" +
			"01000000 0100000400000000 000800000000 0900000000000000 0100000c00000000" +
			"10 0100000c00000000 0000000000000000" +
			"01000000 0100000400000000 000c00000000 0900000000000000 000800000000 0900000000000000"},
		{"an expired counter", "b4 04 0100000400000000 000c00000000 0100000400000000" +
			"04 0100000400000000 0000000000000000 e803000000000000" +
			"01000000 0100000400000000 000400000000 0000000000000000"},
		{"an edit", "84 10 0100000400000000 000800000000 0000000000000000 01 0100000400000000 000800000000"},
		{"an invalidation", "94 10 0100000400000000 000800000000 0100000400000000 0100000800000000 00"},
		{"an attempt", "82 20 002a000000000000"},
		{"a retry", "82 21 01000000 012a000000000000 0100000400000000 012a000000000000"},
		{"ahead of the clock", "82 40 0700000000000000"},
		{"below the watermark", "41 0500000000000001 02000000" +
			"0100000400000000 0100000400000000 01000000 00 00000000 0000000000000000 0100000400000000 03000000 6f6e65" +
			"0200000800000000 0200000800000000 01000000 10 00000000 0000000000000000 0200000800000000"},
	} {
		r := all[g.name]
		h := r.Head()
		if got := hex.EncodeToString(r.AppendCausalMeta(nil, &h)); got != strings.ReplaceAll(g.meta, " ", "") {
			t.Errorf("%s: %s, want %s", g.name, got, g.meta)
		}
	}
}

// FuzzDecode checks that any input yields wire.ErrMalformed or a record that encodes to the same
// bytes.
func FuzzDecode(f *testing.F) {
	for _, r := range sampleRecords(f) {
		h := r.Head()
		f.Add(uint64(h.Ballot), h.Digest, uint32(h.Epoch), h.Tombstone, h.Item.Value, h.Item.Expiry, h.Item.CAS, r.AppendCausalMeta(nil, &h))
	}
	f.Fuzz(func(t *testing.T, ballot, digest uint64, epoch uint32, tombstone bool, value []byte, expiry int64, unique uint64, meta []byte) {
		h := causal.Head{Ballot: kv.Ballot(ballot), Digest: digest, Epoch: kv.Epoch(epoch), Tombstone: tombstone}
		h.Item = kv.Item{Value: value, Expiry: expiry, CAS: unique}
		r, err := causal.Decode(h, meta)
		if err != nil {
			if !errors.Is(err, wire.ErrMalformed) {
				t.Fatal(err)
			}
			return
		}
		if again := r.AppendCausalMeta(nil, &h); !bytes.Equal(again, meta) {
			t.Fatalf("read %x, wrote %x: %+v", meta, again, r)
		}
		if m := causal.Merge(r, r); m.Digest() != digest {
			t.Fatalf("merged with itself it is %+v, not %+v", m, r)
		}
	})
}
