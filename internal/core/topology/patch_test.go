package topology

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/test/testenv"
)

// In a large cluster, the delta of a join describes only the new node.
func TestJoinDeltaIsSmall(t *testing.T) {
	top := New(1, 1024, 3, 2, 2, Node{ID: 1 << 60, Weight: 1})
	for i := range testenv.ByTier(64, 255) {
		next, err := top.Join(Node{ID: kv.NodeID(wire.Mix64(uint64(i)) >> 1), Weight: 1, Zone: "a"})
		if err == nil {
			err = next.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		if i > 0 {
			delta := next.EncodeDelta(&top)
			if len(delta) > 300 {
				t.Fatalf("node %d joins in %d bytes", i, len(delta))
			}
			if got, err := top.ApplyDelta(delta); err != nil || got.Digest() != next.Digest() {
				t.Fatal(err)
			}
		}
		top = next
	}
}

func TestPatchRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		parts := rapid.SliceOfN(rapid.SliceOfN(rapid.ByteRange('a', 'c'), 0, 60), 1, 5).Draw(t, "parts")
		text := func(name string) (out []byte) {
			for _, i := range rapid.SliceOfN(rapid.IntRange(0, len(parts)-1), 0, 6).Draw(t, name) {
				out = append(out, parts[i]...)
			}
			return out
		}
		base, next := text("base"), text("next")
		p := makePatch(base, next)
		got, ok := applyPatch(base, p)
		if long := len(next) > maxPatchedSize(base, p); ok == long || ok && !bytes.Equal(got, next) {
			t.Fatalf("got %q from base %q, want %q", got, base, next)
		}
	})
}

// A match may reach the first or the last byte of the base, or the last byte of the target.
func TestPatchAtTheEdges(t *testing.T) {
	const base = "0123456789abcdefghijklmnopqrstuv"
	for _, target := range []string{"-" + base, base + "-", base[1:], base[:20], base + base} {
		got, ok := applyPatch([]byte(base), makePatch([]byte(base), []byte(target)))
		if !ok || string(got) != target {
			t.Errorf("got %q, want %q", got, target)
		}
	}
}

func TestMalformedPatchIsRejected(t *testing.T) {
	base := []byte("0123456789")
	for name, test := range map[string]struct {
		patch   []byte
		isValid bool
	}{
		"range to the end":           {[]byte{4, 6, 0}, true},
		"range beyond the end":       {[]byte{4, 7, 0}, false},
		"empty range":                {[]byte{0, 0, 1, 'x'}, true},
		"empty range with an offset": {[]byte{1, 0, 1, 'x'}, false},
		"truncated literal":          {[]byte{0, 1, 2, 'x'}, false},
		"largest result":             {[]byte{0, 10, 0, 0, 10, 0, 0, 9, 0}, true},
		"result above the limit":     {[]byte{0, 10, 0, 0, 10, 0, 0, 10, 0}, false},
	} {
		if got, ok := applyPatch(base, test.patch); ok != test.isValid {
			t.Errorf("%s: got %q, %t", name, got, ok)
		}
	}
}
