package membership

import (
	"unkai"
	"unkai/internal/peer"
)

// A node need not call each other one every second: they tell each other at once what must be
// known soon, and all else spreads from one to the next. So what heartbeats cost does not grow
// with the cluster.
const (
	// wholeBooks is to how many others a node tells all addresses it knows, at a time.
	wholeBooks = 2
	// calledAtOnce is how many it calls at a time.
	calledAtOnce = 4
)

// turn reports whether a node calls the i-th of n others in a round, and whether it tells all
// addresses.
func turn(i, n, round int) (calls, tells bool) {
	tells = (i+wholeBooks*round)%n < wholeBooks
	calls = n <= calledAtOnce || tells || (i+n/2+wholeBooks*round)%n < calledAtOnce-wholeBooks
	return calls, tells
}

// In a large cluster what others have to know travels by gossip. There a node calls one of its
// friends at a time, and tells each all addresses now and then. Only what the leader will do by
// itself it tells all others, who go by that for a while.
const (
	wholeSeldom = 16
	foretells   = 5
)

// call is a heartbeat to be sent.
type call struct {
	to    unkai.NodeID
	whole bool
}

// calls are those of a round in a large cluster.
func (m *Membership) calls(others []unkai.NodeID, round int, foretold bool) (out []call) {
	if friends := m.gossiper.friends(); len(friends) > 0 {
		out = append(out, call{friends[round%len(friends)], round/len(friends)%wholeSeldom == 0})
	}
	if foretold {
		n := min((len(others)+foretells-1)/foretells, peer.MaxConcurrent-1) // there is a slot for each
		for i := range n {
			out = append(out, call{to: others[(round*n+i)%len(others)]})
		}
	}
	return out
}

// after is who comes k-th of n others in a round. Each round begins where the last one had no slot
// left: what the leader will do is news for all again and again.
func after(k, n, round int) int { return (k + round*peer.MaxConcurrent) % n }

// news is what others have to know of this node soon, and to which run of them it was told.
type news struct {
	run          uint64
	serves, ends bool
	full         bool
	prospects    bool
}

func (h *heartbeat) news(run uint64) news {
	return news{run: run, serves: h.Serving != nil && *h.Serving, ends: h.Stopping, full: h.StoreFull, prospects: len(h.Forecasts) > 0}
}

// tell notes what a node was told.
func (t *peerTable) tell(id unkai.NodeID, n news) {
	t.change(id, func(p *peerState) { p.told = [2]news{n, p.told[0]} })
}

// hasNews reports whether a node that can be reached may not know how this one is. It is told
// twice, for what was said before may have come later. What this node will do by itself is told
// again and again, as it comes nearer.
func (m *Membership) hasNews(id unkai.NodeID, h *heartbeat) bool {
	run := m.network.BootID(id)
	n := h.news(run)
	return run != 0 && (len(h.Forecasts) > 0 || m.peers.of(id).told != [2]news{n, n})
}
