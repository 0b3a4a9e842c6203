package hold

import (
	"time"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// exchange is one request to each of several nodes. It belongs to one goroutine, which need not wait for all responses.
type exchange struct {
	requests  []request
	responses chan response // Nil if all requests have completed at once; never full
	isWait    bool
	newer     unkai.NodeID // A node that has reported a wait as outdated, or 0
	spares    *spares      // Nil unless a request may still be sent
}

// request is the part of an exchange for one node.
type request struct {
	to     unkai.NodeID
	hashes []uint64
	status status
}

type response struct {
	index  int // Into exchange.requests
	status status
}

// newExchange returns the requests that give each replica the hashes of its keys.
func newExchange(keys []Key) (x exchange) {
	for i := range keys {
		members := keys[i].place.Route.Members
		if i > 0 && keys[i].hash == keys[i-1].hash {
			continue
		}
		for _, id := range members {
			if id == 0 { // A retired seat
				continue
			}
			r := x.find(id)
			if r == nil {
				x.requests = append(x.requests, request{id, make([]uint64, 0, len(keys)-i), statusPending})
				r = &x.requests[len(x.requests)-1]
			}
			r.hashes = append(r.hashes, keys[i].hash)
		}
	}
	return x
}

func (x *exchange) find(id unkai.NodeID) *request {
	for i := range x.requests {
		if x.requests[i].to == id && id != 0 {
			return &x.requests[i]
		}
	}
	return nil
}

// membersWith returns the members of a route whose requests have a status.
func (x *exchange) membersWith(route *topology.Route, s status) (members quorum.Mask) {
	for i, id := range route.Members {
		if r := x.find(id); r != nil && r.status == s {
			members = members.With(i)
		}
	}
	return members
}

// start sends m to each node that is not a spare.
func (x *exchange) start(c *Client, m message, timeout time.Duration) {
	x.isWait = m.kind.isWait()
	for i := range x.requests {
		if x.requests[i].status != statusSpare {
			x.sendRequest(c, i, m, timeout)
		}
	}
}

// sendRequest sends m to the node of request i, with that node's hashes.
func (x *exchange) sendRequest(c *Client, i int, m message, timeout time.Duration) {
	r := &x.requests[i]
	m.hashes = r.hashes
	r.status = statusPending
	if r.to == c.cfg.Self && !x.isWait {
		r.status, _ = c.cfg.Table.handle(&m, true /* isLocal */) // The status reports an error too
		return
	}
	if x.responses == nil {
		x.responses = make(chan response, len(x.requests))
	}
	if r.to == c.cfg.Self {
		x.awaitLocally(c.cfg.Table, m, i)
	} else {
		c.send(r.to, m.encode(), timeout, &call{index: i, responses: x.responses})
	}
}

func (x *exchange) awaitLocally(t *Table, m message, i int) {
	responses := x.responses
	t.await(&m, func(s status, err error) {
		if err != nil {
			s = statusFailed
		}
		responses <- response{i, s}
	})
}

// extraRoundTrips lets a call's timeout allow for a new connection to a distant node.
const extraRoundTrips = 8

// call is a request in flight. If responses is nil, it needs no response.
type call struct {
	peer.Call
	index     int
	responses chan<- response
}

func (c *Client) send(to unkai.NodeID, body []byte, timeout time.Duration, out *call) {
	out.Kind = peer.MsgHold
	out.Body = body
	out.Timeout = timeout + extraRoundTrips*c.cfg.Network.RoundTrip(to)
	out.Peers = c.cfg.Peers
	out.OneWay = out.responses == nil
	out.Done = out
	c.cfg.Network.Call(to, &out.Call)
}

// CallDone implements peer.Callback.
func (c *call) CallDone(*peer.Call) {
	switch {
	case c.responses == nil:
	case c.Err != nil:
		c.responses <- response{c.index, statusFailed}
	default:
		c.responses <- response{c.index, readStatus(c.Reply)}
	}
}

// receive records the next response, unless it first has to send to the spares. If the deadline passes or a wait is
// outdated, all pending requests fail.
func (x *exchange) receive(deadline <-chan time.Time) {
	var overdue <-chan time.Time
	if x.spares != nil {
		overdue = x.spares.overdue.C
	}
	select {
	case <-overdue:
		x.sendToSpares()
		return
	case r := <-x.responses:
		x.requests[r.index].status = r.status
		if !x.isWait || r.status != statusOutdated {
			return
		}
		x.newer = x.requests[r.index].to
	case <-deadline:
	}
	for i := range x.requests {
		if x.requests[i].status == statusPending {
			x.requests[i].status = statusFailed
		}
	}
}

// awaitQuorum waits until it is known whether the members of a route that respond with statusOK meet a rule.
func (x *exchange) awaitQuorum(route *topology.Route, rule *quorum.Rule, deadline <-chan time.Time) bool {
	for {
		ok := x.membersWith(route, statusOK)
		switch {
		case rule.IsMet(ok):
			return true
		case rule.IsMet(ok | x.membersWith(route, statusPending)):
			x.receive(deadline)
		case x.spares != nil:
			x.sendToSpares()
		default:
			return false
		}
	}
}

// awaitCoordinator waits for the response of the node that runs all operations on an always-writable key. If that
// node fails, the next one takes its place, as it does for the operations.
func (x *exchange) awaitCoordinator(c *Client, top *topology.View, place topology.Place, deadline <-chan time.Time) {
	view, home := c.cfg.Peers.Load(), top.HomeOf(place)
	var failed []unkai.NodeID
	for {
		switch r := x.find(view.Coordinator(top, home, place.Route, failed)); {
		case r == nil:
			return
		case r.status == statusPending:
			x.receive(deadline)
		case r.status == statusFailed:
			failed = append(failed, r.to)
		default:
			return
		}
	}
}
