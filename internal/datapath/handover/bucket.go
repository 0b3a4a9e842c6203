package handover

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// This file holds the mutual exclusion algorithm for one bucket. A node's rounds start once it holds a permit from
// each other reachable replica. It grants a permit when none of its own rounds runs, and none waits with an earlier
// ticket. The package comment states the invariants.

// ticket orders the nodes that wait for a turn.
type ticket struct {
	clock uint64 // A Lamport clock
	node  kv.NodeID
}

func (a ticket) precedes(b ticket) bool {
	return cmp.Or(cmp.Compare(a.clock, b.clock), cmp.Compare(a.node, b.node)) < 0
}

// bucket is this node's handover state for one bucket.
type bucket struct {
	table *Table
	id    kv.Bucket
	// peerCounter is the highest ballot counter that another node has reported with a permit.
	peerCounter atomic.Uint64

	mu         sync.Mutex // Guards the fields below, and the claims
	clock      uint64     // At least that of every ticket that this node has drawn or seen
	ownCounter uint64     // The highest ballot counter of this node's finished rounds
	claims     []*claim
	deferred   []inboundRequest // Requests that wait for this node's rounds
	// route is the newest that this node has seen. It is nil only if the bucket has no claims.
	route *topology.Route
	// formerReplicas left the route when it last lost members. Their rounds may outlast the migration.
	formerReplicas []kv.NodeID
	// grantee received the last permit. It may be a replica in a topology that this node has not seen yet.
	grantee kv.NodeID
	// slowGrantee is a node that was already slow when it received its last permit. It still runs rounds, because
	// it has recovered, or because some router has not learned that it is slow.
	slowGrantee kv.NodeID
}

// claim holds this node's rounds and permits in one scope.
type claim struct {
	bucket  *bucket
	scope   scope
	permits []permit
	running int     // Rounds that hold a turn
	waiting []*Turn // Rounds that wait for one
	ticket  ticket  // Valid while rounds wait
}

// permit is another node's consent to this node's rounds.
type permit struct {
	from      kv.NodeID
	isHeld    bool
	hasFailed bool             // The last request got no response
	request   *outboundRequest // In flight, or nil
}

// inboundRequest is another node's request for a permit.
type inboundRequest struct {
	message
	request *peer.Request
}

// effects is the work that must wait until bucket.mu is released.
type effects struct {
	requests []*outboundRequest
	grants   []*peer.Request
	resumed  []*Turn
}

// observeRoute records a route of the bucket, and the replicas that it has removed.
func (b *bucket) observeRoute(route *topology.Route) {
	old := b.route
	if route == old || (old != nil && route.Epoch < old.Epoch) {
		return
	}
	b.route = route
	if old == nil {
		return
	}
	var removed []kv.NodeID
	for _, id := range old.Members {
		if id != 0 && !slices.Contains(route.Members, id) {
			removed = append(removed, id)
		}
	}
	if len(removed) > 0 {
		b.formerReplicas = removed
	}
}

// findClaim returns the claim for a scope, and creates it if necessary.
// Two scopes overlap if a key may be in both. Different scopes overlap if they come from topologies that assign
// home zones differently (scope.go).
func (b *bucket) findClaim(s scope) *claim {
	for _, c := range b.claims {
		if c.scope == s {
			return c
		}
	}
	b.claims = slices.DeleteFunc(b.claims, func(c *claim) bool { return c.scope.overlaps(s) && !c.isBusy() })
	c := &claim{bucket: b, scope: s}
	b.claims = append(b.claims, c)
	return c
}

// advance grants the permits that are free, and resumes the rounds that have their permits.
func (b *bucket) advance(out *effects) {
	b.deferred = slices.DeleteFunc(b.deferred, func(in inboundRequest) bool { return b.tryGrant(in, out) })
	for _, c := range b.claims {
		if len(c.waiting) == 0 {
			continue
		}
		isReady, isContested := c.collectPermits(false /* shouldRetry */, out)
		if !isReady || c.mustYield() {
			continue
		}
		for _, turn := range c.waiting {
			c.startTurn(turn, isContested)
		}
		out.resumed = append(out.resumed, c.waiting...)
		c.waiting = nil
	}
}

// tryGrant grants a permit, unless a round in its scope runs or has an earlier ticket.
func (b *bucket) tryGrant(in inboundRequest, out *effects) bool {
	for _, c := range b.claims {
		if !c.scope.overlaps(in.scope) {
			continue
		}
		waitsLonger := len(c.waiting) > 0 && c.ticket.precedes(in.ticket)
		if c.running > 0 || waitsLonger {
			return false
		}
	}
	to := in.ticket.node
	for _, c := range b.claims {
		if c.scope.overlaps(in.scope) {
			c.permits = slices.DeleteFunc(c.permits, func(p permit) bool { return p.from == to })
		}
	}
	b.grantee = to
	if b.table.cfg.Peers.Load().IsSlow(to) {
		b.slowGrantee = to
	} else if b.slowGrantee == to {
		b.slowGrantee = 0
	}
	out.grants = append(out.grants, in.request)
	return true
}

// unlockAndRun releases b.mu and carries out the effects.
func (b *bucket) unlockAndRun(out *effects) {
	counter := b.ownCounter
	b.mu.Unlock()
	for _, request := range out.grants {
		request.Respond(encodeGrant(counter))
	}
	for _, request := range out.requests {
		request.send()
	}
	for _, turn := range out.resumed {
		turn.waiter.OnTurn()
	}
}

func (b *bucket) isBusy() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.claims, (*claim).isBusy)
}

func (c *claim) isBusy() bool { return c.running > 0 || len(c.waiting) > 0 }

// drawTicket places the claim behind all requests that this node has seen, unless its rounds already wait.
func (c *claim) drawTicket() {
	if b := c.bucket; len(c.waiting) == 0 {
		b.clock++
		c.ticket = ticket{b.clock, b.table.cfg.Self}
	}
}

// mustYield reports whether another node waits with an earlier ticket.
func (c *claim) mustYield() bool {
	return slices.ContainsFunc(c.bucket.deferred, func(in inboundRequest) bool {
		return c.scope.overlaps(in.scope) && in.ticket.precedes(c.ticket)
	})
}

func (c *claim) startTurn(turn *Turn, isContested bool) {
	c.running++
	turn.claim = c
	turn.isContested = isContested
}

// collectPermits requests the missing permits of reachable nodes. It repeats a failed request only with
// shouldRetry. isReady means that rounds need not wait, and isContested that such a permit is missing.
// Rounds wait for the nodes that nodestate.View.AwaitsRounds selects and for slowGrantee, until a request fails. A turn
// without a permit is contested, so the coordinator must expect a competing round.
func (c *claim) collectPermits(shouldRetry bool, out *effects) (isReady, isContested bool) {
	b, cfg := c.bucket, &c.bucket.table.cfg
	isReady = true
	collect := func(id kv.NodeID) {
		if id == 0 || id == cfg.Self {
			return
		}
		p := c.findPermit(id)
		if p.isHeld {
			return
		}
		view := cfg.Peers.Load()
		if !view.IsUp(id) {
			return
		}
		isContested = true
		if p.request == nil && (shouldRetry || !p.hasFailed) {
			p.request = c.newRequest(id)
			out.requests = append(out.requests, p.request)
		}
		if !p.hasFailed && (view.AwaitsRounds(b.route, id) || id == b.slowGrantee) {
			isReady = false
		}
	}
	for _, id := range b.route.Members {
		collect(id)
	}
	for _, id := range b.formerReplicas {
		collect(id)
	}
	collect(b.grantee)
	return isReady, isContested
}

// findPermit returns the entry for a node. When it adds one, it drops those of nodes that no longer run rounds.
func (c *claim) findPermit(id kv.NodeID) *permit {
	for i := range c.permits {
		if c.permits[i].from == id {
			return &c.permits[i]
		}
	}
	c.permits = slices.DeleteFunc(c.permits, func(p permit) bool { return !c.bucket.needsPermit(p.from) })
	c.permits = append(c.permits, permit{from: id})
	return &c.permits[len(c.permits)-1]
}

// needsPermit reports whether another node may run rounds in the bucket.
func (b *bucket) needsPermit(id kv.NodeID) bool {
	return slices.Contains(b.route.Members, id) || slices.Contains(b.formerReplicas, id) || id == b.grantee
}
