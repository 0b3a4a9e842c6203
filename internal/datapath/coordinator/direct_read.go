package coordinator

import (
	"slices"
	"sync/atomic"

	"unkai/internal/core/command"
	"unkai/internal/core/groupcmd"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file executes the actions of a round.Read. Its functions return false if the read needs a round, and true if
// the read has ended or waits for replicas.
//
// Only a batch's worker accesses its direct reads. It reads the local replica itself, and gets one event for the
// response of each other node (messages.go). A read therefore needs no lock, call or event of its own.

// directRead is a read that waits for replicas.
type directRead struct {
	round.Read
	task  *task // Nil once the read has ended
	tally round.Tally
	found store.ReadResult // The response of the tally's holder. Its value is in the batch.
	hold  hold.Tag         // Of all responses so far
	last  kv.NodeID        // The replica that responded last
}

// startDirectRead serves a read without a round, now or when the replicas respond. Such a direct read
// succeeds if a write quorum holds the same version. Any node or gateway can run it.
func (w *worker) startDirectRead(t *task) bool {
	c := w.c
	top := c.cfg.Topology()
	route := top.Route(c.space.Bucket(t.hash))
	read := round.NewRead(top, route, t.op.Key)
	if !c.isSoleReplica(route) {
		isExpiration := t.op.Background && t.op.NoValue && c.isCoordinator(t.op.Key, &t.op.Placement)
		return !isExpiration && w.startQuorumRead(t, &read) // The sweeper's reads nearly always need a round
	}
	call := w.newReadCall(t, route.Epoch, true /* withValue */)
	if !w.readLocal(t, call, len(w.reads)) {
		w.beginDirectRead(t, &read)
		return true
	}
	if t.op.NoValue { // The read may have loaded the value anyway, but the batch need not keep it
		call.Buf = call.Buf[:len(w.batch.Values)]
	}
	w.batch.Values = call.Buf
	return w.finishSoleRead(t, &read, call)
}

// newReadCall returns the request of a direct read to one replica. It is valid until the next call.
func (w *worker) newReadCall(t *task, epoch kv.Epoch, withValue bool) *replica.Call {
	call := w.call
	call.Epoch = epoch
	call.Bucket = w.c.space.Bucket(t.hash)
	call.Hash = t.hash
	call.Key = t.op.Key
	call.ValueOf = t.knownVersion()
	call.NoValue = !withValue || !t.needsValue()
	call.Access = store.NoAccess
	if !call.NoValue {
		call.Access = store.AccessTimeOf(t.op, w.now)
	}
	return call
}

// readLocal sends a call of w.reads[index] to the local replica, and reports whether it has completed. call.Buf then
// extends the batch's values. If the value exceeds the budget, the call gets only its size.
func (w *worker) readLocal(t *task, call *replica.Call, index int) (isDone bool) {
	call.Buf = w.batch.Values
	call.Done = w
	call.Tag = index
	call.MaxValueLen = 0
	hasQuota := t.op.Quota > 0
	if hasQuota {
		call.LimitValue(int(w.budget.left.Load()))
	}
	isDone = w.c.cfg.Local.Read(call)
	if hasQuota {
		w.budget.take(call.ValueCost(isDone))
	}
	if !isDone {
		w.call = new(replica.Call) // The replica owns call until it responds
		w.pendingResponses++
		w.scheduleHedge(0)
	} else if call.Found.Unsynced { // The replica has moved the value to its own buffer, and the fsync has just ended
		call.Buf = w.batch.Values
	}
	return isDone
}

// OnCallDone passes on the response to a read of the local replica that has waited for an fsync.
func (w *worker) OnCallDone(call *replica.Call) { w.postEvent(event{localRead: call}) }

// onReadResponse continues a direct read after a replica has responded.
func (w *worker) onReadResponse(r *directRead, from kv.NodeID, call *replica.Call) {
	t := r.task
	if t == nil || atomic.LoadUint32(&t.state) == taskAbandoned {
		return
	}
	if w.c.isSoleReplica(r.Route) {
		r.end()
		w.continueRead(t, w.finishSoleRead(t, &r.Read, call))
		return
	}
	if w.recordResponse(r, from, call) {
		r.found.Record.Item.Value = w.batch.Keep(r.found.Record.Item.Value)
	}
	w.continueRead(t, w.advanceRead(r))
}

func (w *worker) finishSoleRead(t *task, read *round.Read, call *replica.Call) bool {
	switch read.OnSoleResponse(statusOf(call)) {
	case round.ApplyRead:
		return w.applyRead(t, read, &call.Found, 0)
	case round.FailRead:
		return w.completeRead(t, kv.Result{Status: kv.Failed, Err: describeCallFailure(call)})
	}
	return false
}

// applyRead applies a direct read to the chosen record. The other replicas have reported the holds of tag.
func (w *worker) applyRead(t *task, read *round.Read, found *store.ReadResult, tag hold.Tag) bool {
	// A replica omits a value that the caller already has (isKnown), or that exceeds the read's budget (isOmitted).
	isKnown := t.knowsValueOf(found)
	isOmitted := len(found.Record.Item.Value) < found.ValueLen && !isKnown
	if isOmitted && t.op.Quota > 0 {
		return w.completeRead(t, w.budget.Defer(t.op, found.ValueLen))
	}
	if isOmitted && t.needsValue() { // It exceeds the largest budget of a message
		return false
	}
	env := command.Env{Now: w.now, MaxValueLen: w.c.cfg.MaxValue}
	var item kv.Item
	isFlushed := loadVisibleItem(&item, &read.Visibility, &found.Record)
	var effect command.Effect
	if top := read.Topology(); groupcmd.Handles(top, t.op) {
		effect = readFromGroup(groupcmd.Env{Env: env, Topology: top}, item, t)
	} else {
		effect, _ = env.ApplyInPlace(&item, t.op, t.result, nil)
	}
	// A read changes an item that has expired, and storing that change needs a round.
	if read.OnEffect(effect.Changed) == round.StartRound {
		*t.result = kv.Result{}
		// The round reads the key again. Save the access metadata from before this read.
		t.hasSavedAccess = true
		t.fetched = found.Fetched
		t.accessed = found.LastAccess
		return false
	}
	if t.op.NoValue {
		t.result.Item.Value = nil // The batch does not keep the value
	}
	// The later reads of this group look up their own keys in the same record, so keep it for them.
	if t.follower != nil && t.op.UsesGroup() {
		t.group = newSharedGroup(groupcmd.Env{Env: env, Topology: read.Topology()}, item, t)
	}
	if t.result.Status == kv.OK && !t.op.UsesGroup() {
		t.result.HasKnownValue = isKnown
		t.result.Ballot, t.result.Epoch = found.Record.Ballot, found.Record.Epoch
	}
	t.result.Flushed = isFlushed
	t.result.Hold = tag
	t.result.Fetched = found.Fetched
	t.result.Accessed = found.LastAccess
	t.state = taskDone
	w.onTaskDone(t)
	return true
}

// readFromGroup takes the record by value, which keeps the item of an ordinary read on the stack.
func readFromGroup(env groupcmd.Env, record kv.Item, t *task) command.Effect {
	effect, _ := env.Apply(&record, t.op, t.result, nil)
	return effect.Effect
}

// completeRead ends a task that is in no round. It returns true, so that its callers can return it.
func (w *worker) completeRead(t *task, res kv.Result) bool {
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
func (w *worker) startQuorumRead(t *task, read *round.Read) bool {
	c, route := w.c, read.Route
	replicas := c.replicasOf(route)
	avoided := findOptional(replicas, route)
	live := replicas.Up &^ avoided
	source := c.pickValueSource(route, live&route.Write.Current.Members)
	// If no live replica can supply the value, a replica of the key tries a round. Any other process fails the read,
	// and its router then sends it to a replica.
	if source < 0 && c.selfIndex(route) >= 0 {
		return false
	}
	if source < 0 {
		return w.completeRead(t, kv.Result{Status: kv.Failed, Err: ErrNotReplica})
	}
	r := w.beginDirectRead(t, read)
	r.tally = read.StartTally(avoided)
	w.sendReads(r, c.pickReadQuorum(route, live, source, t.hash), quorum.Mask(0).With(source))
	return w.advanceRead(r)
}

// sendReads reads the key from more members. Those in withValue also return the value. The requests to other nodes
// wait for flushMessages.
func (w *worker) sendReads(r *directRead, members, withValue quorum.Mask) {
	t := r.task
	r.tally.AddReads(members, withValue)
	for i, id := range r.Route.Members {
		if !members.Has(i) {
			continue
		}
		call := w.newReadCall(t, r.Route.Epoch, withValue.Has(i))
		if id != w.c.cfg.Self {
			w.queueRead(id, t, call)
		} else if w.readLocal(t, call, t.read) && w.recordResponse(r, id, call) {
			w.batch.Values = call.Buf
		}
	}
}

// recordResponse adds a response to the tally. It reports whether the response is now in r.found, in which case the
// caller must keep its value.
func (w *worker) recordResponse(r *directRead, from kv.NodeID, call *replica.Call) bool {
	member := slices.Index(r.Route.Members, from)
	resp := w.c.observeResponse(call, from, r.Route)
	r.tally.Record(member, &resp)
	r.last = from
	if call.Status != replica.OK {
		return false
	}
	r.hold = hold.Merge(r.hold, call.Hold)
	if r.tally.Holder() != member {
		return false
	}
	r.found = call.Found
	return true
}

// advanceRead executes the read's actions for as long as its tally is decided.
func (w *worker) advanceRead(r *directRead) bool {
	c, t := w.c, r.task
	for r.tally.IsDecided() {
		action := r.OnTally(&r.tally)
		if action == round.ReadMore {
			// If the coordinator's own replica is stale, it reads the key in a round, which repairs it.
			w.readMore(r, !r.tally.HasNewestValue() && !c.isCoordinator(t.op.Key, &t.op.Placement))
			continue
		}
		r.end()
		t.timings.recordRoundTrip(r.last)
		if action == round.ApplyRead && w.applyRead(t, &r.Read, &r.found, r.hold) {
			return true
		}
		return c.redirectToCoordinator(w, t)
	}
	return true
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
	return w.completeRead(t, kv.Result{Status: kv.Failed, Err: ErrNeedsCoordinator})
}
