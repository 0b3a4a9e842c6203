package round_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
)

// Each member has a letter: a digit is the version that it holds, f is a failure, and e another epoch. A dot has got no
// request, and a dash has yet to respond.
func TestDirectRead(t *testing.T) {
	const undecided = round.FinishRead
	view := &newCluster(threeReplicas).topologies[0].views[0]
	for _, c := range []struct {
		responses          string
		withValue, avoided quorum.Mask
		want               round.ReadAction
	}{
		{"11.", 0b010, 0, round.ApplyRead},
		{"11-", 0b010, 0, round.ApplyRead},
		{"1-.", 0b001, 0, undecided},
		{"1-1", 0b010, 0, undecided},
		{"12.", 0b010, 0, round.ReadMore},
		{"1f.", 0b010, 0, round.ReadMore},
		{"12.", 0b010, 0b100, round.StartRound},
		{"12-", 0b010, 0b100, round.StartRound},
		{"1f-", 0b001, 0b100, undecided},
		{"1e.", 0b001, 0, round.StartRound},
		{"123", 0b100, 0, round.StartRound},
		{"212", 0b010, 0, round.StartRound},
		{"11.", 0, 0, round.StartRound},
	} {
		read := round.NewRead(view.Topology(), view.Route, []byte("k"))
		tally := read.StartTally(c.avoided)
		for i, letter := range c.responses {
			if letter != '.' {
				tally.AddReads(quorum.Mask(0).With(i), c.withValue)
			}
			resp := map[rune]round.Response{'f': failed, 'e': fenced}[letter]
			if resp.Status == round.OK {
				resp.Record.Version = round.Version{Ballot: kv.Ballot(letter), Epoch: view.Route.Epoch}
			}
			if letter != '.' && letter != '-' {
				tally.Record(i, &resp)
			}
		}
		got, member := undecided, 0
		if tally.IsDecided() {
			got, member = read.OnTally(&tally), tally.Holder()
		}
		if got != c.want || (got == round.ApplyRead && !c.withValue.Has(member)) {
			t.Errorf("%+v: got the action %d for member %d", c, got, member)
		}
	}
}

func TestPrefixFlushHidesOnlyItsKeys(t *testing.T) {
	c := newCluster(threeReplicas.with("p"))
	before, after := &c.topologies[0].views[0], &c.topologies[1].views[0]
	for key, want := range map[string]bool{"other key": true, "k": false} {
		read := round.NewRead(after.Topology(), after.Route, []byte(key))
		if got := read.IsFlushed(before.Route.Epoch); got != want {
			t.Errorf("%q is flushed: %t", key, got)
		}
	}
}
