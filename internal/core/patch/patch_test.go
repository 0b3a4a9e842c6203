package patch

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func newMembers(n int) (members [][]byte) {
	for i := range n {
		members = append(members, fmt.Appendf(nil, "\x0emember:%07d\x40\x00\x00\x00\x00\x00\x00\x00", i))
	}
	return members
}

func mustApply(t *testing.T, base, patch []byte) []byte {
	t.Helper()
	value, err := Apply(nil, base, patch)
	if err != nil {
		t.Fatal(err)
	}
	return value
}

func TestEditsOfMembersHaveShortPatches(t *testing.T) {
	m, added := newMembers(10_000), [][]byte{[]byte("\x03new")}
	base := slices.Concat(m...)
	for name, members := range map[string][][]byte{
		"append":         slices.Concat(m, added),
		"prepend":        slices.Concat(added, m),
		"replace":        slices.Concat(m[:5000], added, m[5001:]),
		"trim":           m[2000:],
		"move forward":   slices.Concat(m[:10], m[11:9000], m[10:11], m[9000:]),
		"move backward":  slices.Concat(m[:10], m[9000:9001], m[10:9000], m[9001:]),
		"sliding window": slices.Concat(m[20:], added),
		"three edits":    slices.Concat(m[:100], added, m[101:5000], added, m[5001:9000], added, m[9001:]),
	} {
		value := slices.Concat(members...)
		patch := Diff(nil, base, value)
		if len(patch) == 0 || len(patch) > 100 || !bytes.Equal(mustApply(t, base, patch), value) {
			t.Errorf("%s: got the patch %q", name, patch)
		}
	}
}

func TestUnrelatedAndSmallValuesHaveNoPatch(t *testing.T) {
	random := make([]byte, 200_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // It cannot fail
	if patch := Diff(nil, random[:100_000], random[100_000:]); len(patch) > 0 {
		t.Errorf("unrelated values have a patch of %d bytes", len(patch))
	}
	if patch := Diff(nil, random[:100], random[:101]); len(patch) > 0 {
		t.Errorf("small values have a patch of %d bytes", len(patch))
	}
}

// The small alphabets cause false matches.
func TestComposedPatchesHaveEffectOfAllEdits(t *testing.T) {
	found := 0
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		alphabet := 1 + rng.IntN(1<<rng.IntN(9))
		newBytes := func(n int) (b []byte) {
			for range n {
				b = append(b, byte(rng.IntN(alphabet)))
			}
			return b
		}
		base := newBytes(3*minValueLen + rng.IntN(10_000))
		value, composed := base, Diff(nil, base, base)
		for range 20 {
			next := value
			for range 1 + rng.IntN(3) {
				at := rng.IntN(len(next) + 1)
				next = slices.Concat(next[:at], newBytes(rng.IntN(40)), next[min(at+rng.IntN(40), len(next)):])
			}
			patch := Diff(nil, value, next)
			if len(patch) == 0 {
				break
			}
			found++
			var err error
			if composed, err = Compose(nil, composed, patch); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			if !bytes.Equal(mustApply(t, value, patch), next) || !bytes.Equal(mustApply(t, base, composed), next) {
				t.Fatalf("seed %d: a patch has the wrong result", seed)
			}
			value = next
		}
	}
	if found < 4000 {
		t.Errorf("only %d of 6000 edits have a patch", found)
	}
}

// Two patches that apply in turn also compose, with the same result.
func FuzzPatches(f *testing.F) {
	f.Add([]byte("base value"), []byte("\x05\x05\x01 \x00\x04\x00"), []byte("\x02\x06\x02ab"))
	descendingRanges := []byte("\x06\x04\x00\x04\x02\x02ab\x00\x03\x00")
	f.Add([]byte("base value"), []byte("\x05\x05\x01 \x00\x04\x00"), descendingRanges)
	f.Fuzz(func(t *testing.T, base, first, second []byte) {
		inputs := slices.Concat(first, second)
		composed, composeErr := Compose(nil, first, second)
		if !bytes.Equal(slices.Concat(first, second), inputs) {
			t.Fatal("Compose has changed its inputs")
		}
		middle, err := Apply(nil, base, first)
		if err != nil {
			return
		}
		want, err := Apply(nil, middle, second)
		if (err == nil) != (composeErr == nil) {
			t.Fatalf("Apply returned %v, and Compose %v", err, composeErr)
		}
		if err == nil && !bytes.Equal(mustApply(t, base, composed), want) {
			t.Errorf("the composed patch %q has the wrong result", composed)
		}
	})
}
