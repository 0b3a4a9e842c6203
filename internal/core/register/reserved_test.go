package register_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

func TestReservedRangeExcludesItsEnds(t *testing.T) {
	accepted := kv.MakeBallot(4*kv.Stride, 1)
	heir := accepted.Heir()
	for _, promised := range []kv.Ballot{accepted, heir, heir.Heir()} {
		s := register.State{Accepted: accepted, Promised: promised}
		for counter := accepted.Counter() - 1; counter <= heir.Counter()+1; counter++ {
			for seat := kv.Seat(1); seat <= 2; seat++ {
				want := promised == heir && seat == 1 && accepted.Counter() < counter && counter < heir.Counter()
				if b := kv.MakeBallot(counter, seat); s.IsReservedFor(b) != want {
					t.Fatalf("%+v: IsReservedFor(%v) = %t", s, b, !want)
				}
			}
		}
	}
}
