package coordinator

import (
	"errors"
	"slices"
	"sync"

	"unkai/internal/core/invariants"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
)

// quorumCall sends the requests of one phase, and records the responses in a tally. It notifies its
// leader when the tally is decided. It returns to the pool when it has been released and all members have responded.
//
// The leader is the worker that runs the round. A tally is decided when a quorum has agreed, or when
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
	driver *driver

	examined round.Tally // The copy of tally that the round has last got; only the leader accesses it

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

// sendRequests sends the request of the round's current action to each of members. They must already count as sent and
// pending. It reports whether it has decided the call, in which case the leader w gets no notification.
func (q *quorumCall) sendRequests(w *worker, members quorum.Mask) (isDecided bool) {
	// COMPAT(0.9.0): Its replicas accept only reads in a shared message.
	level := q.driver.state.View().Topology().FeatureLevel()
	canShare := q.c.cfg.NewAccepts != nil && level >= topology.SharedAcceptsLevel
	// The accept of a single operation has nothing to wait for, so it leaves before the local replica writes.
	sharesMessages := canShare && q.method == methodAccept && len(w.tasks) > 1
	for i, id := range q.route.Members {
		if !members.Has(i) {
			continue
		}
		req := &q.requests[i]
		req.Done = req
		req.Buf = req.Buf[:0]
		req.Optional = q.tally.IsOptional(i)
		q.driver.fillRequest(req)
		if sharesMessages && id != q.c.cfg.Self && id != 0 && req.MayShareMessage() {
			w.queueAccept(id, &req.Call)
		} else if q.callReplica(req) && q.onResponse(req) {
			isDecided = true
		}
	}
	return isDecided
}

// callReplica sends one request and reports whether it completed synchronously.
func (q *quorumCall) callReplica(req *request) bool {
	id := q.route.Members[req.member]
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
	// An accept can omit a value that the replica should already have (omitted_value.go). If the replica lacks
	// the value, the request is sent again and stays pending.
	if req.Status != replica.OK && q.tryResendWithValue(req) {
		return false
	}
	var resp round.Response
	if req.Status == replica.OK && q.method == methodPrepare {
		resp = promiseOf(&req.Call)
	} else {
		resp = q.c.observeResponse(&req.Call, q.route.Members[req.member], q.route)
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

func (c *Coordinator) selfIndex(route *topology.Route) int {
	return slices.Index(route.Members, c.cfg.Self)
}

// notifyLeader posts the result to the leader. If the leader has detached, a new goroutine adopts
// the round.
func (q *quorumCall) notifyLeader() {
	if !q.worker.postEvent(event{quorumCall: q}) {
		q.c.adoptDriver(q.driver)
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
	if bufBytes > maxPooledBytes {
		clear(q.requests)
	}
	q.quorumState = quorumState{}
	q.c.quorumCallPool.Put(q)
}
