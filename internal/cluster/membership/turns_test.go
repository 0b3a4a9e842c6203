package membership

import (
	"testing"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/peer"
)

// However many nodes there are, few are called at a time, and nobody is left out.
func TestEveryNodeHasItsTurn(t *testing.T) {
	for n := 1; n < 300; n++ {
		called, told := make([]int, n), make([]int, n)
		for round := range n {
			at := 0
			for i := range n {
				calls, tells := turn(i, n, round)
				if calls {
					called[i]++
					at++
				}
				if tells {
					told[i]++
				}
			}
			if at != min(n, calledAtOnce) {
				t.Fatalf("%d of %d others are called at a time", at, n)
			}
		}
		for i := range n {
			if called[i] < min(n, 2*wholeBooks) || told[i] == 0 {
				t.Errorf("the %d. of %d others is called %d times in %d rounds, and told all %d times", i, n, called[i], n, told[i])
			}
		}
	}
}

// Where there is news for all, and slots for some, everyone has one soon.
func TestNobodyIsLeftWithoutASlot(t *testing.T) {
	for n := 1; n < 300; n++ {
		had := map[int]bool{}
		for round := range (n + peer.MaxConcurrent - 1) / peer.MaxConcurrent {
			for k := range min(n, peer.MaxConcurrent) {
				had[after(k, n, 7+round)] = true
			}
		}
		if len(had) != n {
			t.Errorf("%d of %d others had a slot", len(had), n)
		}
	}
}

// What the leader of a large cluster will do all hear before they forget what it told last, however
// few slots there are.
func TestAllHearWhatTheLeaderWillDo(t *testing.T) {
	m, _ := joined(t, 2)
	for _, n := range []int{16, 17, 255, 999} {
		others, heard := make([]unkai.NodeID, n), map[unkai.NodeID]bool{}
		for i := range others {
			others[i] = unkai.NodeID(i + 1)
		}
		for round := range max(foretells, n/(peer.MaxConcurrent-1)+1) {
			calls := m.calls(others, 7+round, true)
			for _, c := range calls[:min(len(calls), peer.MaxConcurrent)] {
				heard[c.to] = true
			}
		}
		if len(heard) != n {
			t.Errorf("%d of %d others heard", len(heard), n)
		}
	}
}

// What others have to know soon they are told before their turn.
func TestNewsDoNotWait(t *testing.T) {
	m := &Membership{}
	m.network.Network = connected{runs: map[unkai.NodeID]uint64{2: 12}}
	serves := true
	h := &heartbeat{Serving: new(bool)}
	expect := func(id unkai.NodeID, want bool) {
		t.Helper()
		if got := m.hasNews(id, h); got != want {
			t.Errorf("%+v is news: %v", h, got)
		}
	}
	tell := func() { // twice: an earlier answer may have come after the first time
		t.Helper()
		for range 2 {
			expect(2, true)
			m.peers.tell(2, h.news(12))
		}
	}
	expect(3, false) // it is away
	tell()
	expect(2, false)
	h.Clients, h.Epoch = 5, 7
	expect(2, false)
	h.Serving = &serves
	tell()
	h.StoreFull = true
	tell()
	expect(2, false)
	m.network.Network = connected{runs: map[unkai.NodeID]uint64{2: 13}}
	expect(2, true) // another run, which has heard nothing yet
	m.network.Network = connected{runs: map[unkai.NodeID]uint64{2: 12}}
	h.Forecasts = []api.Forecast{{Node: "n"}}
	tell()
	expect(2, true) // it has come nearer
}
