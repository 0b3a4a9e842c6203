package coordinator

import (
	"bytes"
	"slices"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// trace asks who has proposed what stands what that rests on. It may be what the round has
// proposed before: then that was done, and others have gone on from there.
type trace struct {
	found store.ReadResult // what stands
	known bool             // that is chosen
	of    unkai.Ballot     // the lineage of what is asked for: of that, or of what it rests on
	poll  *poll
	asked int // that member
	hops  int
}

const (
	// maxTraces bounds how often a round looks for that in vain. From the second time on all
	// who are alive have been heard before.
	maxTraces = 2
	// maxHops bounds how many coordinators are asked, one after the other.
	maxHops = 8
)

// Lineage is what this node has proposed of a key lately, and what that rests on.
func (c *Coordinator) Lineage(hash uint64) register.Lineage {
	s := c.stripe(hash)
	s.Lock()
	defer s.Unlock()
	return s.lineage(hash)
}

// trace begins to ask for the lineage of what stands.
func (c *Coordinator) trace(w *work, r *round, q *poll) bool {
	t := &trace{found: q.best().Found, of: q.tally.MaxAccepted, known: r.known(q)}
	t.found.Record.Item.Value = bytes.Clone(t.found.Record.Item.Value) // of a call that is used again
	r.trace = t
	r.traces++
	return c.hop(w, r)
}

// hop asks one coordinator.
func (c *Coordinator) hop(w *work, r *round) bool {
	t := r.trace
	node, ok := r.top.NodeBySeat(t.of.Seat())
	if t.asked = slices.Index(r.route.Members, node.ID); !ok || t.asked < 0 {
		return c.untraced(w, r)
	}
	t.poll = c.poll(w, r.route, register.Confirming)
	t.poll.round, r.phase = r, tracing
	if t.poll.send(quorum.Mask(0).With(t.asked), func(a *ask) {
		a.Epoch, a.Bucket, a.Hash, a.Key = r.route.Epoch, r.call.Bucket, r.hash, r.key
		a.Access, a.NoValue, a.WantLineage = store.NoAccess, true, true
	}) {
		return true
	}
	r.inFlight()
	return false
}

// traced goes on when the lineage is known, or that it will not be.
func (c *Coordinator) traced(w *work, r *round) bool {
	r.reclaim()
	t, p := r.trace, &r.proposer
	var l register.Lineage
	if a := &t.poll.asks[t.asked]; a.Status == replica.OK {
		l = a.Lineage
	}
	t.poll.leave()
	if r.serving == nil { // nobody waits any more
		r.trace = nil
		c.disown(r)
		return c.finishRound(w, r)
	}
	rec := &t.found.Record
	fate, attempt := p.TraceLineage(t.of, l)
	switch {
	case fate == register.OutcomeUnknown && l.Contains(t.of) && l.Base < t.of && t.hops < maxHops:
		t.of = l.Base
		t.hops++
		return c.hop(w, r)
	case fate == register.OutcomeNotChosen:
		p.Propose()
		c.apply(w, r, &t.found)
	case fate == register.OutcomeSurvived && !r.top.IsFlushed(rec.Epoch):
		r.item, r.fetched, r.accessed = rec.Item, t.found.Fetched, t.found.LastAccess
		if rec.Tombstone {
			r.item = unkai.Item{}
		}
		r.tried[attempt].restore(r)
		if t.known {
			r.trace = nil
			c.disown(r)
			return c.finishRound(w, r)
		}
		p.Repropose(attempt)
	default:
		return c.untraced(w, r)
	}
	r.trace, r.traces = nil, 0
	return c.propose(w, r)
}

// untraced goes on where nobody knows it: once more, and then not.
func (c *Coordinator) untraced(w *work, r *round) bool {
	r.trace = nil
	if r.traces == maxTraces || !r.again() {
		return c.giveUp(w, r, errUnclear)
	}
	r.phase = retry
	return true
}
