package coordinator

import (
	"errors"
	"slices"
	"sync"
	"time"

	"unkai/internal/core/invariants"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// quorumCall sends one phase's request to the members of a route and counts the responses. It
// notifies its leader once, when a quorum is reached or becomes impossible. Later responses are
// ignored. It returns to the pool when it has been released and all members have responded.
type quorumCall struct {
	c           *Coordinator
	top         *topology.View // For a direct read: the topology of route
	route       *topology.Route
	phase       register.Phase
	minReplicas int         // See round.minReplicas
	avoided     quorum.Mask // See slow_replicas.go
	// worker is notified of the result. Either round or, for a direct read, task is set.
	worker   *worker
	round    *round
	task     *task
	requests []request
	key      []byte // A copy for requests that may outlive the round
	// isAppliedLocally means that the local replica has executed the request. Only the leader uses it.
	isAppliedLocally bool
	// For a direct read, wantItem holds the members that return the item and not just its version.
	// The leader changes it under mu.
	wantItem       quorum.Mask
	hasQuota       bool          // The direct read has a quota
	hedgeAt        time.Duration // When a direct read is overdue, since worker.waitStart
	awaitsTransfer bool          // hedgeAt includes the time to transfer the value

	mu      sync.Mutex
	votes   register.Votes
	sent    quorum.Mask
	pending int // Requests without a response
	// late holds the members that responded after the decision. awaited holds the members to wait
	// for even if the others form a quorum.
	late, awaited quorum.Mask
	lastResponder int  // Last member that responded before the decision
	decided       bool // Responses no longer change votes
	released      bool // The leader no longer needs the call
	err           error
	full          quorum.Mask // Members that rejected the request for lack of space
	fenced        quorum.Mask // Members that are in a different epoch
}

// request is the call to one member.
type request struct {
	replica.Call
	parent *quorumCall
	member int
}

func (req *request) OnCallDone(*replica.Call) {
	q := req.parent
	if q.onResponse(req) {
		q.notifyLeader()
	}
}

func (c *Coordinator) newQuorumCall(w *worker, route *topology.Route, phase register.Phase) *quorumCall {
	q := c.quorumCallPool.Get().(*quorumCall)
	q.c, q.worker, q.route, q.phase, q.lastResponder = c, w, route, phase, 0
	n := len(route.Members)
	if cap(q.requests) < n {
		q.requests = slices.Grow(q.requests, n-len(q.requests))
	}
	q.requests = q.requests[:n]
	for i := range q.requests {
		q.requests[i].parent, q.requests[i].member = q, i
	}
	return q
}

// sendRequests sends a request, initialized by fill, to each of members that has not received one.
// It reports whether the call was decided synchronously, in which case the leader gets no
// notification.
func (q *quorumCall) sendRequests(members quorum.Mask, fill func(*request)) (decided bool) {
	q.mu.Lock()
	if q.decided { // A notification is already in flight
		q.mu.Unlock()
		return false
	}
	members &^= q.sent
	q.sent |= members
	q.pending += members.Count()
	q.mu.Unlock()
	return q.sendCounted(members, fill)
}

// sendCounted is sendRequests for requests that already count as sent and pending.
func (q *quorumCall) sendCounted(members quorum.Mask, fill func(*request)) (decided bool) {
	for i := range q.requests {
		if !members.Has(i) {
			continue
		}
		req := &q.requests[i]
		req.Done, req.Buf = req, req.Buf[:0]
		req.Optional = q.avoided.Has(i)
		fill(req)
		done := q.callReplica(req)
		if q.route.Members[i] == q.c.cfg.Self {
			q.isAppliedLocally = !done || req.Status == replica.OK
		}
		if done && q.onResponse(req) {
			decided = true
		}
	}
	return decided
}

// callReplica sends one request and reports whether it completed synchronously.
func (q *quorumCall) callReplica(req *request) bool {
	id := q.route.Members[req.member]
	if t := q.task; t != nil && t.op.Quota > 0 {
		if id == q.c.cfg.Self {
			return q.worker.readLocalWithinBudget(&req.Call, t.op.Quota)
		}
		if q.worker.queueRead(id, &req.Call, t.op.Quota) {
			return false
		}
	}
	var target Replica = q.c.cfg.Local
	if id != q.c.cfg.Self {
		if target = q.c.remoteReplica(id); target == nil {
			req.Status, req.Err = replica.Failed, ErrTooFewReplicas
			return true
		}
	}
	switch q.phase {
	case register.Confirming:
		return target.Read(&req.Call)
	case register.Preparing:
		return target.Prepare(&req.Call)
	default:
		return target.Accept(&req.Call)
	}
}

// onResponse records a response and reports whether it decided the call.
func (q *quorumCall) onResponse(req *request) bool {
	if q.tryResendWithValue(req) {
		return false
	}
	if req.Status == replica.Rejected {
		q.c.observeRejection(req.HighestBallot)
	}
	q.mu.Lock()
	if invariants.Enabled && q.pending <= 0 {
		invariants.Fail("a replica responded twice to one request")
	}
	q.pending--
	decided := false
	if q.decided {
		q.late = q.late.With(req.member)
	} else {
		q.recordVote(req)
		q.decided = q.isDecided()
		decided = q.decided
		q.lastResponder = req.member
	}
	unused := q.released && q.pending == 0
	q.mu.Unlock()
	if unused {
		q.returnToPool()
	}
	return decided
}

func (q *quorumCall) recordVote(req *request) {
	votes, i := &q.votes, req.member
	switch req.Status {
	case replica.OK:
		rec := &req.Found.Record
		switch q.phase {
		case register.Confirming:
			votes.RecordVersion(i, register.State{Promised: req.HighestBallot, Accepted: rec.Ballot, Epoch: rec.Epoch})
		case register.Preparing:
			votes.RecordPromise(i, register.State{Promised: rec.Promise, Accepted: rec.Ballot, Epoch: rec.Epoch}, req.MinBallot)
		default:
			votes.RecordAccept(i)
		}
	case replica.Rejected:
		votes.RecordReject(i, req.HighestBallot)
	case replica.Unknown:
		votes.RecordUnknown(i)
		q.recordError(req.Err)
	case replica.Fenced:
		votes.RecordFailure(i)
		if req.Epoch < q.route.Epoch && q.c.isStalled(q.route.Members[i]) { // It will not catch up before a retry
			q.recordError(ErrTooFewReplicas)
			break
		}
		q.fenced = q.fenced.With(i)
		if req.Epoch > q.route.Epoch {
			q.c.cfg.OnNewerTopology(q.route.Members[i])
		}
	default:
		votes.RecordFailure(i)
		q.recordError(req.Err)
		if errors.Is(req.Err, store.ErrFull) {
			q.full = q.full.With(i)
		}
	}
}

// recordError keeps the first error that is more specific than ErrTooFewReplicas.
func (q *quorumCall) recordError(err error) {
	if q.err == nil || errors.Is(q.err, ErrTooFewReplicas) {
		q.err = err
	}
}

func (q *quorumCall) isDecided() bool {
	votes := &q.votes
	if q.pending > 0 && q.awaited&^votes.Responded() != 0 {
		return false
	}
	switch q.phase {
	case register.Confirming:
		// A direct read also waits for the value, as long as a member may still return it.
		return q.pending == 0 || q.awaitsOnlyAvoided() || q.isChosen() && (votes.Yes&q.wantItem != 0 || q.wantItem&^votes.Responded() == 0)
	case register.Preparing:
		return q.route.Prepare.IsMet(votes.Yes) || q.route.Prepare.IsImpossible(q.missingVotes())
	default:
		return q.isInFirstStage() && votes.Yes != 0 || q.isAccepted(votes.Yes) || q.isAcceptImpossible(q.missingVotes())
	}
}

// isChosen reports whether the highest version seen is known to be chosen.
func (q *quorumCall) isChosen() bool { return q.route.IsChosen(q.votes.Epoch, q.votes.Yes) }

// reopen lets a call that ran out of responses wait for more.
func (q *quorumCall) reopen() {
	q.mu.Lock()
	q.decided = false
	q.mu.Unlock()
}

// awaitStragglers counts the late responses of a decided call and reopens it for the given members
// that have not responded. It waits for each member only once. It reports whether there were late
// responses and whether the caller must wait. The next notification goes to w, because the original
// leader may have detached.
func (q *quorumCall) awaitStragglers(w *worker, members quorum.Mask) (gotLate, mustWait bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.worker = w
	gotLate = q.late != 0
	q.countLateVotes()
	members &= q.sent &^ q.votes.Responded()
	if mustWait = q.pending > 0 && members&^q.awaited != 0; mustWait {
		q.awaited, q.decided = q.awaited|members, false
	}
	return gotLate, mustWait
}

// countLateVotes records the responses that arrived after the decision. q.mu must be held.
func (q *quorumCall) countLateVotes() {
	for i := range q.requests {
		if q.late.Has(i) {
			q.recordVote(&q.requests[i])
		}
	}
	q.late = 0
}

// highestResponse returns the first response with the highest version.
func (q *quorumCall) highestResponse() *replica.Call { return &q.requests[q.votes.Holder].Call }

func (c *Coordinator) selfIndex(route *topology.Route) int {
	return slices.Index(route.Members, c.cfg.Self)
}

// notifyLeader posts the result to the leader. If the leader has detached, a new goroutine adopts
// the round.
func (q *quorumCall) notifyLeader() {
	if q.worker.postEvent(event{quorumCall: q}) {
		return
	}
	if q.round != nil {
		q.c.adoptRound(q.round)
	} else {
		q.release() // An abandoned direct read
	}
}

// release marks the call as no longer needed by its leader.
func (q *quorumCall) release() {
	q.mu.Lock()
	if invariants.Enabled && (q.released || q.route == nil) {
		invariants.Fail("a quorum call is released twice")
	}
	q.released = true
	q.decided = true
	unused := q.pending == 0
	q.mu.Unlock()
	if unused {
		q.returnToPool()
	}
}

func (q *quorumCall) returnToPool() {
	bufBytes := 0
	for i := range q.requests {
		req := &q.requests[i]
		req.Reset()
		bufBytes += cap(req.Buf)
	}
	// A burst of multi-gets leaves thousands of calls in the pool, for which no memory is reserved.
	if bufBytes > maxPooledBytes || q.hasQuota && bufBytes > maxPooledBytes/8 {
		clear(q.requests)
	}
	q.worker, q.round, q.task, q.route = nil, nil, nil, nil
	q.wantItem, q.full, q.isAppliedLocally = 0, 0, false
	q.minReplicas, q.votes, q.sent, q.late, q.awaited, q.decided, q.released, q.err, q.fenced = 0, register.Votes{}, 0, 0, 0, false, false, nil, 0
	q.top = nil
	q.avoided = 0
	q.hasQuota = false
	q.c.quorumCallPool.Put(q)
}
