package hold

import (
	"time"

	"unkai/internal/core/distance"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// A hold needs only a write quorum, so its first requests go to no other nodes. The other replicas are the spares. They
// get their requests after a failure, or when a response is overdue.

// spares is the state of an exchange that has unsent requests.
type spares struct {
	client  *Client
	message message
	timeout time.Duration
	overdue *time.Timer
}

// startWithSpares is like start, but sends only the requests that keys need while every node responds. The caller must
// call dropSpares.
func (x *exchange) startWithSpares(c *Client, m message, timeout time.Duration, keys []Key) {
	for i := range x.requests {
		if r := &x.requests[i]; r.to != c.cfg.Self {
			r.status = statusSpare
		}
	}
	for i := range keys {
		x.selectNodes(c, keys[i].place)
	}
	x.start(c, m, timeout)

	hasSpares := false
	var farthest time.Duration
	for i := range x.requests {
		if r := &x.requests[i]; r.status == statusSpare {
			hasSpares = true
		} else if r.to != c.cfg.Self {
			farthest = max(farthest, c.cfg.Network.RoundTrip(r.to))
		}
	}
	if hasSpares {
		x.spares = &spares{c, m, timeout, time.NewTimer(distance.HedgeDelay(farthest))}
	}
}

// selectNodes makes sure that the nodes that are not spares suffice for a key. An always-writable key needs all of its
// replicas, because any of them can become its coordinator.
func (x *exchange) selectNodes(c *Client, place topology.Place) {
	route := place.Route
	selected := x.membersWith(route, statusPending)
	if place.IsEventual {
		selected = quorum.FirstN(len(route.Members))
	} else if route.Write.IsMet(selected) {
		return
	} else {
		selected = c.completeQuorum(route, selected)
	}
	for i, id := range route.Members {
		if r := x.find(id); r != nil && selected.Has(i) {
			r.status = statusPending
		}
	}
}

// completeQuorum adds the nearest healthy members until they form a write quorum. It returns all members if the healthy
// ones do not suffice.
func (c *Client) completeQuorum(route *topology.Route, members quorum.Mask) quorum.Mask {
	replicas := c.cfg.Peers.Load().Replicas(route)
	healthy := replicas.Up &^ replicas.Slow &^ replicas.Starting
	for !route.Write.IsMet(members) {
		nearest := distance.Nearest(route.Members, healthy&^members, c.cfg.Network.RoundTrip)
		if nearest == 0 {
			return quorum.FirstN(len(route.Members))
		}
		members = members.With(distance.PickSuccessor(route.Members, nearest, c.cfg.Self))
	}
	return members
}

// sendToSpares sends the remaining requests.
func (x *exchange) sendToSpares() {
	s := x.spares
	x.dropSpares()
	for i := range x.requests {
		if x.requests[i].status == statusSpare {
			x.sendRequest(s.client, i, s.message, s.timeout)
		}
	}
}

// dropSpares gives up the remaining requests. They keep their status.
func (x *exchange) dropSpares() {
	if x.spares != nil {
		x.spares.overdue.Stop()
		x.spares = nil
	}
}
