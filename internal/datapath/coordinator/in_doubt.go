package coordinator

import (
	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// attemptResults holds the results that a round's tasks return if one attempt takes effect.
type attemptResults []taskResult

type taskResult struct {
	task         *task
	result       unkai.Result
	modified     bool
	isRead       bool // It has at most removed an expired item
	isBlindWrite bool // See round.isBlindWrite
}

// saveAttemptResults saves the tasks' results if the proposer has recorded a new attempt.
func (r *round) saveAttemptResults() {
	if len(r.attempts) == r.proposer.Attempts() {
		return
	}
	var results attemptResults
	for t := r.serving; t != nil; t = t.next {
		results = append(results, taskResult{
			task:         t,
			result:       *t.result,
			modified:     t.modified,
			isRead:       command.IsReadOnly(t.op) && !t.result.Won,
			isBlindWrite: command.IsBlindWrite(t.op) && t.result.Status == unkai.OK,
		})
	}
	r.attempts = append(r.attempts, results)
}

// restoreTo gives the round's remaining tasks the results of the attempt that survived.
func (a attemptResults) restoreTo(r *round) {
	for t := r.serving; t != nil; t = t.next {
		for i := range a {
			if a[i].task == t {
				*t.result, t.modified = a[i].result, t.modified || a[i].modified
			}
		}
	}
}

// proposalOutcome returns the outcome of the round's failed proposals and the index of the
// surviving attempt. highest is the response with the newest version in a prepare quorum.
func (r *round) proposalOutcome(highest *replica.Call) (register.Outcome, int) {
	var item unkai.Item
	loadVisibleItem(&item, r.top, r.key, &highest.Found.Record)
	outcome, attempt := r.proposer.Outcome(item.CAS)
	switch {
	case outcome == register.OutcomeUnknown && r.servesOnlyReads():
		return register.OutcomeNotChosen, attempt // Reads can be repeated, whatever became of their write-back
	case outcome != register.OutcomeSurvived || !r.top.IsFlushed(r.key, highest.Found.Record.Epoch):
		return outcome, attempt
	case !r.proposer.IsUnseen() && r.overwritesCacheItem(attempt):
		return outcome, attempt // If it was not chosen, clients cannot tell that from an eviction
	case !r.proposer.IsUnseen() && !r.servesOnlyReads():
		return register.OutcomeUnknown, attempt // It may have taken effect before the flush
	}
	// No reader has seen the value, so apply the operations again after the flush. Other clients
	// may have observed the flush before this round started.
	return register.OutcomeNotChosen, attempt
}

// servesOnlyReads reports whether all of the round's tasks are reads that have changed nothing.
func (r *round) servesOnlyReads() bool {
	for t := r.serving; t != nil; t = t.next {
		if t.modified || !command.IsReadOnly(t.op) {
			return false
		}
	}
	return true
}

// overwritesCacheItem reports whether an attempt's first write is a blind write of an evictable key.
func (r *round) overwritesCacheItem(attempt int) bool {
	for _, saved := range r.attempts[attempt] {
		if !saved.isRead {
			return saved.isBlindWrite && r.top.IsEvictable(r.key)
		}
	}
	return false
}

// adoptAttempt continues with an attempt that has survived in found. If a flush has hidden it, it may
// not have been chosen. The hits before its first write may then be stale, so they become misses.
func (r *round) adoptAttempt(attempt int, found *store.ReadResult) {
	r.fetched, r.accessed = found.Fetched, found.LastAccess
	saved := r.attempts[attempt]
	if r.top.IsFlushed(r.key, found.Record.Epoch) {
		r.item = unkai.Item{}
		for i := 0; i < len(saved) && saved[i].isRead; i++ {
			if saved[i].result.Status == unkai.OK {
				saved[i].result = unkai.Result{Status: unkai.Miss, Flushed: true}
			}
		}
	}
	saved.restoreTo(r)
}

// isOutcomeUnknown reports whether q reached a prepare quorum that cannot determine the outcome of
// the round's failed proposals.
func (r *round) isOutcomeUnknown(q *quorumCall) bool {
	p := &r.proposer
	if p.Phase != register.Preparing || !p.IsInDoubt() || r.serving == nil || !q.route.Prepare.IsMet(p.Votes.Yes) {
		return false
	}
	outcome, _ := r.proposalOutcome(q.highestResponse())
	return outcome == register.OutcomeUnknown
}

// mayBeRejectedByAll reports whether an accept has failed on every replica that has responded so far. Only
// the other responses can show that none holds the proposal. A later prepare may not, because a key without
// a record may have been purged.
func (r *round) mayBeRejectedByAll() bool {
	p := &r.proposer
	return p.Phase == register.Accepting && p.Votes.Yes|p.Votes.Unknown == 0
}

// observePurge records that the local replica agrees to the purge of a key.
func (c *Coordinator) observePurge(hash uint64) {
	s := c.stripeFor(hash)
	s.Lock()
	defer s.Unlock()
	for r := s.rounds; r != nil; r = r.next {
		if r.hash == hash {
			r.mayBePurged.Store(true)
		}
	}
}

// canRuleOutPurge returns register.Votes.RulesOutPurge for the responses that have already arrived.
func (r *round) canRuleOutPurge() bool {
	return r.call.Status == replica.OK && r.call.Epoch == r.route.Epoch && !r.mayBePurged.Load()
}

// IsGeneratedCAS reports whether a coordinator may have generated the CAS unique. A unique that a
// client chose does not identify a version, because the client may reuse it after later changes.
func IsGeneratedCAS(top *topology.View, unique uint64) bool {
	b := unkai.Ballot(unique)
	return b.Counter() >= unkai.Stride && b.Seat() != 0 && b.Seat() <= top.MaxSeat
}

// pickWitnesses returns the members whose responses to await while the outcome is unknown. A failed
// proposal is often only on the local replica. Its first promise shows whether another proposer has
// seen the proposal, and later promises do not. After a failed trace, any live member may help.
func (c *Coordinator) pickWitnesses(r *round) quorum.Mask {
	switch {
	case r.traces > 0, r.mayBeRejectedByAll():
		return c.liveMembers(r.route)
	case r.self >= 0:
		return quorum.Mask(0).With(r.self)
	}
	return 0
}
