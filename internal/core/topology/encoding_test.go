package topology

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
)

// checkEncodings checks that the current topology survives a round trip in full and as a delta from
// two older ones. It also checks that incremental and full sealing agree.
func (h *randomCluster) checkEncodings(before *Topology) {
	if !h.drawChance(3) { // The check is slow.
		return
	}
	top := &h.top
	again := *top
	if again.prevSeal = nil; again.Seal() != nil || !reflect.DeepEqual(again.routes, top.routes) || again.Digest() != top.Digest() {
		h.Fatalf("epoch %d: incremental and full sealing differ", top.Epoch)
	}
	full := top.Encode()
	got, err := Decode(full)
	if err != nil {
		h.Fatal(err)
	}
	h.checkDecoded(got, full)
	if h.lagging == nil || h.drawChance(2) {
		defer func() { h.lagging = got }()
	}
	for _, base := range []*Topology{before, h.lagging} {
		if base == nil || base.seal == nil || base.Epoch >= top.Epoch {
			continue
		}
		delta := top.EncodeDelta(base)
		if got, err = base.ApplyDelta(delta); err != nil {
			h.Fatalf("from epoch %d to %d: %v", base.Epoch, top.Epoch, err)
		}
		h.checkDecoded(got, full)
		if epoch, digest, err := DeltaBase(delta); err != nil || epoch != base.Epoch || digest != base.Digest() {
			h.Fatalf("DeltaBase() = %d, %x, %v", epoch, digest, err)
		}
		if _, err := got.ApplyDelta(delta); !errors.Is(err, ErrBaseMismatch) {
			h.Fatalf("applying the delta twice: got %v, want ErrBaseMismatch", err)
		}
	}
}

// checkDecoded checks that got equals the current topology.
func (h *randomCluster) checkDecoded(got *Topology, full []byte) {
	if !bytes.Equal(got.Encode(), full) || got.Digest() != h.top.Digest() {
		h.Fatalf("epoch %d: encoding differs after a round trip", h.top.Epoch)
	}
	if !reflect.DeepEqual(got.routes, h.top.routes) {
		h.Fatalf("epoch %d: routes differ after a round trip", h.top.Epoch)
	}
	a, err := json.Marshal(got)
	b, err2 := json.Marshal(&h.top)
	if err != nil || err2 != nil || !bytes.Equal(a, b) {
		h.Fatalf("epoch %d after a round trip: got\n%s\nwant\n%s", h.top.Epoch, a, b)
	}
}

// consecutiveTopologies returns a migrating 16-bucket topology and its successor.
func consecutiveTopologies(t testing.TB) (prev, cur *Topology) {
	a := newMidMigration(t, 4, 16)
	b := advanceWave(&a)
	if err := b.Seal(); err != nil {
		t.Fatal(err)
	}
	return &a, &b
}

// A delta is rejected by any other topology, even one with the same epoch.
func TestDeltaAppliesOnlyToItsBase(t *testing.T) {
	prev, cur := consecutiveTopologies(t)
	delta := cur.EncodeDelta(prev)
	other := *prev
	other.prevSeal, other.ReplicaSets = nil, slices.Clone(prev.ReplicaSets)
	last := &other.ReplicaSets[15]
	*last = ReplicaSet{Epoch: last.Epoch, Replicas: []kv.Seat{4, 1, 2}}
	if err := other.Seal(); err != nil {
		t.Fatal(err)
	}
	weighed := *prev
	weighed.prevSeal, weighed.Nodes = nil, slices.Clone(prev.Nodes)
	weighed.Nodes[0].Weight = 7
	if err := weighed.Seal(); err != nil {
		t.Fatal(err)
	}
	later := cur.Flush()
	if err := later.Seal(); err != nil {
		t.Fatal(err)
	}
	for name, base := range map[string]*Topology{"another set": &other, "another node": &weighed, "the result": cur, "a later one": &later} {
		if got, err := base.ApplyDelta(delta); !errors.Is(err, ErrBaseMismatch) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
	if d := prev.EncodeDelta(cur); d != nil {
		t.Error("got a delta to an earlier epoch")
	}
	foreign := New(2, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	wide := New(1, 32, 3, 2, 2, Node{ID: 1, Weight: 1})
	for _, base := range []*Topology{&foreign, &wide} {
		if err := base.Seal(); err != nil {
			t.Fatal(err)
		}
		if cur.EncodeDelta(base) != nil {
			t.Error("got a delta between different clusters")
		}
	}
	if _, err := Decode(delta); !errors.Is(err, ErrBaseMismatch) {
		t.Errorf("Decode(delta): got %v, want ErrBaseMismatch", err)
	}
}

// Every single-bit flip and every truncation is detected.
func TestCorruptEncodingIsRejected(t *testing.T) {
	prev, cur := consecutiveTopologies(t)
	check := func(name string, b []byte, read func([]byte) (*Topology, error)) {
		for i := range b {
			if got, err := read(b[:i]); err == nil {
				t.Fatalf("%s: decoded %d of %d bytes: %v", name, i, len(b), got)
			}
			for bit := range 8 {
				bad := slices.Clone(b)
				bad[i] ^= 1 << bit
				if _, err := read(bad); err == nil {
					t.Fatalf("%s: flipping bit %d of byte %d was not detected", name, bit, i)
				}
			}
		}
		if _, err := read(append(slices.Clone(b), 0)); err == nil {
			t.Errorf("%s: a trailing byte was not detected", name)
		}
	}
	check("full", cur.Encode(), Decode)
	check("delta", cur.EncodeDelta(prev), prev.ApplyDelta)
	prev, cur = atMaxFeatureLevel(t, prev, cur)
	check("patch", cur.EncodeDelta(prev), prev.ApplyDelta)
}

// atMaxFeatureLevel returns sealed copies of two topologies at MaxFeatureLevel.
func atMaxFeatureLevel(t testing.TB, prev, cur *Topology) (a, b *Topology) {
	t.Helper()
	out := [2]Topology{*prev, *cur}
	for i := range out {
		out[i].RaisedLevel, out[i].prevSeal = MaxFeatureLevel, nil
		if err := out[i].Seal(); err != nil {
			t.Fatal(err)
		}
	}
	return &out[0], &out[1]
}

func TestDecodeLegacyJSON(t *testing.T) {
	_, cur := consecutiveTopologies(t)
	text, err := json.Marshal(cur)
	if err != nil {
		t.Fatal(err)
	}
	got, err := Decode(append(text, '\n'))
	if err != nil || !bytes.Equal(got.Encode(), cur.Encode()) {
		t.Errorf("%v, %v", got, err)
	}
	if _, err := Decode([]byte{9, 9, 9}); err == nil {
		t.Error("decoded an unknown format")
	}
}

// Fields that a later release adds to the head are preserved and do not change the digest in
// transit.
func TestUnknownHeadFieldsArePreserved(t *testing.T) {
	prev, cur := consecutiveTopologies(t)
	var fields map[string]any
	if err := json.Unmarshal(cur.seal.head, &fields); err != nil {
		t.Fatal(err)
	}
	fields["colour"] = "blue"
	later := *cur
	head, err := json.Marshal(fields)
	if err != nil {
		t.Fatal(err)
	}
	if err := later.sealFrom(head, nil, nil); err != nil {
		t.Fatal(err)
	}
	got, err := prev.ApplyDelta(later.EncodeDelta(prev))
	if err != nil || got.Digest() != later.Digest() || !bytes.Equal(got.Encode(), later.Encode()) {
		t.Errorf("%v, %v", got, err)
	}
}

// A delta's size depends on the changed buckets, not on all buckets.
func TestDeltaIsSmall(t *testing.T) {
	prev := newMidMigration(t, 4, 4096)
	cur := advanceWave(&prev)
	if err := cur.Seal(); err != nil {
		t.Fatal(err)
	}
	full, delta := len(cur.Encode()), len(cur.EncodeDelta(&prev))
	text, err := json.Marshal(&cur)
	if err != nil {
		t.Fatal(err)
	}
	if delta*2 > full || full*10 > len(text) {
		t.Errorf("sizes: delta %d, full %d, JSON %d", delta, full, len(text))
	}
}

func TestBogusLengthDoesNotAllocate(t *testing.T) {
	prev, cur := consecutiveTopologies(t)
	huge := binary.AppendUvarint(nil, 1<<40)
	head := func(text string) []byte {
		return append(binary.AppendUvarint(make([]byte, 0, 64), uint64(len(text))), text...)
	}
	full := func(parts ...[]byte) []byte {
		return slices.Concat(append([][]byte{{formatFull}, make([]byte, 8)}, parts...)...)
	}
	delta := func(parts ...[]byte) []byte {
		d := cur.EncodeDelta(prev)
		return slices.Concat(append([][]byte{d[:1+1+8], make([]byte, 8)}, parts...)...)
	}
	wide, validHead := head(`{"epoch":3,"buckets":65536}`), head(string(cur.seal.head))
	for name, b := range map[string][]byte{
		"a head":            full(huge),
		"buckets":           full(wide),
		"negative buckets":  full(head(`{"epoch":3,"buckets":-1}`)),
		"buckets, and some": full(wide, make([]byte, 1000)),
		"replicas":          full(head(`{"epoch":3,"buckets":16}`), []byte{0, 0}, huge, make([]byte, 100)),
		"no seats":          full(head(`{"epoch":3,"buckets":4096}`), []byte{0, 9}, make([]byte, 5000)),
		"differences":       delta(validHead, huge),
		"more than buckets": delta(validHead, []byte{200, 1}, bytes.Repeat([]byte{0}, 500)),
		"a far bucket":      delta(validHead, []byte{1}, huge),
		"seats":             delta(validHead, []byte{1, 0, 0, 0}, huge),
		"text":              append([]byte(`{"epoch":1,"nodes":[`), bytes.Repeat([]byte("{},"), 3<<20)...),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Decode(b)
		_, err2 := prev.ApplyDelta(b)
		runtime.ReadMemStats(&after)
		if err == nil || err2 == nil || after.TotalAlloc-before.TotalAlloc > 1<<20 {
			t.Errorf("%s: %v, %v, %d bytes", name, err, err2, after.TotalAlloc-before.TotalAlloc)
		}
	}
}

func FuzzDecode(f *testing.F) {
	prev, cur := consecutiveTopologies(f)
	f.Add(cur.Encode())
	f.Add(cur.EncodeDelta(prev))
	high, higher := atMaxFeatureLevel(f, prev, cur)
	f.Add(higher.EncodeDelta(high))
	f.Add([]byte(`{"epoch":1}`))
	with := *cur
	with.Namespaces = []Namespace{{Prefix: []byte("a\xff"), R: 1, W: 1},
		{Prefix: []byte("b"), R: 2, W: 2, Change: &ModeChange{R: 1, W: 1}}}
	if err := with.Seal(); err != nil {
		f.Fatal(err)
	}
	f.Add(with.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := Decode(b); err == nil {
			for _, ns := range got.Namespaces {
				if at := got.Namespace(ns.Prefix); at == nil || !bytes.Equal(at.Prefix, ns.Prefix) {
					t.Errorf("%q belongs to %+v", ns.Prefix, at)
				}
			}
			if again, err := Decode(got.Encode()); err != nil || again.Digest() != got.Digest() {
				t.Errorf("%v: %v", got, err)
			}
		}
		for _, base := range []*Topology{prev, high} {
			if got, err := base.ApplyDelta(b); err == nil && (got.Epoch <= base.Epoch || len(got.routes) != 16) {
				t.Errorf("%v", got)
			}
		}
		_, _, _ = DeltaBase(b)
	})
}

// The hash must depend on the list boundaries and on the epoch.
func TestSetsHaveDifferentHashes(t *testing.T) {
	a := ReplicaSet{Epoch: 4, Replicas: []kv.Seat{3, 5, 2}, Joining: []kv.Seat{4}}
	b := ReplicaSet{Epoch: 5, Replicas: []kv.Seat{3, 5}, Joining: []kv.Seat{1, 4}}
	if a.hash() == b.hash() {
		t.Errorf("%+v and %+v: %x", a, b, a.hash())
	}
}

// The encoding must stay compatible across releases. The file records a cluster from its first
// epoch, in full or as a delta from the previous line. The first release (commit a458ef8) wrote the
// lines up to "level", and the release that introduced feature levels wrote the rest. Decoding and
// re-encoding must give the same bytes. Add lines, but never change them.
func TestRecordedEncodings(t *testing.T) {
	text, err := os.ReadFile("testdata/encoded.txt")
	if err != nil {
		t.Fatal(err)
	}
	var before *Topology
	for line := range strings.Lines(string(text)) {
		name, digits, _ := strings.Cut(strings.TrimSpace(line), " ")
		want, err := hex.DecodeString(digits)
		if err != nil {
			t.Fatal(err)
		}
		var got *Topology
		if want[0] == formatDelta {
			got, err = before.ApplyDelta(want)
		} else {
			got, err = Decode(want)
		}
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		again := *got // Seal re-encodes the head.
		if err := again.Seal(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if want[0] == formatDelta { // This release may write a shorter delta
			want = got.Encode()
		}
		if out := again.Encode(); !bytes.Equal(out, want) {
			t.Errorf("%s: got\n%q\nwant\n%q", name, out, want)
		}
		before = got
	}
}

// The feature level can only rise, and later changes preserve it.
func TestFeatureLevel(t *testing.T) {
	top := New(1, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top.RaisedLevel = MaxFeatureLevel - 1
	next, err := top.RaiseFeatureLevel(MaxFeatureLevel)
	if err != nil {
		t.Fatal(err)
	}
	next = next.Flush()
	if err := next.Seal(); err != nil {
		t.Fatal(err)
	}
	read, err := Decode(next.Encode())
	if err != nil || read.FeatureLevel() != MaxFeatureLevel {
		t.Errorf("%v, %v", read, err)
	}
	if _, err := read.RaiseFeatureLevel(MaxFeatureLevel - 1); err == nil {
		t.Error("lowered the feature level")
	}
	if next, err = read.RaiseFeatureLevel(MaxFeatureLevel + 1); err == nil {
		err = next.Seal()
	}
	if err == nil || !strings.Contains(err.Error(), "run a newer release") {
		t.Errorf("unsupported feature level: got error %v", err)
	}
}
