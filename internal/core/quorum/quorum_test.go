package quorum_test

import (
	"testing"

	"unkai/internal/core/quorum"
)

// In every strong configuration, a write quorum intersects all write and prepare quorums. A rule is
// impossible exactly when no further response can satisfy it.
func TestQuorumsIntersect(t *testing.T) {
	for n := 1; n <= 5; n++ {
		for w := n/2 + 1; w <= n; w++ {
			all := quorum.FirstN(n)
			write := quorum.Rule{Current: quorum.Group{Members: all, Required: w}}
			prepare := quorum.Rule{Current: quorum.Group{Members: all, Required: n - w + 1}}
			for a := quorum.Mask(0); a <= all; a++ {
				if write.IsMet(a) != !write.IsImpossible(all&^a) {
					t.Fatalf("n=%d w=%d: IsMet and IsImpossible disagree on %b", n, w, a)
				}
				for b := quorum.Mask(0); b <= all; b++ {
					if write.IsMet(a) && prepare.IsMet(b) && a&b == 0 {
						t.Fatalf("n=%d w=%d: a write at %b is not seen by a prepare at %b", n, w, a, b)
					}
					if write.IsMet(a) && write.IsMet(b) && a&b == 0 {
						t.Fatalf("n=%d w=%d: write quorums %b and %b do not intersect", n, w, a, b)
					}
				}
			}
		}
	}
}

func TestBothSetsMustAgree(t *testing.T) {
	// Members a b c d; a b c are being replaced by b c d.
	r := quorum.Rule{
		Current: quorum.Group{Members: 0b0111, Required: 2},
		Joining: quorum.Group{Members: 0b1110, Required: 2},
	}
	for _, c := range []struct {
		yes    quorum.Mask
		enough bool
	}{{0b0011, false}, {0b0110, true}, {0b1001, false}, {0b1011, true}, {0b1010, false}, {0b1111, true}, {0, false}} {
		if got := r.IsMet(c.yes); got != c.enough {
			t.Errorf("IsMet(%04b) = %v", c.yes, got)
		}
	}
	if !r.IsImpossible(0b1100) || r.IsImpossible(0b1000) || !r.IsImpossible(0b0011) {
		t.Error("IsImpossible returned a wrong result")
	}
	if r.Members() != 0b1111 {
		t.Errorf("members are %b", r.Members())
	}
}
