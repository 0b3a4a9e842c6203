package coordinator

import (
	"sync/atomic"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/groupcmd"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file executes the actions of a round.Read. Its functions return false if the read needs a round, and true if
// the read has ended or waits for replicas.
//
// If sendReads decides the read's quorumCall, its caller continues the read. Otherwise the deciding response
// notifies the call's leader, which is the read's worker.

// startDirectRead serves a read without a round, now or when the replicas respond. Such a direct read
// succeeds if a write quorum holds the same version. Any node or gateway can run it.
func (c *Coordinator) startDirectRead(w *worker, t *task) bool {
	top := c.cfg.Topology()
	bucket := c.space.Bucket(t.hash)
	route := top.Route(bucket)
	read := round.NewRead(top, route, t.op.Key)
	if len(route.Members) > 1 || route.Members[0] != c.cfg.Self {
		isExpiration := t.op.Background && t.op.NoValue && c.isCoordinator(t.op.Key, &t.op.Placement)
		t.read = read
		return !isExpiration && c.startQuorumRead(w, t) // The sweeper's reads nearly always need a round
	}
	call := w.call
	call.Epoch = route.Epoch
	call.Bucket = bucket
	call.Hash = t.hash
	call.Key = t.op.Key
	call.NoValue = !t.needsValue()
	call.ValueOf = t.knownVersion()
	call.Access = store.AccessTimeOf(t.op, w.now)
	call.Buf = w.batch.Values
	call.Done = w
	call.Tag = t.index
	if !w.readLocalWithinBudget(call, t.op.Quota) { // The call is still pending
		w.call = new(replica.Call) // The replica owns call until it responds
		t.read = read
		w.beginDirectRead(t)
		return true
	}
	if call.Status == replica.OK {
		w.batch.Values = call.Buf
	}
	return c.finishSoleRead(w, t, &read, call)
}

// OnCallDone handles an asynchronous direct read of a key's only replica.
func (w *worker) OnCallDone(call *replica.Call) { w.postEvent(event{directRead: call}) }

// onSingleReplicaRead continues a direct read after the key's only replica has responded.
func (w *worker) onSingleReplicaRead(call *replica.Call) {
	w.directReads--
	t := &w.tasks[call.Tag]
	if atomic.LoadUint32(&t.state) == taskAbandoned {
		return
	}
	t.blocksKey = false
	w.continueRead(t, w.c.finishSoleRead(w, t, &t.read, call))
}

func (c *Coordinator) finishSoleRead(w *worker, t *task, read *round.Read, call *replica.Call) bool {
	switch read.OnSoleResponse(statusOf(call)) {
	case round.ApplyRead:
		return c.applyRead(w, t, read, call)
	case round.FailRead:
		return w.completeRead(t, unkai.Result{Status: unkai.Failed, Err: describeCallFailure(call)})
	}
	return false
}

// applyRead applies a direct read to the record in call.
func (c *Coordinator) applyRead(w *worker, t *task, read *round.Read, call *replica.Call) bool {
	found := &call.Found
	isKnown := call.HasKnownValue()
	if t.op.Quota > 0 && call.IsValueOmitted() && !isKnown {
		return w.completeRead(t, w.budget.Defer(t.op, found.ValueLen))
	}
	env := command.Env{Now: w.now, MaxValueLen: c.cfg.MaxValue}
	var item unkai.Item
	isFlushed := loadVisibleItem(&item, &read.Visibility, &found.Record)
	var effect command.Effect
	if top := read.Topology(); groupcmd.Handles(top, t.op) {
		effect = readFromGroup(groupcmd.Env{Env: env, Topology: top}, item, t)
	} else {
		effect, _ = env.ApplyInPlace(&item, t.op, t.result, nil)
	}
	// A read changes an item that has expired, and storing that change needs a round.
	if read.OnEffect(effect.Changed) == round.StartRound {
		*t.result = unkai.Result{}
		// The round reads the key again. Save the access metadata from before this read.
		t.hasSavedAccess = true
		t.fetched = found.Fetched
		t.accessed = found.LastAccess
		return false
	}
	if t.op.NoValue {
		t.result.Item.Value = nil // The value aliases the call's buffer, which is reused
	}
	if t.follower != nil && t.op.UsesGroup() {
		t.group = newSharedGroup(groupcmd.Env{Env: env, Topology: read.Topology()}, item, t)
	}
	if t.result.Status == unkai.OK && !t.op.UsesGroup() {
		t.result.HasKnownValue = isKnown
		t.result.Ballot, t.result.Epoch = found.Record.Ballot, found.Record.Epoch
	}
	t.result.Flushed = isFlushed
	t.result.Hold = t.hold
	t.result.Fetched = found.Fetched
	t.result.Accessed = found.LastAccess
	t.state = taskDone
	w.onTaskDone(t)
	return true
}

// readFromGroup takes the record by value, which keeps the item of an ordinary read on the stack.
func readFromGroup(env groupcmd.Env, record unkai.Item, t *task) command.Effect {
	effect, _ := env.Apply(&record, t.op, t.result, nil)
	return effect.Effect
}

// completeRead ends a task that is in no round. It returns true, so that its callers can return it.
func (w *worker) completeRead(t *task, res unkai.Result) bool {
	*t.result = res
	t.state = taskDone
	w.onTaskDone(t)
	return true
}

// continueRead runs after replicas have responded to the direct read t. If served is false, it
// queues t for a round.
func (w *worker) continueRead(t *task, served bool) {
	if !served {
		w.c.queueTask(w, t)
	}
	w.startFollowers(t, served)
}

// startQuorumRead reads the item from the nearest replica, and only versions from the rest of a quorum.
func (c *Coordinator) startQuorumRead(w *worker, t *task) bool {
	route := t.read.Route
	replicas := c.replicasOf(route)
	avoided := findOptional(replicas, route)
	live := replicas.Up &^ avoided
	source := c.pickValueSource(route, live&route.Write.Current.Members)
	if source < 0 && c.selfIndex(route) >= 0 {
		return false
	}
	if source < 0 {
		return w.completeRead(t, unkai.Result{Status: unkai.Failed, Err: ErrNotReplica})
	}
	members := c.pickReadQuorum(route, live, source, t.hash)
	q := c.newQuorumCall(w, route, methodRead)
	q.task = t
	q.hasQuota = t.op.Quota > 0
	q.tally = t.read.StartTally(avoided)
	q.addReads(members, quorum.Mask(0).With(source))
	t.quorumCall = q
	w.beginDirectRead(t)
	w.scheduleHedge(q, members)
	if c.sendReads(q, members) {
		return w.finishQuorumRead(q)
	}
	return true
}

// addReads counts requests that the caller is about to send. The caller holds q.mu if a request is in flight.
func (q *quorumCall) addReads(members, withValue quorum.Mask) {
	q.tally.AddReads(members, withValue)
	q.pending += members.Count()
}

// tryAddReads is addReads for a call in flight. It fails if the leader has a notification to handle first.
func (q *quorumCall) tryAddReads(members, withValue quorum.Mask) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isDecided {
		return false
	}
	q.addReads(members, withValue)
	return true
}

// sendReads sends the requests that addReads has counted. It reports whether it has decided the call.
func (c *Coordinator) sendReads(q *quorumCall, members quorum.Mask) bool {
	t := q.task
	bucket := c.space.Bucket(t.hash)
	withValue := q.tally.ValueSources()
	return q.sendRequests(members, func(req *request) {
		req.Epoch = q.route.Epoch
		req.Bucket = bucket
		req.Hash = t.hash
		req.Key = t.op.Key
		req.ValueOf = t.knownVersion()
		req.Access = store.NoAccess
		req.NoValue = !withValue.Has(req.member) || !t.needsValue()
		if !req.NoValue {
			req.Access = store.AccessTimeOf(t.op, q.worker.now)
		}
	})
}

// finishQuorumRead continues a direct read whose quorum call is decided.
func (w *worker) finishQuorumRead(q *quorumCall) bool {
	c, t := w.c, q.task
	q.mu.Lock()
	action, member := t.read.OnTally(&q.tally)
	lastResponder := q.lastResponder
	t.hold = q.hold
	q.mu.Unlock()
	if action == round.ReadMore {
		return !c.readMore(q) || w.finishQuorumRead(q)
	}
	w.directReads--
	t.quorumCall = nil
	t.blocksKey = false
	t.timings.recordRoundTrip(q.route.Members[lastResponder])
	defer q.release()
	if action == round.StartRound {
		return c.redirectToCoordinator(w, t)
	}
	call := &q.requests[member].Call
	if v := call.Found.Record.Item.Value; len(v) > 0 && !t.op.NoValue {
		start := len(w.batch.Values)
		w.batch.Values = append(w.batch.Values, v...)
		call.Found.Record.Item.Value = w.batch.Values[start:len(w.batch.Values):len(w.batch.Values)]
	}
	return c.applyRead(w, t, &t.read, call) || c.redirectToCoordinator(w, t)
}

// readMore contacts the remaining members after the first ones disagreed or failed. It reports whether it has
// decided the call again.
func (c *Coordinator) readMore(q *quorumCall) bool {
	// If the coordinator's own replica is stale, it reads the key in a round, which repairs it.
	missing, _ := q.missingValue()
	op := q.task.op
	members, withValue := c.planMoreReads(q, missing && !c.isCoordinator(op.Key, &op.Placement))
	q.mu.Lock()
	q.isDecided = false
	q.addReads(members, withValue)
	q.mu.Unlock()
	return c.sendReads(q, members)
}

// redirectToCoordinator fails a read with ErrNeedsCoordinator unless this node is the key's
// coordinator, and reports whether it did. A round here would take the turn from the
// coordinator. Op.NoRedirect lets another replica run the round, because the coordinator has not run it.
// A stalled node, which cannot acknowledge writes in time, ignores NoRedirect. It may be unable to adopt the
// current topology.
func (c *Coordinator) redirectToCoordinator(w *worker, t *task) bool {
	if t.op.NoRedirect && !c.isStalled(c.cfg.Self) && c.selfIndex(c.cfg.Topology().Locate(t.op).Route) >= 0 {
		return false
	}
	if c.isCoordinator(t.op.Key, &t.op.Placement) {
		return false
	}
	return w.completeRead(t, unkai.Result{Status: unkai.Failed, Err: ErrNeedsCoordinator})
}
