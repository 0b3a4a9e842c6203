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
//     Other values ask for promises first, which a replica without any space rejects.
//  2. A read, a delete or an in-doubt write that fails on full replicas is retried once with access
//     to their reserved space.
//  3. If that fails too, a read returns the version on which the full replicas agree, provided
//     that they are a write quorum.
//
// The first two rules only change which messages are sent and refused, so they cannot affect safety.

// errFull rejects a value that too few replicas have space for.
var errFull = fullError{}

type fullError struct{}

func (fullError) Error() string { return "too few replicas have free space: " + store.ErrFull.Error() }

// Unwrap returns store.ErrFull.
func (fullError) Unwrap() error { return store.ErrFull }

// MemcacheText returns memcached's message for a full store.
func (fullError) MemcacheText() string { return "out of memory storing object" }

// fullNodes caches Config.Full, so that writes take no lock for it.
type fullNodes struct {
	at  int64 // milliseconds since 1970
	ids []unkai.NodeID
}

const fullNodesTTL = 50 // milliseconds

// fullMembers returns the replicas of the round's key that report a full disk.
func (c *Coordinator) fullMembers(r *round) (m quorum.Mask) {
	if c.cfg.Full == nil {
		return 0
	}
	full := c.full.Load()
	if full == nil || max(r.now-full.at, full.at-r.now) > fullNodesTTL {
		full = &fullNodes{at: r.now}
		for i := range r.top.Nodes {
			if id := r.top.Nodes[i].ID; c.cfg.Full(id) {
				full.ids = append(full.ids, id)
			}
		}
		c.full.Store(full)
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
	if !r.stores {
		return false
	}
	full := c.fullMembers(r)
	if full == 0 {
		return false
	}
	q, living := poll{route: r.route, hold: r.holders()}, c.living(r.route)
	return q.accepted(living) && !q.accepted(living&^full)
}

// grows reports whether the round's value needs more space than the record that it replaces.
func (r *round) grows(old *store.Record) bool {
	return old.Kind() != store.KindItem || len(r.item.Value) > len(old.Item.Value)
}

// mayUseReserve reports whether the round's next request may use reserved space.
func (r *round) mayUseReserve() bool { return r.reserve && (!r.stores || r.proposer.IsInDoubt()) }

// restartFull continues a round after a poll in which full replicas refused and no other
// coordinator interfered.
func (c *Coordinator) restartFull(w *work, r *round, q *poll) bool {
	switch p := &r.proposer; {
	case r.serving == nil:
	case r.stores && !p.IsInDoubt():
		if p.Phase == register.Preparing && r.serving.next != nil { // reads and deletes must not share the failure
			c.disown(r)
			return c.split(w, r)
		}
	case !r.reserve:
		r.reserve = true
		return c.prepare(w, r)
	case r.changesNothing():
		r.readsFull = true
		p.Confirm()
		return c.ask(w, r, q.full, func(*ask) {})
	}
	return c.restart(w, r, q)
}

// changesNothing reports whether no task has proposed a change or asks for a repair.
func (r *round) changesNothing() bool {
	for t := r.serving; t != nil; t = t.next {
		if t.mutant || t.ensure != nil {
			return false
		}
	}
	return true
}

// finishFullRead answers from the full replicas alone. That is linearizable for the same reason
// as a direct read that cannot reach the others: if a write quorum still holds one version after
// the read began, no later version was chosen before it.
func (c *Coordinator) finishFullRead(w *work, r *round, q *poll) bool {
	c.disown(r)
	if q.chosen() && !q.stale && !c.apply(w, r, &q.asks[bits.TrailingZeros64(uint64(q.tally.Yes))].Found) {
		return c.finishRound(w, r)
	}
	return c.refused(w, r, unkai.Result{Status: unkai.Failed, Err: errFull})
}
