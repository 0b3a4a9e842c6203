package store

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/crc32"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
)

// drawRecord generates an arbitrary valid record.
func drawRecord(t *rapid.T) Record {
	r := Record{
		Ballot:    kv.Ballot(rapid.Uint64().Draw(t, "ballot")),
		Epoch:     kv.Epoch(rapid.Uint32().Draw(t, "epoch")),
		Tombstone: rapid.Bool().Draw(t, "tombstone"),
	}
	r.Promise = kv.Ballot(rapid.OneOf(
		rapid.Just(uint64(r.Ballot)), rapid.Just(max(uint64(r.Ballot), uint64(r.Ballot.Heir()))), rapid.Uint64Min(uint64(r.Ballot))).Draw(t, "promise"))
	if r.Ballot == 0 {
		r.Tombstone, r.Promise = false, max(r.Promise, 1)
	} else if rapid.Bool().Draw(t, "always writable") {
		r.CausalMeta = rapid.SliceOfN(rapid.Byte(), 1, 300).Draw(t, "tail")
		r.Promise = kv.Ballot(rapid.OneOf(rapid.Just(uint64(r.Promise)), rapid.Uint64()).Draw(t, "sum"))
	}
	if r.Kind() != KindItem {
		return r
	}
	r.Item = kv.Item{
		Value:  rapid.SliceOfN(rapid.Byte(), 0, 300).Draw(t, "value"),
		Flags:  rapid.OneOf(rapid.Just(uint32(0)), rapid.Uint32()).Draw(t, "flags"),
		Expiry: rapid.OneOf(rapid.Just(int64(0)), rapid.Int64()).Draw(t, "expiry"),
		CAS:    rapid.OneOf(rapid.Just(uint64(r.Ballot)), rapid.Uint64()).Draw(t, "cas"),
		Stale:  rapid.Bool().Draw(t, "stale"),
		Won:    rapid.Bool().Draw(t, "won"),
	}
	return r
}

func recordsEqual(a, b Record) bool {
	return bytes.Equal(a.Item.Value, b.Item.Value) && bytes.Equal(a.CausalMeta, b.CausalMeta) &&
		a.Ballot == b.Ballot && a.Promise == b.Promise && a.Epoch == b.Epoch && a.Tombstone == b.Tombstone &&
		a.Item.Flags == b.Item.Flags && a.Item.Expiry == b.Item.Expiry && a.Item.CAS == b.Item.CAS &&
		a.Item.Stale == b.Item.Stale && a.Item.Won == b.Item.Won
}

// A record decodes to what was encoded and has the predicted length. A flipped bit, truncation or a
// different key makes it corrupt.
func TestRecordRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := drawRecord(t)
		key := rapid.SliceOfN(rapid.Byte(), 1, kv.MaxKeyLen).Draw(t, "key")
		before := rapid.SliceOfN(rapid.Byte(), 0, 10).Draw(t, "before")
		out := AppendRecord(bytes.Clone(before), key, &r)
		if !bytes.HasPrefix(out, before) {
			t.Fatal("AppendRecord changed the existing content of dst")
		}
		b := out[len(before):]
		if len(b) != EncodedLen(&r) || len(b) > r.Len()+MaxRecordOverhead {
			t.Fatalf("got %d bytes, want %d and at most %d", len(b), EncodedLen(&r), r.Len()+MaxRecordOverhead)
		}
		if HasCausalMeta(b) != (len(r.CausalMeta) > 0) || (b[0] == 1) != (len(r.CausalMeta) == 0) {
			t.Fatalf("a record with %d bytes of causal metadata has version %d", len(r.CausalMeta), b[0])
		}
		got, err := DecodeRecord(key, b)
		if err != nil {
			t.Fatal(err)
		}
		if !recordsEqual(got, r) {
			t.Fatalf("read %+v, wrote %+v", got, r)
		}
		if p := PeekPromise(b); p != r.Promise {
			t.Fatalf("promise of the encoded record is %v, want %v", p, r.Promise)
		}
		wantCorrupt := func(what string, key, b []byte) {
			if _, err := DecodeRecord(key, b); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("%s: got %v, want ErrCorrupt", what, err)
			}
		}
		bit := rapid.IntRange(0, len(b)*8-1).Draw(t, "bit")
		b[bit/8] ^= 1 << (bit % 8)
		wantCorrupt("a flipped bit", key, b)
		b[bit/8] ^= 1 << (bit % 8)
		wantCorrupt("cut", key, b[:rapid.IntRange(0, len(b)-1).Draw(t, "cut")])
		other := bytes.Clone(key)
		other[0] ^= 1
		wantCorrupt("another key", other, b)
	})
}

// goldens are encoded records. They must never change: existing data uses this format, and the
// first release, 0.1.0, reads version 1.
var goldens = []struct {
	name   string
	key    string
	record Record
	bytes  string
}{
	{"plain", "k", Record{
		Ballot: 0x0102030405060708, Promise: 0x0102030405060708, Epoch: 9,
		Item: kv.Item{Value: []byte("value"), CAS: 0x0102030405060708},
	}, "01 00 09000000 0807060504030201 76616c7565 42102b4f"},
	{"empty value", "cart:7", Record{
		Ballot: 1 << 16, Promise: 1 << 16, Epoch: 1, Item: kv.Item{CAS: 1 << 16},
	}, "01 00 01000000 0000010000000000 b4694c82"},
	{"tombstone", "k", Record{Ballot: 0x50003, Promise: 0x60004, Epoch: 2, Tombstone: true}, "01 09 02000000 0300050000000000 0400060000000000 b3de0cea"},
	{"promised to the same", "k", Record{
		Ballot: 0x50003, Promise: kv.Ballot(5<<16 | 3).Heir(), Epoch: 9, Item: kv.Item{Value: []byte("value"), CAS: 0x50003},
	}, "01 80 09000000 0300050000000000 76616c7565 b08389c8"},
	{"tombstone, promised to the same", "k", Record{Ballot: 0x50003, Promise: kv.Ballot(5<<16 | 3).Heir(), Epoch: 2, Tombstone: true}, "01 81 02000000 0300050000000000 11762b0f"},
	{"only promised", "k", Record{Promise: 0x60004}, "01 08 00000000 0000000000000000 0400060000000000 785a8f9b"},
	{"everything", "\x00\xff", Record{
		Ballot: 0x50003, Promise: 0x60004, Epoch: 0xfffffffe,
		Item: kv.Item{
			Value: []byte{0, '\r', '\n', 0xff}, Flags: 0xdeadbeef, Expiry: 1_700_000_000_123,
			CAS: 77, Stale: true, Won: true,
		},
	}, "01 7e feffffff 0300050000000000 0400060000000000 4d00000000000000 efbeadde 7b68e5cf8b010000 000d0aff d090bd22"},
	{"a tail", "k", Record{
		Ballot: 0x50003, Promise: 0x50003, Epoch: 9, Item: kv.Item{Value: []byte("value"), CAS: 0x50003}, CausalMeta: []byte("tail"),
	}, "02 00 09000000 0300050000000000 04000000 76616c7565 7461696c 9d4afa4c"},
	{"a tail, promised to the same", "k", Record{
		Ballot: 0x50003, Promise: kv.Ballot(0x50003).Heir(), Epoch: 9, Item: kv.Item{CAS: 0x50003}, CausalMeta: []byte("tail"),
	}, "02 80 09000000 0300050000000000 04000000 7461696c 4cfb7832"},
	{"tombstone with a tail", "k", Record{Ballot: 0x50003, Epoch: 2, Tombstone: true, CausalMeta: []byte("tail")}, "02 09 02000000 0300050000000000 0000000000000000 04000000 7461696c 06c89e8c"},
	{"everything and a tail", "\x00\xff", Record{
		Ballot: 0x50003, Promise: 0x1122334455, Epoch: 0xfffffffe,
		Item: kv.Item{
			Value: []byte{0, '\r', '\n', 0xff}, Flags: 0xdeadbeef, Expiry: 1_700_000_000_123,
			CAS: 77, Stale: true, Won: true,
		},
		CausalMeta: []byte{0, 0xfe},
	}, "02 7e feffffff 0300050000000000 5544332211000000 4d00000000000000 efbeadde 7b68e5cf8b010000 02000000 000d0aff 00fe e59b1e48"},
}

func TestRecordGolden(t *testing.T) {
	for _, g := range goldens {
		t.Run(g.name, func(t *testing.T) {
			want := strings.ReplaceAll(g.bytes, " ", "")
			if got := hex.EncodeToString(AppendRecord(nil, []byte(g.key), &g.record)); got != want {
				t.Errorf("written as\n%s, want\n%s", got, want)
			}
			b, err := hex.DecodeString(want)
			if err != nil {
				t.Fatal(err)
			}
			r, err := DecodeRecord([]byte(g.key), b)
			if err != nil {
				t.Fatal(err)
			}
			if !recordsEqual(r, g.record) {
				t.Errorf("read %+v, want %+v", r, g.record)
			}
		})
	}
}

// appendChecksum returns a copy of a record's body with the correct checksum appended.
func appendChecksum(key, body []byte) []byte {
	sum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, body)
	return binary.LittleEndian.AppendUint32(bytes.Clone(body), sum)
}

// The decoder rejects unknown versions and contradictory fields even if the checksum is correct.
func TestDecodeRejectsUnknownFormats(t *testing.T) {
	key := []byte("k")
	r := Record{Ballot: 2 << 16, Promise: 2 << 16, Item: kv.Item{CAS: 2 << 16}}
	good := AppendRecord(nil, key, &r)
	body := good[:len(good)-checksumSize]
	if _, err := DecodeRecord(key, appendChecksum(key, body)); err != nil {
		t.Fatalf("decoding the unmodified record: %v", err)
	}
	for _, c := range []struct {
		wantErr string
		change  func(b []byte) []byte
	}{
		{"version", func(b []byte) []byte { b[0] = 3; return b }},
		{"version", func(b []byte) []byte { b[0] = 0; return b }},
		{"contradict", func(b []byte) []byte {
			b[1] |= fieldPromise | fieldNextBallot
			return append(b, 255, 255, 255, 0, 0, 0, 0, 0)
		}},
		{"contradict", func(b []byte) []byte { b[1] |= fieldTombstone | fieldStale; return b }},
		{"contradict", func(b []byte) []byte { b[1] |= fieldTombstone | fieldWon; return b }},
		{"contradict", func(b []byte) []byte { b[1] |= fieldTombstone | fieldFlags; return append(b, 0, 0, 0, 0) }},
		{"contradict", func(b []byte) []byte { b[1] |= fieldTombstone | fieldCAS; return append(b, 0, 0, 0, 0, 0, 0, 0, 0) }},
		{"contradict", func(b []byte) []byte { b[1] |= fieldTombstone | fieldExpiry; return append(b, 0, 0, 0, 0, 0, 0, 0, 0) }},
		{"contains an item", func(b []byte) []byte { b[1] |= fieldTombstone; return append(b, "value"...) }},
		{"contains an item", func(b []byte) []byte {
			clear(b[6:14])
			b[1] |= fieldPromise
			return append(b, "\x01\x00\x01\x00\x00\x00\x00\x00value"...)
		}},
		{"no ballot and no promise", func(b []byte) []byte { clear(b[6:14]); return b }},
		{"below", func(b []byte) []byte {
			copy(b[6:14], "\xff\xff\xff\xff\xff\xff\xff\xff")
			b[1] |= fieldNextBallot
			return b
		}},
		{"too short", func(b []byte) []byte { b[1] |= fieldPromise; return append(b, 1, 2, 3, 4, 5, 6, 7) }},
		{"too short", func(b []byte) []byte { b[1] |= fieldFlags | fieldExpiry; return append(b, 1, 2, 3, 4, 5) }},
		{"below", func(b []byte) []byte { b[1] |= fieldPromise; return append(b, 1, 0, 0, 0, 0, 0, 0, 0) }},
		{"too short", func(b []byte) []byte { return b[:recordHeaderSize-1] }},
		{"too short", func(b []byte) []byte { b[0] = 2; return append(b, 1, 0, 0) }},
		{"metadata length 0 ", func(b []byte) []byte { b[0] = 2; return append(b, 0, 0, 0, 0, 'v') }},
		{"metadata length 2 ", func(b []byte) []byte { b[0] = 2; return append(b, 2, 0, 0, 0, 't') }},
		{"metadata length 4294967295 ", func(b []byte) []byte { b[0] = 2; return append(b, 255, 255, 255, 255, 't') }},
		{"without an accepted ballot", func(b []byte) []byte {
			b[0], b[1] = 2, b[1]|fieldNextBallot
			clear(b[6:14])
			return append(b, 1, 0, 0, 0, 't')
		}},
	} {
		_, err := DecodeRecord(key, appendChecksum(key, c.change(bytes.Clone(body))))
		if !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("got %v, want ErrCorrupt for %s", err, c.wantErr)
		}
	}
}

// FuzzDecodeRecord checks that any input either fails with ErrCorrupt or decodes to a record that
// round-trips. fixChecksum lets the fuzzer reach the code after the checksum test.
func FuzzDecodeRecord(f *testing.F) {
	for _, g := range goldens {
		b := AppendRecord(nil, []byte(g.key), &g.record)
		f.Add([]byte(g.key), b, false)
		f.Add([]byte(g.key), b[:len(b)-checksumSize], true)
	}
	f.Fuzz(func(t *testing.T, key, b []byte, fixChecksum bool) {
		if fixChecksum {
			b = appendChecksum(key, b)
		}
		r, err := DecodeRecord(key, b)
		if err != nil {
			if !errors.Is(err, ErrCorrupt) {
				t.Fatalf("got %v, want ErrCorrupt", err)
			}
			return
		}
		if err := r.Validate(); err != nil {
			t.Fatal(err)
		}
		decoded, err := DecodeRecord(key, AppendRecord(nil, key, &r))
		if err != nil {
			t.Fatal(err)
		}
		if !recordsEqual(decoded, r) {
			t.Fatalf("read %+v, wrote it, and read %+v", r, decoded)
		}
	})
}

// GuessCorruptRecord recovers the kind and length after one flipped bit or a corrupt value.
func TestGuessCorruptRecord(t *testing.T) {
	key := []byte("k")
	for _, g := range goldens {
		good := AppendRecord(nil, key, &g.record)
		checkGuess := func(what string, at int, b []byte) {
			if k, n := GuessCorruptRecord(key, b); k != g.record.Kind() || n != g.record.Len() {
				t.Errorf("%s, %s %d: kind %d of %d bytes", g.name, what, at, k, n)
			}
		}
		for i := range 8 * len(good) {
			b := bytes.Clone(good)
			b[i/8] ^= 1 << (i % 8)
			checkGuess("bit", i, b)
		}
		for i := len(good) - checksumSize - g.record.Len(); i < len(good)-1; i++ {
			b := bytes.Clone(good)
			b[i], b[i+1] = b[i]^0x55, b[i+1]^0xaa
			checkGuess("byte", i, b)
		}
	}
	for n := range 20 {
		GuessCorruptRecord(key, make([]byte, n)) // Must not panic on short input
	}
}
