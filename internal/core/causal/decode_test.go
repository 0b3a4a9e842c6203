package causal_test

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// expectCanonical checks that Decode rejects its input, or returns a record that has exactly this encoding.
func expectCanonical(t *testing.T, name string, h causal.Head, meta []byte) {
	t.Helper()
	r, err := causal.Decode(h, meta)
	if errors.Is(err, wire.ErrMalformed) {
		return
	}
	if gotHead, gotMeta := encodeRecord(r); !reflect.DeepEqual(gotHead, h) || !bytes.Equal(gotMeta, meta) {
		t.Fatalf("%s: decoded %+v and %x, but the record encodes as %+v and %x", name, h, meta, gotHead, gotMeta)
	}
}

func TestDecodeAcceptsNoChangedHead(t *testing.T) {
	for name, r := range sampleRecords(t) {
		for _, change := range []func(*causal.Head){
			func(h *causal.Head) { h.Ballot++ },
			func(h *causal.Head) { h.Digest++ },
			func(h *causal.Head) { h.Epoch++ },
			func(h *causal.Head) { h.Tombstone = !h.Tombstone },
			func(h *causal.Head) { h.Item.CAS++ },
			func(h *causal.Head) { h.Item.Flags++ },
			func(h *causal.Head) { h.Item.Expiry++ },
			func(h *causal.Head) { h.Item.Stale = !h.Item.Stale },
			func(h *causal.Head) { h.Item.Won = !h.Item.Won },
			func(h *causal.Head) { h.Item.Value = []byte("changed") },
		} {
			h, meta := encodeRecord(r)
			change(&h)
			expectCanonical(t, name, h, meta)
		}
	}
}

// Equal records must have equal encodings. The test flips each bit, and tries each combination of flags with and
// without a redundant field.
func TestDecodeAcceptsOnlyCanonicalMeta(t *testing.T) {
	for name, r := range sampleRecords(t) {
		h, meta := encodeRecord(r)
		for bit := range 8 * len(meta) {
			changed := slices.Clone(meta)
			changed[bit/8] ^= 1 << (bit % 8)
			expectCanonical(t, name, h, changed)
		}
		for flags := range 256 {
			expectCanonical(t, name, h, append([]byte{byte(flags)}, meta[1:]...))
		}
		dot := wire.AppendU64(nil, uint64(h.Ballot))
		interval := wire.AppendU64(slices.Clone(dot), h.Ballot.Counter())[:14]
		zeros := make([]byte, 8)
		const hasRetries, unknownExtra, hasAttempt = 0x01, 0x10, 0x20
		for _, field := range [][]byte{
			{0}, {unknownExtra}, {hasAttempt}, append([]byte{hasAttempt}, zeros...), {hasRetries, 0, 0, 0, 0},
			zeros[:4], zeros, dot, interval,
		} {
			for _, at := range []int{1, min(9, len(meta)), len(meta)} { // 9 follows the watermark
				for _, flip := range []byte{0x01, 0x06, 0x08, 0x10, 0x80} {
					changed := slices.Concat(meta[:at], field, meta[at:])
					changed[0] ^= flip
					expectCanonical(t, name, h, changed)
				}
			}
		}
	}
}

func TestDecodeRejectsRepeatedValueOfHead(t *testing.T) {
	r := sampleRecords(t)["equal siblings"]
	h := r.Head()
	if _, err := causal.Decode(h, r.AppendCausalMeta(nil, new(causal.Head))); !errors.Is(err, wire.ErrMalformed) {
		t.Errorf("got %v, want a malformed record", err)
	}
}

// Repair compares digests, so records with different versions need different ones. A touch of siblings gives one dot to
// several values.
func TestDigestIdentifiesVersions(t *testing.T) {
	lists := [][]causal.Version{nil}
	for value := range kv.Ballot(3) {
		for _, list := range lists {
			for _, dot := range []causal.Dot{value + 1, 4 << 16, 5 << 16} {
				lists = append(lists, append(slices.Clip(list), causal.Version{Dot: dot, ValueDot: value + 1}))
			}
			tombstone := causal.Version{Dot: 5 << 16, ValueDot: value + 1, Tombstone: true}
			lists = append(lists, append(slices.Clip(list), tombstone))
		}
	}
	byDigest := map[uint64][]causal.Version{}
	for _, list := range lists {
		r := causal.Record{Versions: list}
		if other, ok := byDigest[r.Digest()]; ok {
			t.Fatalf("%+v and %+v have the same digest", list, other)
		}
		byDigest[r.Digest()] = list
	}
}

// Digests are stored and compared between releases, and must not change.
func TestDigestGolden(t *testing.T) {
	all := sampleRecords(t)
	for name, want := range map[string]uint64{
		"one write": 0x4000001, "a touch": 0xa6a1c4788a654512, "a value beside a delete": 0xc4055f3efe53841f,
		"a revised counter": 0xa8e722b9a0056b9e,
	} {
		if r := all[name]; r.Digest() != want {
			t.Errorf("%s: got %#x, want %#x", name, r.Digest(), want)
		}
	}
}
