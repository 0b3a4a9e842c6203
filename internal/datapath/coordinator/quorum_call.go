package coordinator

import (
	"errors"
	"slices"
	"sync"
	"time"

	"unkai/internal/core/invariants"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
)

// quorumCall sends the requests of one phase or direct read, and records the responses in a tally. It notifies its
// leader when the tally is decided. It returns to the pool when it has been released and all members have responded.
//
// The leader is the worker that runs the round or the read. A tally is decided when a quorum has agreed, or when
// further waiting cannot help (round.Tally.IsDecided). The slower replicas respond after that, so a call can
// outlive its round.
type quorumCall struct {
	c        *Coordinator
	requests []request // Indexed like the route's members; an entry does not change after its response
	key      []byte    // A copy for requests that may outlive the round
	mu       sync.Mutex
	quorumState
}

// quorumState is the part of a quorumCall that is zero in the pool.
type quorumState struct {
	route  *topology.Route
	method method
	// Either driver or, for a direct read, task is set.
	driver *driver
	task   *task

	// Only the leader accesses these.
	examined       round.Tally   // The copy of tally that the round has last got
	hasQuota       bool          // The direct read has a quota
	hedgeAt        time.Duration // When a direct read is overdue, since worker.waitStart
	awaitsTransfer bool          // hedgeAt includes the time to transfer the value

	// mu guards these. Only the leader adds requests, so it may read the tally's requests without mu.
	worker        *worker // Gets the notification
	tally         round.Tally
	pending       int   // Requests without a response
	lastResponder int   // Last member that responded before the decision
	isDecided     bool  // The leader has been notified, so further responses are only recorded
	isReleased    bool  // The leader no longer needs the call
	err           error // The first error of a replica that is more specific than ErrTooFewReplicas

	hold hold.Tag // Of all responses so far; also guarded by mu
}

// method selects the method of Replica that a quorumCall uses.
type method uint8

const (
	methodRead method = iota
	methodPrepare
	methodAccept
)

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

func (c *Coordinator) newQuorumCall(w *worker, route *topology.Route, m method) *quorumCall {
	q := c.quorumCallPool.Get().(*quorumCall)
	q.c = c
	q.worker = w
	q.route = route
	q.method = m
	n := len(route.Members)
	if cap(q.requests) < n {
		q.requests = slices.Grow(q.requests, n-len(q.requests))
	}
	q.requests = q.requests[:n]
	for i := range q.requests {
		q.requests[i].parent = q
		q.requests[i].member = i
	}
	return q
}

// sendRequests sends a request, initialized by fill, to each of members. They must already count as sent and
// pending. It reports whether it has decided the call, in which case the leader gets no notification.
func (q *quorumCall) sendRequests(members quorum.Mask, fill func(*request)) (isDecided bool) {
	for i := range q.requests {
		if !members.Has(i) {
			continue
		}
		req := &q.requests[i]
		req.Done = req
		req.Buf = req.Buf[:0]
		req.Optional = q.tally.IsOptional(i)
		fill(req)
		if q.callReplica(req) && q.onResponse(req) {
			isDecided = true
		}
	}
	return isDecided
}

// callReplica sends one request and reports whether it completed synchronously. Remote reads with a quota are
// queued, so that those for one node can share a message.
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
		target = q.c.remoteReplica(id)
	}
	if target == nil {
		req.Status = replica.Failed
		req.Err = ErrTooFewReplicas
		return true
	}
	switch q.method {
	case methodRead:
		return target.Read(&req.Call)
	case methodPrepare:
		return target.Prepare(&req.Call)
	default:
		return target.Accept(&req.Call)
	}
}

// onResponse records a response and reports whether it decided the call.
func (q *quorumCall) onResponse(req *request) (decides bool) {
	var resp round.Response
	switch {
	case req.Status != replica.OK:
		// An accept can omit a value that the replica should already have (omitted_value.go). If the replica lacks
		// the value, the request is sent again and stays pending.
		if q.tryResendWithValue(req) {
			return false
		}
		q.observeFailure(req)
		resp = responseOf(&req.Call)
		resp.IsAhead = req.Epoch > q.route.Epoch
	case q.method == methodPrepare:
		resp = promiseOf(&req.Call)
	default:
		resp = responseOf(&req.Call)
	}

	q.mu.Lock()
	if invariants.Enabled && q.pending <= 0 {
		invariants.Fail("a replica responded twice to one request")
	}
	q.pending--
	q.tally.Record(req.member, &resp)
	if req.Status == replica.OK {
		q.hold = hold.Merge(q.hold, req.Hold)
	}
	hasError := req.Status == replica.Failed || req.Status == replica.Unknown
	if hasError && (q.err == nil || errors.Is(q.err, ErrTooFewReplicas)) {
		q.err = req.Err
	}
	if !q.isDecided {
		decides = q.tally.IsDecided()
		q.isDecided = decides
		q.lastResponder = req.member
	}
	isUnused := q.isReleased && q.pending == 0
	q.mu.Unlock()
	if isUnused {
		q.returnToPool()
	}
	return decides
}

// observeFailure learns from a request that has not succeeded. A Fenced response has put the replica's epoch in
// req.Epoch.
func (q *quorumCall) observeFailure(req *request) {
	id := q.route.Members[req.member]
	switch {
	case req.Status == replica.Rejected:
		q.c.observeRejection(req.HighestBallot)
	case req.Status != replica.Fenced:
	case req.Epoch > q.route.Epoch:
		q.c.cfg.OnNewerTopology(id)
	case req.Epoch < q.route.Epoch && q.c.isStalled(id): // It will not catch up before a retry
		req.Status = replica.Failed
		req.Err = ErrTooFewReplicas
	}
}

func (c *Coordinator) selfIndex(route *topology.Route) int {
	return slices.Index(route.Members, c.cfg.Self)
}

// notifyLeader posts the result to the leader. If the leader has detached, a new goroutine adopts
// the round.
func (q *quorumCall) notifyLeader() {
	if q.worker.postEvent(event{quorumCall: q}) {
		return
	}
	if q.driver != nil {
		q.c.adoptDriver(q.driver)
	} else {
		q.release() // An abandoned direct read
	}
}

// release marks the call as no longer needed by its leader.
func (q *quorumCall) release() {
	q.mu.Lock()
	if invariants.Enabled && (q.isReleased || q.route == nil) {
		invariants.Fail("a quorum call is released twice")
	}
	q.isReleased = true
	q.isDecided = true
	isUnused := q.pending == 0
	q.mu.Unlock()
	if isUnused {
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
	limit := maxPooledBytes
	if q.hasQuota { // A burst of multi-gets leaves thousands of calls in the pool, for which no memory is reserved
		limit /= 8
	}
	if bufBytes > limit {
		clear(q.requests)
	}
	q.quorumState = quorumState{}
	q.c.quorumCallPool.Put(q)
}
