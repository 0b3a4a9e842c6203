package register_test

import (
	"testing"

	"unkai"
	"unkai/internal/core/register"
)

func TestReservedRangeExcludesItsEnds(t *testing.T) {
	accepted := unkai.MakeBallot(4*unkai.Stride, 1)
	heir := accepted.Heir()
	for _, promised := range []unkai.Ballot{accepted, heir, heir.Heir()} {
		s := register.State{Accepted: accepted, Promised: promised}
		for counter := accepted.Counter() - 1; counter <= heir.Counter()+1; counter++ {
			for seat := unkai.Seat(1); seat <= 2; seat++ {
				want := promised == heir && seat == 1 && accepted.Counter() < counter && counter < heir.Counter()
				if b := unkai.MakeBallot(counter, seat); s.IsReservedFor(b) != want {
					t.Fatalf("%+v: IsReservedFor(%v) = %t", s, b, !want)
				}
			}
		}
	}
}
