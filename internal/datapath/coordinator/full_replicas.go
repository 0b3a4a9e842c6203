package coordinator

import (
	"math/bits"
	"slices"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/store"
)

// A value that only the replicas with free space have accepted blocks every later read of its key,
// because a round must finish it and cannot. Three rules keep reads and deletes available:
//
//  1. If no write quorum has free space, a value that grows is rejected before any replica sees it.
//     Other values run phase 1 first, which a replica without any space rejects.
//  2. A read, a delete, a touch or an in-doubt write that fails on full replicas is retried once with
//     access to their reserved space.
//  3. If that fails too, a read returns the version on which the full replicas agree, provided
//     that they are a write quorum.
//
// The first two rules only change which messages are sent and refused, so they cannot affect safety.

// errFull rejects a value that too few replicas have space for.
var errFull = fullError{}

type fullError struct{}

func (fullError) Error() string { return "too few replicas have free space: " + store.ErrFull.Error() }

func (fullError) Unwrap() error { return store.ErrFull }

// MemcacheText returns memcached's message for a full store.
func (fullError) MemcacheText() string { return "out of memory storing object" }

// fullNodes caches Config.Full, so that writes take no lock for it.
type fullNodes struct {
	updatedAt int64 // Unix milliseconds
	ids       []unkai.NodeID
}

const fullNodesTTL = 50 // milliseconds

func (c *Coordinator) fullMembers(r *round) (m quorum.Mask) {
	if c.cfg.Full == nil {
		return 0
	}
	full := c.fullCache.Load()
	if full == nil || max(r.now-full.updatedAt, full.updatedAt-r.now) > fullNodesTTL {
		full = &fullNodes{updatedAt: r.now}
		for i := range r.top.Nodes {
			if id := r.top.Nodes[i].ID; c.cfg.Full(id) {
				full.ids = append(full.ids, id)
			}
		}
		c.fullCache.Store(full)
	}
	for i, id := range r.route.Members {
		if slices.Contains(full.ids, id) {
			m = m.With(i)
		}
	}
	return m
}

// needsFullReplica reports whether the round's new value can be chosen only with a full replica.
func (c *Coordinator) needsFullReplica(r *round) bool {
	if !r.storesValue {
		return false
	}
	full := c.fullMembers(r)
	if full == 0 {
		return false
	}
	q, live := quorumCall{route: r.route, minReplicas: r.requiredReplicas()}, c.liveMembers(r.route)
	return q.isAccepted(live) && !q.isAccepted(live&^full)
}

// needsMoreSpace reports whether the round's value is larger than the record it replaces.
func (r *round) needsMoreSpace(old *store.ReadResult) bool {
	return old.Record.Kind() != store.KindItem || len(r.item.Value) > old.ValueLen
}

// canUseReserve reports whether the round's next request may use reserved space.
func (r *round) canUseReserve() bool {
	return r.useReserve && (!r.storesValue || r.keepsValue || r.proposer.IsInDoubt())
}

// retryOnFullReplicas continues a round after full replicas rejected a request and no other
// coordinator interfered.
func (c *Coordinator) retryOnFullReplicas(w *worker, r *round, q *quorumCall) bool {
	switch p := &r.proposer; {
	case r.serving == nil:
	case r.storesValue && !r.keepsValue && !p.IsInDoubt():
		if p.Phase == register.Preparing && r.serving.next != nil { // reads and deletes must not share the failure
			c.releaseOwnership(r)
			return c.splitRound(w, r)
		}
	case !r.useReserve:
		r.useReserve = true
		return c.sendPrepare(w, r)
	case r.isReadOnly():
		r.readsFullOnly = true
		p.Confirm()
		return c.startQuorumCall(w, r, q.full, func(*request) {})
	}
	return c.retryOrAbort(w, r, q)
}

// isReadOnly reports whether no task has proposed a change or requested replication.
func (r *round) isReadOnly() bool {
	for t := r.serving; t != nil; t = t.next {
		if t.modified || t.ensure != nil {
			return false
		}
	}
	return true
}

// finishFullRead serves a read from the full replicas alone. That is linearizable for the same
// reason as a direct read: if a write quorum still holds one version after the read started, no
// later version was chosen before it.
func (c *Coordinator) finishFullRead(w *worker, r *round, q *quorumCall) bool {
	c.releaseOwnership(r)
	if q.isChosen() && q.fenced == 0 && !c.applyTasks(w, r, &q.requests[bits.TrailingZeros64(uint64(q.votes.Yes))].Found) {
		return c.finishRound(w, r)
	}
	return c.failOrSplit(w, r, unkai.Result{Status: unkai.Failed, Err: errFull})
}
