package coordinator

import (
	"time"

	"unkai/internal/core/round"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file executes the actions that send messages to the replicas. The driver's leader calls its functions from
// actions.go. They return true if the round can continue at once, and false if it must wait.
//
// startPhase sends a Prepare, an Accept, a Confirm or an Offer. driver.await then records the awaited event without
// blocking. During the wait, a batch that times out may abandon its operations. If it is the leader's batch, the
// leader detaches, and a new goroutine finishes the round. Once the responses decide the phase, onTally passes
// their tally to the round. resumePhase continues the phase if the round needs another response (Await), or sends
// the Accept to more replicas (CompleteAccept).

// startPhase sends the requests of a Confirm, a Prepare, an Offer or an Accept.
func (c *Coordinator) startPhase(w *worker, d *driver) bool {
	action := d.state.Action()
	request := d.state.Request()
	// A durable upper bound on the ballots keeps this node from repeating one after a restart.
	if err := c.reserved.reserveBallot(request.Ballot); err != nil {
		return d.abort(err)
	}
	m := methodAccept
	switch action {
	case round.Confirm:
		m = methodRead
	case round.Prepare:
		m = methodPrepare
		d.preparedAt = time.Now()
		c.counters.prepared.Add(1)
	default:
		// If this node's replica is migrating away, the accept goes to the remaining replicas first (round/accept.go).
		if request.To != d.state.View().AllMembers() {
			d.stageValue()
		}
	}
	// The bucket's next coordinator learns this ballot in a handover, so that it can choose higher ones.
	d.turn.RecordBallot(max(request.Ballot, request.NextBallot))

	previous := d.lastPhase // The proposal's value may be in its buffers
	q := c.newQuorumCall(w, d.state.View().Route, m)
	q.driver = d
	q.key = append(q.key[:0], d.key...)
	q.tally = d.state.StartTally()
	q.pending = request.To.Count()
	d.lastPhase = q
	isDecided := q.sendRequests(w, request.To)
	if previous != nil {
		previous.release()
	}
	return d.await(awaitsTally, isDecided)
}

// stageValue copies the proposal's value, because its batch may time out before CompleteAccept.
func (d *driver) stageValue() {
	d.staged = append(d.staged[:0], d.proposal.item.Value...)
	d.proposal.item.Value = d.staged
}

// resumePhase executes CompleteAccept and Await. The next notification goes to w, because the phase's first leader
// may have detached.
func (c *Coordinator) resumePhase(w *worker, d *driver) bool {
	q := d.lastPhase
	request := d.state.Request()
	sendsMore := d.state.Action() == round.CompleteAccept
	d.await(awaitsTally, false /* hasHappened */) // The local accept may block
	q.mu.Lock()
	q.worker = w
	d.state.ResumeTally(&q.tally, &q.examined)
	if sendsMore {
		q.pending += request.To.Count()
	}
	isDecided := q.tally.IsDecided()
	q.isDecided = isDecided
	q.mu.Unlock()
	if sendsMore && q.sendRequests(w, request.To) {
		return true
	}
	return isDecided
}

// fillRequest initializes the call to one member for the round's current action. IsNewKey means that the
// coordinator has no value for the key. It lets a replica without a record skip the fsync of its promise, and it
// turns an Accept into an Offer.
func (d *driver) fillRequest(req *request) {
	request := d.state.Request()
	d.addressCall(&req.Call, req.parent.key)
	req.Access = store.NoAccess
	req.NoValue = false
	switch d.state.Action() {
	case round.Confirm:
		req.NoValue = !request.WantsValue
	case round.Prepare:
		req.Ballot = request.Ballot
		req.ValueOf = replica.Version(request.ValueOf)
		req.Reserved = request.UsesReserve
		req.IsNewKey = request.MayStayInMemory
	default:
		d.fillAccept(&req.Call)
		req.IsNewKey = d.state.Action() == round.Offer
	}
}

// fillAccept makes a call propose the round's item.
func (d *driver) fillAccept(call *replica.Call) {
	request := d.state.Request()
	call.Ballot = request.Ballot
	call.NextBallot = request.NextBallot
	call.Reserved = request.UsesReserve
	call.Item = d.proposal.item
	call.Fetched = d.proposal.fetched
	call.Accessed = d.proposal.accessed
	call.ValueOf = replica.Version(request.ValueOf)
	call.Patch = nil
	if !call.ValueOf.IsZero() {
		call.Item.Value = nil
	} else if !d.proposal.patchBase.IsZero() && d.state.MayOmitValue() {
		call.ValueOf, call.Patch = d.proposal.patchBase, d.patch
	}
}

// onTally reports the responses of a decided phase.
func (d *driver) onTally() bool {
	q := d.lastPhase
	q.mu.Lock()
	q.examined = q.tally // The round reads a copy, because later responses still change q.tally
	d.failure.replicaErr = q.err
	d.hold = hold.Merge(d.hold, q.hold)
	lastResponder := q.lastResponder
	q.mu.Unlock()

	// mayBePurged means that the local replica has agreed to purge the key since the round read it.
	d.state.OnTally(&q.examined, d.mayBePurged.Load())
	if action := d.state.Action(); action != round.CompleteAccept && action != round.Await {
		d.timings.recordRoundTrip(q.route.Members[lastResponder])
	}
	if d.state.Cause() == round.NoQuorum {
		d.failure.isFenced = q.examined.IsFenced()
		d.failure.isOutbid = q.examined.IsOutbid(d.state.Ballot())
	}
	return true
}
