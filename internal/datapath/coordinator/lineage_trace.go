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

// lineageTrace resolves a failed proposal by requesting the lineage of the highest value from its
// proposer. If that value is derived from the proposal, the proposal took effect.
type lineageTrace struct {
	highest store.ReadResult // Highest value found in phase 1
	chosen  bool             // highest is known to be chosen and fully replicated
	ballot  unkai.Ballot     // Ballot being traced: that of highest or of an ancestor
	call    *quorumCall
	member  int // Index of the member that proposed ballot
	hops    int
}

const (
	// maxTraces limits the unsuccessful traces of a round. Before the second one, the round waits
	// for all live replicas.
	maxTraces = 2
	// maxHops limits the chain of coordinators that one trace follows.
	maxHops = 8
)

// Lineage returns the lineage of this node's latest proposals for the key with this hash.
func (c *Coordinator) Lineage(hash uint64) register.Lineage {
	s := c.stripeFor(hash)
	s.Lock()
	defer s.Unlock()
	return s.lineageOf(hash)
}

// startTrace starts to trace the highest value in the prepare quorum q.
func (c *Coordinator) startTrace(w *worker, r *round, q *quorumCall) bool {
	t := &lineageTrace{highest: q.highestResponse().Found, ballot: q.votes.MaxAccepted, chosen: r.isFullyReplicated(q)}
	t.highest.Record.Item.Value = bytes.Clone(t.highest.Record.Item.Value) // The call's buffer is reused
	r.trace = t
	r.traces++
	return c.requestLineage(w, r)
}

func (c *Coordinator) requestLineage(w *worker, r *round) bool {
	t := r.trace
	node, ok := r.top.NodeBySeat(t.ballot.Seat())
	if t.member = slices.Index(r.route.Members, node.ID); !ok || t.member < 0 {
		return c.onTraceFailed(w, r)
	}
	t.call = c.newQuorumCall(w, r.route, register.Confirming)
	t.call.round, r.step = r, stepLineage
	if t.call.sendRequests(quorum.Mask(0).With(t.member), func(req *request) {
		req.Epoch, req.Bucket, req.Hash, req.Key = r.route.Epoch, r.call.Bucket, r.hash, r.key
		req.Access, req.NoValue, req.WantLineage = store.NoAccess, true, true
	}) {
		return true
	}
	r.markInFlight()
	return false
}

// onLineage continues a trace after a lineage request has succeeded or failed.
func (c *Coordinator) onLineage(w *worker, r *round) bool {
	r.reclaimTasks()
	t, p := r.trace, &r.proposer
	var l register.Lineage
	if req := &t.call.requests[t.member]; req.Status == replica.OK {
		l = req.Lineage
	}
	t.call.release()
	if r.serving == nil { // All tasks have timed out
		r.trace = nil
		c.releaseOwnership(r)
		return c.finishRound(w, r)
	}
	rec := &t.highest.Record
	outcome, attempt := p.TraceLineage(t.ballot, l)
	isFlushed := r.top.IsFlushed(r.key, min(rec.Epoch, p.FirstEpoch())) // No value is derived from a flushed one
	switch {
	case outcome == register.OutcomeUnknown && l.Contains(t.ballot) && l.Base < t.ballot && t.hops < maxHops:
		t.ballot = l.Base
		t.hops++
		return c.requestLineage(w, r)
	case outcome == register.OutcomeNotChosen:
		p.Propose()
		c.applyTasks(w, r, &t.highest)
	case outcome == register.OutcomeSurvived && (!isFlushed || r.top.IsFlushed(r.key, rec.Epoch) && r.overwritesCacheItem(attempt)):
		r.item = rec.Item
		if rec.Tombstone {
			r.item = unkai.Item{}
		}
		r.adoptAttempt(attempt, &t.highest)
		if t.chosen {
			r.trace = nil
			c.releaseOwnership(r)
			return c.finishRound(w, r)
		}
		p.Repropose(attempt)
	default:
		return c.onTraceFailed(w, r)
	}
	r.trace, r.traces = nil, 0
	return c.sendAccept(w, r)
}

// onTraceFailed retries phase 1 once after an inconclusive trace, and then aborts the round.
func (c *Coordinator) onTraceFailed(w *worker, r *round) bool {
	r.trace = nil
	if r.traces == maxTraces || !r.tryRestart() {
		return c.abortRound(w, r, errOutcomeUnknown)
	}
	r.step = stepRetryPrepare
	return true
}
