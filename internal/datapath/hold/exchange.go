package hold

import (
	"bytes"
	"time"

	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
)

// retryInterval is the pause before a request is repeated.
const retryInterval = 5 * time.Millisecond

// exchange is one request to each of several nodes. It belongs to one goroutine, which need not wait for all responses.
type exchange struct {
	client  *Client
	message message
	timeout time.Duration // Of each request
	// retryFor is how long the exchange repeats failed requests once it lacks a quorum. A node that has stalled is
	// unreachable for a moment, although its table is intact.
	retryFor    time.Duration
	firstRepeat time.Time

	requests  []request
	responses chan response // Nil if all requests have completed at once; never full
	newer     kv.NodeID     // A node that has reported a wait as outdated, or 0
}

// request is the part of an exchange for one node.
type request struct {
	to     kv.NodeID // Hold.Release sets it to 0, so that a response counts toward no quorum and is not repeated
	hashes []uint64
	names  []byte // Only for msgPlace; see message.prefixes
	status status
}

type response struct {
	index  int // Into exchange.requests
	status status
}

// addKeys gives each replica the hashes of its keys, and their names if withNames is set.
func (x *exchange) addKeys(keys []Key, withNames bool) {
	for i := range keys {
		key := &keys[i]
		if i > 0 && key.hash == keys[i-1].hash && bytes.Equal(key.name, keys[i-1].name) {
			continue
		}
		for _, id := range key.place.Route.Members {
			if id == 0 { // A retired seat
				continue
			}
			r := x.find(id)
			if r == nil {
				x.requests = append(x.requests, request{to: id, hashes: make([]uint64, 0, len(keys)-i)})
				r = &x.requests[len(x.requests)-1]
			}
			r.hashes = append(r.hashes, key.hash)
			if withNames {
				r.names = wire.AppendBytes(r.names, key.name)
			}
		}
	}
}

func (x *exchange) find(id kv.NodeID) *request {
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

// start sends all requests.
func (x *exchange) start() {
	for i := range x.requests {
		x.sendRequest(i)
	}
}

// sendRequest sends the message to the node of request i, with that node's keys.
func (x *exchange) sendRequest(i int) {
	c, m, r := x.client, x.message, &x.requests[i]
	m.hashes = r.hashes
	if m.kind == msgPlace {
		m.prefixes = r.names
	}
	r.status = statusPending
	if r.to == c.cfg.Self && !m.kind.isWait() {
		r.status, _ = c.cfg.Table.handle(&m, c.maxAge()) // The status reports an error too
		return
	}
	if x.responses == nil {
		x.responses = make(chan response, len(x.requests))
	}
	if r.to == c.cfg.Self {
		x.awaitLocally(c.cfg.Table, m, i)
	} else {
		c.send(r.to, m.encode(), x.timeout, &call{index: i, responses: x.responses})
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

func (c *Client) send(to kv.NodeID, body []byte, timeout time.Duration, out *call) {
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

// receive records the next response. If the deadline passes or a wait is outdated, all pending requests fail, and none
// is repeated. A wait is outdated if this process has missed a change of the replicas. A hold may then exist only at
// nodes that the exchange does not include.
func (x *exchange) receive(deadline <-chan time.Time) {
	select {
	case r := <-x.responses:
		x.requests[r.index].status = r.status
		if !x.message.kind.isWait() || r.status != statusOutdated {
			return
		}
		x.newer = x.requests[r.index].to
	case <-deadline:
	}
	x.retryFor = 0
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
		if rule.IsMet(ok) {
			return true
		}
		possible := ok | x.membersWith(route, statusPending)
		switch {
		case rule.IsMet(possible):
			x.receive(deadline)
		case x.retryFor > 0 && rule.IsMet(possible|x.membersWith(route, statusFailed)):
			x.repeatFailed()
		default:
			return false
		}
	}
}

// repeatFailed sends the failed requests again, unless retryFor has passed.
func (x *exchange) repeatFailed() {
	if x.firstRepeat.IsZero() {
		x.firstRepeat = time.Now()
	} else if time.Since(x.firstRepeat) >= x.retryFor {
		x.retryFor = 0
		return
	}
	time.Sleep(retryInterval)
	for i := range x.requests {
		if r := &x.requests[i]; r.status == statusFailed && r.to != 0 {
			x.sendRequest(i)
		}
	}
}

// awaitOthers briefly waits for the healthy nodes that are no farther than the round trip that a quorum has taken.
// Release counts only the replicas that have confirmed the hold before the writes, so these extra confirmations let the
// hold survive the failure of a replica.
func (x *exchange) awaitOthers(roundTrip time.Duration) {
	cfg := &x.client.cfg
	deadline := time.NewTimer(distance.HedgeDelay(time.Duration(0)))
	defer deadline.Stop()
	for i := range x.requests {
		r := &x.requests[i]
		for r.status == statusPending && cfg.Peers.Load().State(r.to) == nodestate.Healthy &&
			distance.IsSimilar(roundTrip, cfg.Network.RoundTrip(r.to)) {
			x.receive(deadline.C)
		}
	}
}

// awaitCoordinator waits for the response of the node that runs all operations on an always-writable key. If that
// node fails, the next one takes its place, as it does for the operations.
func (x *exchange) awaitCoordinator(top *topology.View, place topology.Place, deadline <-chan time.Time) {
	view, home := x.client.cfg.Peers.Load(), top.HomeOf(place)
	var failed []kv.NodeID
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
