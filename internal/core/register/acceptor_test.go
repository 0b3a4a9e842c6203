package register_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

// step is a message that can reach an acceptor.
type step struct {
	accept bool
	ballot kv.Ballot
}

// For every message sequence, including duplicate and delayed messages, an acceptor accepts nothing
// below its promise, never lowers the promise, and applies no accept twice.
func TestAcceptorKeepsPromises(t *testing.T) {
	var steps []step
	for counter := uint64(1); counter <= 2; counter++ {
		for seat := kv.Seat(1); seat <= 2; seat++ {
			b := kv.MakeBallot(counter, seat)
			steps = append(steps, step{false, b}, step{true, b})
		}
	}
	var walk func(s register.State, depth int)
	checked := 0
	walk = func(s register.State, depth int) {
		if s.Accepted > s.Promised {
			t.Fatalf("accepted %v above the promise %v", s.Accepted, s.Promised)
		}
		if depth == 0 {
			checked++
			return
		}
		for _, m := range steps {
			var next register.State
			var ok bool
			if m.accept {
				next, ok = s.Accept(m.ballot, 0)
			} else {
				next, ok = s.Prepare(m.ballot)
			}
			switch {
			case !ok && next != s:
				t.Fatalf("%v refused %+v and changed to %v", s, m, next)
			case next.Promised < s.Promised || next.Accepted < s.Accepted:
				t.Fatalf("%v moved backward on %+v: %v", s, m, next)
			case ok && m.ballot < s.Promised:
				t.Fatalf("%v broke its promise for %+v", s, m)
			case ok && m.accept && m.ballot == s.Accepted && next != s:
				t.Fatalf("%v changed by %+v, which it had accepted", s, m)
			case ok && m.accept && m.ballot == s.Accepted && s.Promised > s.Accepted:
				t.Fatalf("%v agreed again to %+v after a promise to another", s, m)
			}
			walk(next, depth-1)
		}
	}
	walk(register.State{}, 6)
	if checked != 8*8*8*8*8*8 {
		t.Fatalf("checked %d sequences", checked)
	}
}

func TestAcceptCarriesTheNextPromise(t *testing.T) {
	ballot, next := kv.MakeBallot(3, 1), kv.MakeBallot(4, 1)
	s, ok := register.State{}.Accept(ballot, next)
	if !ok || s.Promised != next || s.Accepted != ballot {
		t.Fatalf("%v, %v", s, ok)
	}
	if _, ok := s.Accept(kv.MakeBallot(3, 2), 0); ok {
		t.Error("accepted another proposer's ballot below the promise")
	}
	if _, ok := s.Accept(next, 0); !ok {
		t.Error("the promised ballot was refused")
	}
}

// A delayed message must not resurrect a purged key.
func TestMinBallotRejectsPurgedBallots(t *testing.T) {
	lowerBound := kv.MakeBallot(7, 3)
	s := register.State{}.WithMinBallot(lowerBound)
	if _, ok := s.Accept(kv.MakeBallot(7, 2), 0); ok {
		t.Error("accepted below the minimum ballot")
	}
	if b := register.AdvanceBallot(s.Promised.Counter(), kv.Stride, 1); b <= lowerBound {
		t.Errorf("next ballot %v is not above the minimum ballot %v", b, lowerBound)
	}
}

// The gap between ballots leaves space for the CAS uniques of a round's changes.
func TestBallotsAreOneStrideApart(t *testing.T) {
	for _, seen := range []kv.Ballot{0, kv.MakeBallot(5, 2), kv.MakeBallot(7*kv.Stride, 9)} {
		for _, lowerBound := range []uint64{0, 6, 9 * kv.Stride} {
			b := register.AdvanceBallot(max(seen.Counter(), lowerBound), kv.Stride, 3)
			if b.Seat() != 3 || b.Counter() < seen.Counter()+kv.Stride || b.Counter() < lowerBound+kv.Stride {
				t.Errorf("above %v and %d: %v", seen, lowerBound, b)
			}
			if h := b.Heir(); h.Seat() != 3 || h.Counter() != b.Counter()+kv.Stride {
				t.Errorf("the next ballot after %v is %v", b, h)
			}
		}
	}
}

func TestPiggybackedPromiseCoversRange(t *testing.T) {
	first, second := kv.MakeBallot(3, 1), kv.MakeBallot(5, 1)
	s, _ := register.State{}.Accept(first, first.Heir())
	if _, ok := s.Accept(kv.MakeBallot(5, 2), 0); ok {
		t.Error("accepted another proposer's ballot within the range")
	}
	for seat := kv.Seat(1); seat <= 2; seat++ {
		prepared, _ := s.Prepare(register.AdvanceBallot(second.Counter(), kv.Stride, seat))
		if _, ok := prepared.Accept(second, 0); ok {
			t.Errorf("accepted a delayed ballot after a prepare by seat %d", seat)
		}
	}
	s, ok := s.Accept(second, 0)
	if !ok || s.Promised != second.Heir() {
		t.Errorf("got %v, %v", s, ok)
	}
	if _, ok := s.Accept(kv.MakeBallot(4, 1), 0); ok {
		t.Error("accepted a ballot below the accepted one")
	}
}

func TestAcceptOntoRequiresItsBase(t *testing.T) {
	base, other, b := kv.MakeBallot(1, 1), kv.MakeBallot(2, 2), kv.MakeBallot(3, 1)
	// An acceptor that holds b gets a duplicate message.
	for held, want := range map[kv.Ballot]bool{0: false, base: true, other: false, b: true} {
		s := register.State{Promised: held, Accepted: held}
		if next, ok := s.AcceptOnto(base, b, 0); ok != want || (next.Accepted == b) != want {
			t.Errorf("%v: got %v, %t", s, next, ok)
		}
	}
}
