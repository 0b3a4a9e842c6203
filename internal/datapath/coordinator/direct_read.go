package coordinator

import (
	"math/bits"
	"slices"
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
		return c.startQuorumRead(w, t, route)
	}
	call := w.call
	call.Epoch, call.Bucket, call.Hash, call.Key, call.NoValue = route.Epoch, bucket, t.hash, t.op.Key, false
	call.Access, call.Buf, call.Done, call.Tag = accessTime(t.op, w.now), w.batch.Values, w, t.index
	if !c.cfg.Local.Read(call) {
		w.call = new(replica.Call) // The replica owns call until it responds
		w.directReads++
		t.state = taskInFlight
		return true
	}
	if call.Status == replica.OK {
		w.batch.Values = call.Buf
	}
	return c.finishDirectRead(w, t, top, call)
}

// finishDirectRead completes a direct read with the record in call. It returns false if the read
// needs a round.
func (c *Coordinator) finishDirectRead(w *worker, t *task, top *topology.Topology, call *replica.Call) bool {
	if call.Status == replica.Fenced {
		return false
	}
	if call.Status != replica.OK {
		*t.result = failureResult(call)
		t.state = taskDone
		w.onTaskDone(t)
		return true
	}
	env := command.Env{Now: w.now, MaxValueLen: c.cfg.MaxValue}
	item := visibleItem(top, &call.Found.Record)
	if effect, _ := env.ApplyInPlace(&item, t.op, t.result, nil); effect.Changed {
		*t.result = unkai.Result{}
		// The round reads the key again. Save the access metadata from before this read.
		t.hasSavedAccess, t.fetched, t.accessed = true, call.Found.Fetched, call.Found.LastAccess
		return false
	}
	if t.op.NoValue {
		t.result.Item.Value = nil // The value aliases the call's buffer, which is reused
	}
	t.result.Flushed = isFlushedItem(top, &call.Found.Record)
	t.result.Fetched, t.result.Accessed = call.Found.Fetched, call.Found.LastAccess
	t.state = taskDone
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
	if top := w.c.cfg.Topology(); call.Epoch == top.Route(call.Bucket).Epoch && w.c.finishDirectRead(w, t, top, call) {
		return
	}
	w.fallBackToRound(t)
}

func (w *worker) fallBackToRound(t *task) {
	t.state = taskQueued
	if r := w.c.joinRound(w.c.stripeFor(t.hash), t); r != nil {
		w.c.leadRound(w, r)
	}
}

// hasPendingRead reports whether one of the first started tasks is an in-flight read of t's key.
func (w *worker) hasPendingRead(t *task, started int) bool {
	for i := range started {
		if other := &w.tasks[i]; other.hash == t.hash && atomic.LoadUint32(&other.state) == taskInFlight && command.IsReadOnly(other.op) {
			return true
		}
	}
	return false
}

// startQuorumRead reads the item from the local replica, or from the first live replica if this
// node has none. It reads only versions from the rest of a quorum. It returns false if the read
// needs a round.
func (c *Coordinator) startQuorumRead(w *worker, t *task, route *topology.Route) bool {
	from := c.selfIndex(route)
	remoteOnly := from < 0
	if remoteOnly {
		from = slices.IndexFunc(route.CurrentReplicas(), c.isAlive)
	}
	if from < 0 {
		*t.result = unkai.Result{Status: unkai.Failed, Err: ErrNotReplica}
		t.state = taskDone
		w.onTaskDone(t)
		return true
	}
	q := c.newQuorumCall(w, route, register.Confirming)
	q.task, q.wantItem, q.remoteOnly = t, quorum.Mask(0).With(from), remoteOnly
	t.state = taskInFlight
	t.quorumCall = q
	w.directReads++
	if c.sendReads(q, c.pickReadQuorum(route, from), t.op.Key, t.hash, accessTime(t.op, w.now)) {
		return w.finishQuorumRead(q)
	}
	return true
}

// sendReads reads the item from the members in q.wantItem, and only the version from the other
// members. It reports whether q was decided synchronously.
func (c *Coordinator) sendReads(q *quorumCall, members quorum.Mask, key []byte, hash uint64, accessedAt store.AccessTime) bool {
	bucket := c.space.Bucket(hash)
	return q.sendRequests(members, func(req *request) {
		req.Epoch, req.Bucket, req.Hash, req.Key = q.route.Epoch, bucket, hash, key
		req.Access, req.NoValue = store.NoAccess, !q.wantItem.Has(req.member)
		if !req.NoValue {
			req.Access = accessedAt
		}
	})
}

// sendExtraReads reads from additional members. A node without a local replica also requests the
// item from them, because the slow replica may be the one that was to supply it.
func (c *Coordinator) sendExtraReads(q *quorumCall, members quorum.Mask) bool {
	if q.remoteOnly {
		q.wantItem |= members
	}
	return c.sendReads(q, members, q.task.op.Key, q.task.hash, store.NoAccess)
}

// pickReadQuorum returns member from and enough other live members to show that a version is
// chosen. It picks the members whose IDs follow from's, wrapping around. A node's reads thus go to
// few peers and share messages, and the load stays even.
func (c *Coordinator) pickReadQuorum(route *topology.Route, from int) quorum.Mask {
	all := quorum.FirstN(len(route.Members))
	if route.Migrating {
		return all
	}
	required := max(route.Read.Current.Required, route.Write.Current.Required)
	members, dead := quorum.Mask(0).With(from), quorum.Mask(0)
	for members.Count() < required {
		remaining := all &^ members &^ dead
		if remaining == 0 {
			return all // Members that appear dead may still respond
		}
		if i := nextMemberByID(route.Members, from, remaining); c.isAlive(route.Members[i]) {
			members = members.With(i)
		} else {
			dead = dead.With(i)
		}
	}
	return members
}

// nextMemberByID returns the candidate whose node ID follows that of member from, wrapping around.
func nextMemberByID(ids []unkai.NodeID, from int, candidates quorum.Mask) int {
	next := -1
	for i, id := range ids {
		if candidates.Has(i) && (next < 0 || id-ids[from] < ids[next]-ids[from]) {
			next = i
		}
	}
	return next
}

// finishQuorumRead continues a direct read whose quorum call is decided. It returns false if the
// caller must start a round for it.
func (w *worker) finishQuorumRead(q *quorumCall) bool {
	c, t := w.c, q.task
	if !q.isChosen() && !q.fenced && c.readRemainingMembers(w, q) {
		return true
	}
	w.directReads--
	t.quorumCall = nil
	t.timings.recordRoundTrip(q)
	defer q.release()
	withItem := q.votes.Yes & q.wantItem
	if !q.isChosen() || withItem == 0 || q.fenced {
		return c.redirectToCoordinator(w, t, q.route)
	}
	call := &q.requests[bits.TrailingZeros64(uint64(withItem))].Call
	if v := call.Found.Record.Item.Value; len(v) > 0 && !t.op.NoValue {
		start := len(w.batch.Values)
		w.batch.Values = append(w.batch.Values, v...)
		call.Found.Record.Item.Value = w.batch.Values[start:len(w.batch.Values):len(w.batch.Values)]
	}
	return c.finishDirectRead(w, t, c.cfg.Topology(), call)
}

// redirectToCoordinator fails a read with ErrNeedsCoordinator unless this node is the key's first
// live replica, and reports whether it did. A round here would contend with the coordinator's
// rounds.
func (c *Coordinator) redirectToCoordinator(w *worker, t *task, route *topology.Route) bool {
	for _, id := range route.Members {
		if id == c.cfg.Self {
			return false
		}
		if c.isAlive(id) {
			break
		}
	}
	*t.result = unkai.Result{Status: unkai.Failed, Err: ErrNeedsCoordinator}
	t.state = taskDone
	w.onTaskDone(t)
	return true
}

// readRemainingMembers reads from the members that q has not contacted yet. It reports whether the
// caller must wait for their responses.
func (c *Coordinator) readRemainingMembers(w *worker, q *quorumCall) bool {
	remaining := quorum.FirstN(len(q.route.Members)) &^ q.sent
	if remaining == 0 {
		return false
	}
	q.reopen()
	return !c.sendExtraReads(q, remaining)
}
