package coordinator

import (
	"math/bits"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// startDirectRead serves a read without a round, now or when the replicas respond. It returns false
// if the read needs a round, for example because it changes the item or the epoch is stale.
func (c *Coordinator) startDirectRead(w *worker, t *task) bool {
	top := c.cfg.Topology()
	bucket := c.space.Bucket(t.hash)
	route := top.Route(bucket)
	if len(route.Members) > 1 || route.Members[0] != c.cfg.Self {
		isExpiration := t.op.Background && t.op.NoValue && c.isCoordinator(t.op.Key, &t.op.Placement)
		return !isExpiration && c.startQuorumRead(w, t, top, route) // The sweeper's reads nearly always need a round
	}
	call := w.call
	call.Epoch, call.Bucket, call.Hash, call.Key, call.NoValue = route.Epoch, bucket, t.hash, t.op.Key, !t.needsValue()
	call.Access, call.Buf, call.Done, call.Tag = store.AccessTimeOf(t.op, w.now), w.batch.Values, w, t.index
	if !w.readLocalWithinBudget(call, t.op.Quota) {
		w.call = new(replica.Call) // The replica owns call until it responds
		w.beginDirectRead(t)
		return true
	}
	if call.Status == replica.OK {
		w.batch.Values = call.Buf
	}
	return c.finishDirectRead(w, t, top, call)
}

// finishDirectRead completes a direct read with the record in call. It returns false if the read
// needs a round.
func (c *Coordinator) finishDirectRead(w *worker, t *task, top *topology.View, call *replica.Call) bool {
	if call.Status == replica.Fenced {
		return false
	}
	if call.Status != replica.OK {
		return w.completeRead(t, failureResult(call))
	}
	if t.op.Quota > 0 && call.IsValueOmitted() {
		return w.completeRead(t, DeferredResult(call.Found.ValueLen))
	}
	env := command.Env{Now: w.now, MaxValueLen: c.cfg.MaxValue}
	var item unkai.Item
	isFlushed := loadVisibleItem(&item, top, t.op.Key, &call.Found.Record)
	if effect, _ := env.ApplyInPlace(&item, t.op, t.result, nil); effect.Changed {
		*t.result = unkai.Result{}
		// The round reads the key again. Save the access metadata from before this read.
		t.hasSavedAccess, t.fetched, t.accessed = true, call.Found.Fetched, call.Found.LastAccess
		return false
	}
	if t.op.NoValue {
		t.result.Item.Value = nil // The value aliases the call's buffer, which is reused
	}
	t.result.Flushed = isFlushed
	t.result.Fetched, t.result.Accessed = call.Found.Fetched, call.Found.LastAccess
	t.state = taskDone
	w.onTaskDone(t)
	return true
}

// completeRead ends a direct read with res. It returns true, so that its callers can return it.
func (w *worker) completeRead(t *task, res unkai.Result) bool {
	*t.result, t.state = res, taskDone
	w.onTaskDone(t)
	return true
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
	top := w.c.cfg.Topology()
	t.blocksKey = false
	w.continueRead(t, call.Epoch == top.Route(call.Bucket).Epoch && w.c.finishDirectRead(w, t, top, call))
}

// continueRead runs after replicas have responded to the direct read t. If served is false, it
// queues t for a round.
func (w *worker) continueRead(t *task, served bool) {
	if !served {
		t.state = taskQueued
		if r := w.c.joinRound(w.c.stripeFor(t.hash), t); r != nil {
			w.c.leadRound(w, r)
		}
	}
	w.startFollowers(t, served)
}

// startQuorumRead reads the item from the nearest replica, and only versions from the rest of a
// quorum. It returns false if the read needs a round.
func (c *Coordinator) startQuorumRead(w *worker, t *task, top *topology.View, route *topology.Route) bool {
	avoided := c.avoidedMembers(route)
	live := c.liveMembers(route) &^ avoided
	source := c.pickValueSource(route, live&route.Write.Current.Members)
	if source < 0 && c.selfIndex(route) >= 0 {
		return false
	}
	if source < 0 {
		return w.completeRead(t, unkai.Result{Status: unkai.Failed, Err: ErrNotReplica})
	}
	q := c.newQuorumCall(w, route, register.Confirming)
	q.top = top
	q.avoided = avoided
	q.hasQuota = t.op.Quota > 0
	q.task, q.wantItem, t.quorumCall = t, quorum.Mask(0).With(source), q
	w.beginDirectRead(t)
	members := c.pickReadQuorum(route, live, source, t.hash)
	w.scheduleHedge(q, members)
	if c.sendReads(q, members) {
		return w.finishQuorumRead(q)
	}
	return true
}

// sendReads reads the item from the members in q.wantItem, and only the version from the other
// members. It reports whether q was decided synchronously.
func (c *Coordinator) sendReads(q *quorumCall, members quorum.Mask) bool {
	t := q.task
	bucket := c.space.Bucket(t.hash)
	return q.sendRequests(members, func(req *request) {
		req.Epoch, req.Bucket, req.Hash, req.Key = q.route.Epoch, bucket, t.hash, t.op.Key
		req.Access, req.NoValue = store.NoAccess, !q.wantItem.Has(req.member) || !t.needsValue()
		if !req.NoValue {
			req.Access = store.AccessTimeOf(t.op, q.worker.now)
		}
	})
}

// finishQuorumRead continues a direct read whose quorum call is decided. It returns false if the
// caller must start a round for it.
func (w *worker) finishQuorumRead(q *quorumCall) bool {
	c, t := w.c, q.task
	if !q.isChosen() && q.fenced == 0 && c.retryQuorumRead(q) {
		return true
	}
	w.directReads--
	t.quorumCall, t.blocksKey = nil, false
	t.timings.recordRoundTrip(q)
	defer q.release()
	withItem := q.votes.Yes & q.wantItem
	if !q.isChosen() || withItem == 0 || q.fenced != 0 {
		return c.redirectToCoordinator(w, t)
	}
	call := &q.requests[bits.TrailingZeros64(uint64(withItem))].Call
	if v := call.Found.Record.Item.Value; len(v) > 0 && !t.op.NoValue {
		start := len(w.batch.Values)
		w.batch.Values = append(w.batch.Values, v...)
		call.Found.Record.Item.Value = w.batch.Values[start:len(w.batch.Values):len(w.batch.Values)]
	}
	return c.finishDirectRead(w, t, q.top, call) || c.redirectToCoordinator(w, t)
}

// redirectToCoordinator fails a read with ErrNeedsCoordinator unless this node is the key's
// coordinator, and reports whether it did. A round here would take the turn from the
// coordinator. A stalled node ignores NoRedirect, because it may be unable to adopt the current topology.
func (c *Coordinator) redirectToCoordinator(w *worker, t *task) bool {
	if t.op.NoRedirect && !c.isStalled(c.cfg.Self) && c.selfIndex(c.cfg.Topology().Locate(t.op).Route) >= 0 {
		return false
	}
	return !c.isCoordinator(t.op.Key, &t.op.Placement) && w.completeRead(t, unkai.Result{Status: unkai.Failed, Err: ErrNeedsCoordinator})
}

// isCoordinator reports whether this node currently coordinates the key.
func (c *Coordinator) isCoordinator(key []byte, cache *unkai.Placement) bool {
	top := c.cfg.Topology()
	isUp := func(id unkai.NodeID) bool { return id == c.cfg.Self || c.isAlive(id) }
	place := top.LocateKey(key, cache)
	if id := top.Coordinator(place, func(id unkai.NodeID) bool { return isUp(id) && !c.isSlow(id) }); id != 0 {
		return id == c.cfg.Self
	}
	return top.Coordinator(place, isUp) == c.cfg.Self
}

// retryQuorumRead contacts the remaining members after the first ones disagreed or failed. It
// reports whether the caller must wait for their responses.
func (c *Coordinator) retryQuorumRead(q *quorumCall) bool {
	if q.unsentMembers() == 0 {
		return false
	}
	// If the coordinator's own replica is stale, it reads the key in a round, which repairs it.
	missing, _ := q.missingValue()
	q.reopen()
	return !c.readUnsentMembers(q, missing && !c.isCoordinator(q.task.op.Key, &q.task.op.Placement))
}
