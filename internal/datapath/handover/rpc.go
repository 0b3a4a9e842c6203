package handover

import (
	"errors"
	"time"

	"unkai/internal/base/atomicutil"
	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
)

// This file sends and serves the requests for permits. The response is the permit itself, so the receiver delays it
// until its own rounds have ended (bucket.go).
//
// If a request times out, the rounds start without that permit.

// message is a request for a permit. Its fields have these sizes in bytes:
//
//	2 bucket, 8 clock, 1 flags, 8 layout, home zone with its length
//
// The response is an 8-byte ballot counter, which lets the requester choose ballots above those of the receiver's
// finished rounds. Readers ignore further bytes in both messages.
//
// The flags are written as 0 and ignored.
type message struct {
	bucket kv.Bucket
	ticket ticket
	scope  scope
}

// timeoutRoundTrips allows for the request, and for rounds of three phases on two other nodes.
const timeoutRoundTrips = 8

// slowTimeoutDivisor shortens the wait for an optional replica that is not busy. Rounds wait for such a node only if it
// has taken the turn while it was slow (bucket.slowGrantee). Its fault may persist, and the full timeout would then
// delay writes by a third of the request timeout.
const slowTimeoutDivisor = 6

func (m message) encode() []byte {
	out := wire.AppendU16(nil, uint16(m.bucket))
	out = wire.AppendU64(out, m.ticket.clock)
	out = append(out, 0) // Flags
	out = wire.AppendU64(out, m.scope.layout)
	return wire.AppendBytes(out, []byte(m.scope.home))
}

func decodeMessage(from kv.NodeID, body []byte) (m message, ok bool) {
	r := wire.NewReader(body)
	m.bucket = kv.Bucket(r.U16())
	m.ticket = ticket{r.U64(), from}
	r.U8() // Flags
	m.scope.layout = r.U64()
	m.scope.home = string(r.Bytes())
	return m, !r.Failed()
}

func encodeGrant(counter uint64) []byte { return wire.AppendU64(nil, counter) }

// outboundRequest is this node's request for a permit.
type outboundRequest struct {
	peer.Call
	claim *claim
	to    kv.NodeID
}

func (c *claim) newRequest(to kv.NodeID) *outboundRequest {
	cfg := &c.bucket.table.cfg
	route := c.bucket.route
	farthest := distance.Farthest(route.Members, quorum.FirstN(len(route.Members)), cfg.Network.RoundTrip)
	farthest = max(farthest, cfg.Network.RoundTrip(to)) // It may be a former replica
	timeout := cfg.Timeout
	if to == c.bucket.slowGrantee && !cfg.Peers.Load().AwaitsRounds(route, to) {
		timeout /= slowTimeoutDivisor
	}
	r := &outboundRequest{claim: c, to: to}
	r.Call = peer.Call{
		Kind:    peer.MsgHandover,
		Body:    message{c.bucket.id, c.ticket, c.scope}.encode(),
		Timeout: timeout + timeoutRoundTrips*farthest,
		Done:    r,
		Peers:   cfg.Peers,
	}
	return r
}

func (r *outboundRequest) send() {
	t := r.claim.bucket.table
	t.inFlight.Add(1)
	t.cfg.Network.Call(r.to, &r.Call)
}

// CallDone records the response. A rejection counts as a permit, because the other process holds none: it
// is starting or has stopped.
func (r *outboundRequest) CallDone(*peer.Call) {
	c, b := r.claim, r.claim.bucket
	b.table.inFlight.Add(-1)
	// The limit keeps a node that is running out of ballots from using up those of this node.
	if counter := wire.NewReader(r.Reply).U64(); r.Err == nil && counter <= register.MaxSharedCounter {
		atomicutil.StoreMax(&b.peerCounter, counter)
	}
	isGranted := r.Err == nil || errors.As(r.Err, new(*peer.RemoteError))
	var out effects
	b.mu.Lock()
	for i := range c.permits {
		if c.permits[i].request == r {
			c.permits[i] = permit{from: r.to, isHeld: isGranted, hasFailed: !isGranted}
		}
	}
	b.advance(&out)
	b.unlockAndRun(&out)
}

// Serve implements peer.Handler.
func (t *Table) Serve(req *peer.Request) {
	m, ok := decodeMessage(req.From, req.Body)
	if !ok || int(m.bucket) >= len(t.buckets) {
		req.RejectError(wire.ErrMalformed)
		return
	}
	t.queueWhenConnected(inboundRequest{m, req}, time.Now().Add(t.cfg.Timeout))
}

// queueWhenConnected queues a request once this node can call its sender, or at the deadline. A node that
// has just started connects first. Until the other direction is up, this node would treat it as down and
// start competing rounds without requesting its permit.
func (t *Table) queueWhenConnected(in inboundRequest, deadline time.Time) {
	if !t.cfg.Network.IsAlive(in.ticket.node) && !t.isClosed.Load() && time.Now().Before(deadline) {
		time.AfterFunc(pollInterval, func() { t.queueWhenConnected(in, deadline) })
		return
	}
	b := &t.buckets[in.bucket]
	var out effects
	b.mu.Lock()
	b.clock = max(b.clock, in.ticket.clock)
	b.deferred = append(b.deferred, in)
	b.advance(&out)
	b.unlockAndRun(&out)
}
