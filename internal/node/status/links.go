package status

import (
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/peer"
)

// LinkStats are the ways to other nodes, in their order. Trip is how long a node takes to answer;
// port may be nil.
func LinkStats(others []unkai.NodeID, reachable func(unkai.NodeID) bool, trip func(unkai.NodeID) time.Duration, port *peer.Transport) []api.Link {
	var out []api.Link
	at := map[unkai.NodeID]int{}
	for i, id := range others {
		at[id] = i
		up, took := reachable(id), time.Duration(0)
		if up { // else what it was says nothing any more
			took = trip(id)
		}
		out = append(out, api.NewLink(id.String(), up, took))
	}
	if port == nil {
		return out
	}
	for _, c := range port.ConnStats() {
		i, ok := at[c.Node]
		if !ok {
			continue // not a member, or not yet
		}
		l := &out[i]
		l.InFlight, l.QueuedBytes, l.Calls, l.Rejected, l.Timeouts, l.Lost = c.InFlight, c.QueuedBytes, c.Calls, c.Rejected, c.Timeouts, c.Lost
		l.Connects, l.BytesIn, l.BytesOut = c.Connects, c.BytesIn, c.BytesOut
	}
	return out
}
