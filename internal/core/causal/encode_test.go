package causal_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"strings"
	"testing"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/wire"
)

// written are records of every shape, as nodes come to them.
func written(t testing.TB) map[string]causal.Record {
	out := map[string]causal.Record{}
	both := func(name string, before, a, b []unkai.Op) {
		x, y := sides(before...)
		for _, op := range a {
			x.do(op)
		}
		for _, op := range b {
			y.do(op)
		}
		out[name] = causal.Merge(x.record, y.record)
	}
	type ops = []unkai.Op
	both("one write", ops{set("value")}, nil, nil)
	both("two writes", ops{set("value"), set("")}, nil, nil)
	both("a delete", ops{set("value"), del}, nil, nil)
	both("a touch", ops{set("value"), touch(9000)}, nil, nil)
	both("a counter", ops{set("5"), incr(1)}, nil, nil)
	both("a counter on both sides", ops{set("5")}, ops{incr(1)}, ops{decr(2), touch(7000)})
	both("siblings", nil, ops{set("one")}, ops{set("two")})
	both("equal siblings", nil, ops{set("one")}, ops{set("one")})
	both("a value beside a delete", ops{set("value")}, ops{del}, ops{set("two")})
	several := set("one")
	several.Beside = []unkai.Item{{Value: []byte("two"), Flags: 1}, {Value: []byte("one")}}
	both("values stored at once", ops{set("old")}, ops{several}, nil)
	both("an attempt", ops{attempt("one", 0)}, nil, nil)
	both("a retry", ops{attempt("one", 1)}, nil, nil)
	both("a retry beside its first attempt", nil, ops{attempt("one", 0)}, ops{attempt("one", 1)})
	both("an attempt beside a value", nil, ops{attempt("one", 0)}, ops{set("two")})
	ahead, other := sides()
	ahead.clock, *ahead.counter = 7, 1<<30
	ahead.do(set("one"))
	other.do(set("two"))
	out["ahead of the clock"], out["ahead of the clock, beside a value"] = ahead.record, causal.Merge(ahead.record, other.record)
	r := out["siblings"]
	out["watermark"] = r.WithWatermark(unkai.Watermark{Counter: unkai.Stride, Seat: 5})
	out["below the watermark"] = r.WithWatermark(unkai.Watermark{Counter: 1 << 40, Seat: 5})
	return out
}

func TestWhatIsWrittenIsRead(t *testing.T) {
	for name, r := range written(t) {
		h := r.Head()
		tail := r.AppendCausalMeta([]byte("x"), &h)[1:]
		got, err := causal.Decode(h, tail)
		if err != nil {
			t.Errorf("%s: %v\n%+v\n%x", name, err, r, tail)
			continue
		}
		if again := got.Head(); again.Digest != h.Digest || !bytes.Equal(got.AppendCausalMeta(nil, &again), tail) {
			t.Errorf("%s: read %+v, wrote %+v", name, got, r)
		}
		if h.Digest < uint64(h.Ballot) {
			t.Errorf("%s: digest %x is below the ballot %x", name, h.Digest, h.Ballot)
		}
		for n := range tail {
			if _, err := causal.Decode(h, tail[:n]); !errors.Is(err, wire.ErrMalformed) {
				t.Errorf("%s: cut to %d bytes it is read", name, n)
			}
		}
	}
}

// Records look like this on disk and between nodes, whatever comes.
func TestTailGolden(t *testing.T) {
	all := written(t)
	for _, g := range []struct{ name, tail string }{
		{"one write", "02"},
		{"two writes", "04 0100000400000000 000800000000"},
		{"a touch", "14 0100000400000000 000800000000 0100000400000000"},
		{"a counter", "24 0100000400000000 000800000000 0100000400000000 0500000000000000" +
			"0100 0100000800000000 000800000000 0100000000000000"},
		{"an attempt", "82 20 002a000000000000"},
		{"a retry", "82 21 01000000 012a000000000000 0100000400000000 012a000000000000"},
		{"ahead of the clock", "82 40 0700000000000000"},
		{"below the watermark", "41 0500000000000001 02000000" +
			"0100000400000000 0100000400000000 01000000 00 00000000 0000000000000000 0100000400000000 03000000 6f6e65" +
			"0200000800000000 0200000800000000 01000000 10 00000000 0000000000000000 0200000800000000"},
	} {
		r := all[g.name]
		h := r.Head()
		if got := hex.EncodeToString(r.AppendCausalMeta(nil, &h)); got != strings.ReplaceAll(g.tail, " ", "") {
			t.Errorf("%s: %s, want %s", g.name, got, g.tail)
		}
	}
}

// FuzzDecode: whatever the bytes, reading them ends, in wire.ErrMalformed or in a
// record that is written as it was read.
func FuzzDecode(f *testing.F) {
	for _, r := range written(f) {
		h := r.Head()
		f.Add(uint64(h.Ballot), h.Digest, uint32(h.Epoch), h.Tombstone, h.Item.Value, h.Item.Expiry, h.Item.CAS, r.AppendCausalMeta(nil, &h))
	}
	f.Fuzz(func(t *testing.T, ballot, digest uint64, epoch uint32, tombstone bool, value []byte, expiry int64, unique uint64, tail []byte) {
		h := causal.Head{Ballot: unkai.Ballot(ballot), Digest: digest, Epoch: unkai.Epoch(epoch), Tombstone: tombstone}
		h.Item = unkai.Item{Value: value, Expiry: expiry, CAS: unique}
		r, err := causal.Decode(h, tail)
		if err != nil {
			if !errors.Is(err, wire.ErrMalformed) {
				t.Fatal(err)
			}
			return
		}
		if again := r.AppendCausalMeta(nil, &h); !bytes.Equal(again, tail) {
			t.Fatalf("read %x, wrote %x: %+v", tail, again, r)
		}
		if m := causal.Merge(r, r); m.Digest() != digest {
			t.Fatalf("merged with itself it is %+v, not %+v", m, r)
		}
	})
}
