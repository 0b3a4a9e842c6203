package coordinator

import (
	"errors"
	"time"

	"unkai"
	"unkai/internal/core/invariants"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

func (c *Coordinator) leadRound(w *worker, r *round) {
	w.roundsLed++
	r.leader = w
	r.resetForNewTasks()
	c.runRound(w, r)
}

func (r *round) resetForNewTasks() {
	clear(r.attempts)
	r.step, r.tries, r.traces, r.deadline, r.maxRejected, r.attempts = stepStart, 0, 0, time.Time{}, 0, r.attempts[:0]
	r.storesValue, r.useReserve, r.readsFullOnly = false, false, false
	r.rereads, r.sendsValue = false, false
	r.preparedAt = time.Time{}
}

// runRound advances a round until it ends or must wait. Each step function returns true to continue
// with r.step. It returns false if the round is waiting for an event, has ended or has a new
// leader; the caller must then not touch r.
func (c *Coordinator) runRound(w *worker, r *round) {
	for {
		if invariants.Enabled && r.leader != w {
			invariants.Fail("a worker runs a round that it does not lead")
		}
		var more bool
		switch r.step {
		case stepStart:
			more = c.readLocal(w, r)
		case stepLocalRead:
			more = c.onLocalRead(w, r)
		case stepLocalAccept:
			more = c.onLocalAccept(w, r)
		case stepRetryPrepare:
			more = c.retryPrepare(w, r)
		case stepLineage:
			more = c.onLineage(w, r)
		default:
			more = c.onQuorumResult(w, r)
		}
		if !more {
			return
		}
	}
}

// OnCallDone resumes the round after an asynchronous call to the local replica.
func (r *round) OnCallDone(*replica.Call) { r.wakeLeader() }

// wakeLeader resumes the round on its leader, or on a new goroutine if the leader has detached.
func (r *round) wakeLeader() {
	if !r.leader.postEvent(event{round: r}) {
		r.c.adoptRound(r)
	}
}

// adoptTopology makes the round use the current topology.
func (r *round) adoptTopology() topology.Place {
	r.top = r.c.cfg.Topology()
	place := r.top.LocateKey(r.key, &r.placement)
	r.route = place.Route
	r.minReplicas = r.top.MinWriteReplicas(place)
	r.self = r.c.selfIndex(r.route)
	return place
}

func (c *Coordinator) readLocal(w *worker, r *round) bool {
	place := r.adoptTopology()
	r.step, r.now = stepLocalRead, w.currentTime()
	if r.tries == 0 {
		r.timings = timings{startedAt: r.now}
	}
	call := &r.call
	if r.self < 0 {
		call.Status, call.Err = replica.Failed, ErrNotReplica
		return true
	}
	r.isPrimary = r.hasSingleReplica() || r.top.PrimaryCoordinator(place) == c.cfg.Self
	call.Epoch, call.Bucket, call.Hash, call.Key = r.route.Epoch, place.Bucket, r.hash, r.key
	s := c.stripeFor(r.hash)
	if s.laggingKey.Load() == r.hash {
		r.sendsValue = s.laggingKey.CompareAndSwap(r.hash, 0)
	}
	call.NoValue = r.mayOmitValue() && !r.rereads
	// With several replicas, every result depends on a quorum's durable responses and not on this read.
	call.AllowUnsynced = !r.hasSingleReplica()
	call.Access, call.Buf, call.Done = store.NoAccess, call.Buf[:0], r
	s.Lock()
	for t := r.queueHead; t != nil && call.Access == store.NoAccess; t = t.next {
		call.Access = store.AccessTimeOf(t.op, r.now)
		call.NoValue = call.NoValue && (!t.needsValue() || t.op.KnownBallot != 0)
	}
	r.proposer.MinCounter = max(s.minCounter, c.cfg.MinCounter, c.peerCounter(place.Bucket), register.ClockCounter(r.now))
	if r.isPrimary { // The primary outbids a ballot just promised to a fallback coordinator
		r.proposer.MinCounter = max(r.proposer.MinCounter, register.ClockCounter(r.now)+2*unkai.Stride)
	}
	s.Unlock()
	if r.hasSingleReplica() && r.serving == nil { // The record is too old for an operation that arrives later
		c.dequeueTasks(r)
	}
	r.mayBePurged.Store(false)
	if c.cfg.Local.Read(call) {
		return true
	}
	r.timings.readAt = readPending
	r.markInFlight()
	return false
}

// hasSingleReplica reports whether the key has only one replica.
func (r *round) hasSingleReplica() bool { return len(r.route.Members) == 1 }

// onLocalRead applies the tasks to the local record and selects the first phase: accept if phase 1
// can be skipped, confirm if nothing changed, and otherwise prepare. See runRound for the result.
func (c *Coordinator) onLocalRead(w *worker, r *round) bool {
	if r.timings.readAt == readPending {
		r.timings.readAt = c.cfg.Now()
	}
	call := &r.call
	if call.Status == replica.Fenced && r.tryRestart() {
		return true
	}
	if r.reclaimTasks(); r.serving == nil && (r.self < 0 || !r.hasSingleReplica()) {
		c.dequeueTasks(r)
	}
	if r.serving == nil { // All tasks have timed out
		return c.finishRound(w, r)
	}
	if r.mustReadAgain() {
		c.requeueTasks(r, r.serving)
		r.step, r.rereads = stepStart, true
		return true
	}
	if c.tryLeaveWorker(w, r) {
		return false
	}
	if call.Status != replica.OK && (call.Status != replica.Failed || r.self < 0 || r.hasSingleReplica()) {
		return c.failTasks(w, r, failureResult(call))
	}
	p := &r.proposer
	self, ok := r.top.Node(c.cfg.Self)
	if !ok {
		return c.failTasks(w, r, unkai.Result{Status: unkai.Failed, Err: ErrNotReplica})
	}
	p.Seat, p.Epoch = self.Seat, r.route.Epoch
	local := register.State{Promised: call.HighestBallot, Accepted: call.Found.Record.Ballot, Epoch: call.Found.Record.Epoch}
	if call.Status != replica.OK { // For example a corrupt record; rely on the other replicas
		local, call.Found = register.State{}, store.ReadResult{}
	}
	p.StartRound(local)
	p.ObserveBallot(r.maxRejected)
	if r.hasSingleReplica() {
		return c.acceptLocal(w, r)
	}
	s := c.stripeFor(r.hash)
	s.Lock()
	ownsKey := c.ownsKey(s, r, local)
	p.Lineage = s.lineageOf(r.hash)
	r.lineage = p.Lineage
	s.Unlock()
	if call.Status != replica.OK {
		return c.sendPrepare(w, r)
	}
	if ownsKey {
		p.ProposeAtNextBallot(local.Accepted, r.countersToUse())
	} else {
		p.ProposeBlind()
	}
	changed := c.applyTasks(w, r, &call.Found)
	if r.isOutOfBallots() {
		return c.failOrSplit(w, r, unkai.Result{Status: unkai.Failed, Err: errOutOfBallots})
	}
	needsFull := c.needsFullReplica(r)
	if needsFull && r.needsMoreSpace(&call.Found) {
		return c.failOrSplit(w, r, unkai.Result{Status: unkai.Failed, Err: errFull})
	}
	if changed && c.needsTurn(r) {
		if isHeld, more := c.acquireTurn(w, r); !isHeld {
			return more
		}
	}
	// Skip phase 1 if this node holds a piggybacked promise, or writes blindly without a rival.
	if changed && !needsFull && (ownsKey || r.isBlindWrite() && !c.mayHaveRival(r)) && c.hasLiveQuorum(r.route) && !c.lacksMinReplicas(r) {
		return c.sendAccept(w, r)
	}
	if changed && c.tryPromiseLocally(r) {
		return c.sendOffer(w, r)
	}
	p.Lineage = r.lineage // Nothing was proposed
	if !changed {
		p.Confirm()
		return c.sendConfirm(w, r)
	}
	// Run phase 1 even for a blind write if this node appears partitioned, or another coordinator may
	// be active. A failed prepare can be retried on another node, but a partly accepted write is in
	// doubt.
	return c.sendPrepare(w, r)
}

// acceptLocal applies the tasks and writes the result to the key's only replica.
func (c *Coordinator) acceptLocal(w *worker, r *round) bool {
	p := &r.proposer
	p.ProposeAlone(r.countersToUse())
	if !c.applyTasks(w, r, &r.call.Found) {
		return c.finishRound(w, r)
	}
	if r.isOutOfBallots() {
		return c.failOrSplit(w, r, unkai.Result{Status: unkai.Failed, Err: errOutOfBallots})
	}
	if err := c.reserved.reserveBallot(p.Ballot); err != nil {
		return c.failTasks(w, r, unkai.Result{Status: unkai.Failed, Err: err})
	}
	r.step = stepLocalAccept
	call := &r.call
	call.Ballot, call.NextBallot, call.Item, call.Fetched, call.Accessed = p.Ballot, 0, r.item, r.fetched, r.accessed
	call.ValueOf, call.Reserved = r.valueOf, r.storesValue && r.keepsValue
	call.IsConditional, call.Base = true, call.Found.Record.Ballot
	if call.Accessed == 0 {
		call.Accessed = uint32(r.now / 1000) // Saves the store a clock read
	}
	if c.cfg.Local.Accept(call) {
		return true
	}
	r.markInFlight()
	return false
}

// onLocalAccept handles the response to acceptLocal.
func (c *Coordinator) onLocalAccept(w *worker, r *round) bool {
	status := r.call.Status
	if status == replica.OK {
		return c.finishRound(w, r)
	}
	r.reclaimTasks()
	if status == replica.Fenced || status == replica.Rejected || errors.Is(r.call.Err, replica.ErrValueMissing) {
		r.maxRejected = max(r.maxRejected, r.call.HighestBallot) // A read does not show a promise in memory
		if r.tryRestart() {
			c.requeueTasks(r, r.serving)
			return true
		}
	}
	if status == replica.Unknown {
		c.releaseOwnership(r)
		return c.failTasks(w, r, failureResult(&r.call))
	}
	return c.failOrSplit(w, r, failureResult(&r.call))
}

// tryRestart counts a retry and rewinds the round to its first step. It returns false if the round
// is out of retries or time. It is for failures unrelated to the operations, such as a stale epoch
// or ballot.
func (r *round) tryRestart() bool {
	r.tries++
	if r.tries > maxTries || r.isPastDeadline() {
		return false
	}
	r.c.counters.retried.Add(1)
	r.step = stepStart
	return true
}

// isPastDeadline reports whether the round has retried for longer than the request timeout. The
// first call sets the deadline.
func (r *round) isPastDeadline() bool {
	now := time.Now()
	if r.deadline.IsZero() {
		r.deadline = now.Add(r.c.cfg.Timeout + TimeoutRoundTrips*r.c.farthestRoundTrip(r.route, r.c.allMembers(r)))
	}
	return now.After(r.deadline)
}

// startQuorumCall sends the current phase's request to members. It reports whether the call was
// decided synchronously.
func (c *Coordinator) startQuorumCall(w *worker, r *round, members quorum.Mask, fill func(*request)) bool {
	if invariants.Enabled && r.proposer.Phase != register.Confirming && r.proposer.Ballot.Counter() > c.reserved.upTo.Load() {
		invariants.Fail("ballot %v is sent before it is reserved", r.proposer.Ballot)
	}
	q := c.newQuorumCall(w, r.route, r.proposer.Phase)
	q.round, r.quorumCall, r.step, q.votes, q.minReplicas = r, q, stepQuorumResult, r.proposer.Votes, r.minReplicas
	if q.phase == register.Accepting {
		q.minReplicas = r.requiredReplicas()
	}
	if r.minReplicas == 0 {
		q.avoided = c.avoidedMembers(r.route)
	}
	q.key = append(q.key[:0], r.key...)
	decided := q.sendRequests(members, func(req *request) {
		r.fillRequest(req)
		fill(req)
	})
	if !decided {
		r.markInFlight()
	}
	return decided
}

// fillRequest sets the fields that all phases share.
func (r *round) fillRequest(req *request) {
	req.Epoch = r.route.Epoch
	req.Bucket = r.call.Bucket
	req.Hash = r.hash
	req.Key = req.parent.key
	req.NoValue = false
	req.Access = store.NoAccess
}

func (c *Coordinator) allMembers(r *round) quorum.Mask { return quorum.FirstN(len(r.route.Members)) }

// sendConfirm reads all replicas' versions to check that the local value is chosen.
func (c *Coordinator) sendConfirm(w *worker, r *round) bool {
	return c.startQuorumCall(w, r, c.allMembers(r), func(req *request) { req.NoValue = true })
}

// sendPrepare runs phase 1 with a new ballot.
func (c *Coordinator) sendPrepare(w *worker, r *round) bool {
	if c.needsTurn(r) {
		if isHeld, more := c.acquireTurn(w, r); !isHeld {
			return more
		}
	}
	r.proposer.Prepare()
	r.turn.RecordBallot(r.proposer.Ballot)
	r.preparedAt = time.Now()
	c.counters.prepared.Add(1)
	if !r.proposer.IsInDoubt() { // No proposal can take effect, so the tasks have modified nothing
		for t := r.serving; t != nil; t = t.next {
			t.modified = false
		}
	}
	if err := c.reserved.reserveBallot(r.proposer.Ballot); err != nil {
		return c.abortRound(w, r, err)
	}
	members, local := r.route.Prepare.Members(), r.localVersion()
	isNewKey := c.isNewKey(r)
	return c.startQuorumCall(w, r, members, func(req *request) {
		req.Ballot, req.Reserved, req.ValueOf = r.proposer.Ballot, r.canUseReserve(), local
		req.IsNewKey = isNewKey
	})
}

// sendAccept runs phase 2 for r.item.
func (c *Coordinator) sendAccept(w *worker, r *round) bool {
	if err := c.reserved.reserveBallot(r.proposer.Ballot); err != nil {
		return c.abortRound(w, r, err)
	}
	c.recordProposal(r)
	if remaining := remainingMembers(r.route); r.route.Migrating && (r.self < 0 || !remaining.Has(r.self)) {
		return c.startStagedAccept(w, r, remaining, false)
	}
	return c.startQuorumCall(w, r, c.allMembers(r), r.fillAccept)
}

// recordProposal records what later coordinators need to know of the next accept.
func (c *Coordinator) recordProposal(r *round) {
	p := &r.proposer
	r.turn.RecordBallot(p.Ballot.Heir())
	if r.lineage != p.Lineage { // Publish the lineage first: any coordinator that sees the value may request it
		r.lineage = p.Lineage
		s := c.stripeFor(r.hash)
		s.Lock()
		s.recordLineage(r.hash, p.Lineage)
		s.Unlock()
	}
}

func (r *round) fillAccept(req *request) {
	req.Ballot = r.proposer.Ballot
	req.NextBallot = r.proposer.Ballot.Heir()
	req.Item = r.item
	req.Fetched = r.fetched
	req.Accessed = r.accessed
	req.Reserved = r.canUseReserve()
	req.ValueOf = r.valueOf
}

// onQuorumResult handles the votes of a confirm, prepare or accept. With a quorum it finishes the
// round or, after a prepare, starts the next phase. Otherwise it retries or fails the tasks. See
// runRound for the result.
func (c *Coordinator) onQuorumResult(w *worker, r *round) bool {
	q, p := r.quorumCall, &r.proposer
	q.mu.Lock()
	p.Votes = q.votes
	q.mu.Unlock()
	p.Votes.RulesOutPurge = r.canRuleOutPurge()
	r.reclaimTasks()
	if q.isInFirstStage() && p.Votes.Yes != 0 {
		r.markInFlight()
		return c.sendSecondStage(w, r, q)
	}
	r.timings.recordRoundTrip(q)
	if r.isOutcomeUnknown(q) || r.mayBeRejectedByAll() {
		switch gotLate, mustWait := q.awaitStragglers(w, c.pickWitnesses(r)&^q.avoided); {
		case mustWait:
			r.markInFlight()
			return false
		case gotLate:
			return true
		}
	}
	defer q.release()
	r.quorumCall = nil
	switch p.Phase {
	case register.Confirming:
		if r.readsFullOnly {
			return c.finishFullRead(w, r, q)
		}
		if q.isChosen() && r.hasConfirmedLocalRecord() && !r.needsReplication(q) {
			return c.finishRound(w, r)
		}
		if q.route.Write.IsImpossible(q.fenced) { // A minority may stay in an older epoch for long
			return c.retryOrAbort(w, r, q)
		}
		p.ObserveBallot(p.Votes.MaxPromised)
		return c.sendPrepare(w, r)
	case register.Preparing:
		if q.route.Prepare.IsMet(p.Votes.Yes) {
			return c.onPrepareQuorum(w, r, q)
		}
	default:
		if q.isAccepted(p.Votes.Yes) {
			s := c.stripeFor(r.hash)
			s.Lock()
			s.recordChosen(r.hash, p.Ballot, p.Lineage)
			// Record the counter here, because the local replica may never store this ballot or may
			// drop it when the bucket migrates.
			s.minCounter = max(s.minCounter, p.Ballot.Counter())
			if !q.isAppliedLocally {
				s.failedCounter = max(s.failedCounter, p.Ballot.Counter())
			}
			s.Unlock()
			return c.finishRound(w, r)
		}
		c.releaseOwnership(r)
	}
	// The prepare or accept did not reach a quorum.
	p.AbortPhase(q.sent, !q.route.Write.IsImpossible(p.Votes.No))
	r.saveAttemptResults()
	if q.full != 0 && q.fenced == 0 && p.Votes.MaxPromised <= p.Ballot {
		return c.retryOnFullReplicas(w, r, q)
	}
	return c.retryOrAbort(w, r, q)
}

// hasConfirmedLocalRecord reports whether the newest version in the responses is the one that the round
// has read. The local replica need not be among them, because its response may wait for an fsync.
func (r *round) hasConfirmedLocalRecord() bool {
	votes, local := &r.proposer.Votes, &r.call.Found.Record
	return votes.MaxAccepted == local.Ballot && (votes.Yes.Has(r.self) || local.Ballot != 0 && votes.Epoch == local.Epoch)
}

// onPrepareQuorum continues after a successful phase 1. It resolves any failed proposals, then
// applies the tasks to the highest value and proposes the result.
func (c *Coordinator) onPrepareQuorum(w *worker, r *round, q *quorumCall) bool {
	p, highest := &r.proposer, q.highestResponse()
	if highest.IsValueOmitted() {
		if invariants.Enabled && (p.IsInDoubt() || replica.ItemVersion(&highest.Found) != replica.ItemVersion(&r.call.Found)) {
			invariants.Fail("a promise for key %q omits a value that the round needs", r.key)
		}
		highest.Found.Record.Item.Value = r.call.Found.Record.Item.Value
	}
	r.valueOf = replica.Version{}
	for t := r.serving; t != nil; t = t.next {
		if t.ensure != nil {
			*t.ensure = p.Ballot
		}
	}
	outcome, attempt := r.proposalOutcome(highest)
	switch {
	case r.serving == nil: // All tasks have timed out
		c.releaseOwnership(r)
		return c.finishRound(w, r)
	case outcome == register.OutcomeUnknown:
		return c.startTrace(w, r, q)
	case outcome == register.OutcomeSurvived:
		loadVisibleItem(&r.item, r.top, r.key, &highest.Found.Record)
		r.adoptAttempt(attempt, &highest.Found)
		if r.isFullyReplicated(q) {
			c.releaseOwnership(r)
			return c.finishRound(w, r)
		}
		p.Repropose(attempt)
		return c.sendAccept(w, r)
	}
	p.Propose()
	// Report the key as absent only if a read quorum lacks it. A prepare quorum can be smaller, and
	// may have missed a write.
	absent := q.votes.MaxAccepted == 0 && r.route.Read.IsMet(p.Votes.Yes)
	// Skip phase 2 if the tasks changed nothing and the value is already chosen.
	if !c.applyTasks(w, r, &highest.Found) && !p.IsInDoubt() && (absent || r.route.IsChosen(q.votes.Epoch, q.highestHolders())) && !r.needsReplication(q) {
		return c.finishRound(w, r)
	}
	if !p.IsInDoubt() && c.needsFullReplica(r) && r.needsMoreSpace(&highest.Found) {
		c.releaseOwnership(r)
		return c.failOrSplit(w, r, unkai.Result{Status: unkai.Failed, Err: errFull})
	}
	if !p.IsInDoubt() && c.lacksMinReplicas(r) {
		q.minReplicas, q.err = r.minReplicas, ErrTooFewReplicas
		return c.failOrSplit(w, r, unkai.Result{Status: unkai.Failed, Err: q.quorumError()})
	}
	return c.sendAccept(w, r)
}

// isFullyReplicated reports whether the highest value in the prepare quorum is chosen and is stored
// on every replica that the namespace and the tasks require.
func (r *round) isFullyReplicated(q *quorumCall) bool {
	return r.route.IsChosen(q.votes.Epoch, q.highestHolders()) && q.hasMinReplicas(q.highestHolders()) && !r.needsReplication(q)
}

// needsReplication reports whether an EnsureReplicated task needs phase 2, because the local
// replica or the joining set may lack the value.
func (r *round) needsReplication(q *quorumCall) bool {
	storedLocally := r.self >= 0 && q.highestHolders().Has(r.self)
	switch {
	case q.votes.MaxAccepted == 0 && (storedLocally || r.call.Found.Record.Ballot == 0):
		return false
	case q.votes.MaxAccepted != 0 && storedLocally && (!r.route.Joining || q.votes.Epoch >= r.route.ChangedEpoch):
		return false
	}
	for t := r.serving; t != nil; t = t.next {
		if t.ensure != nil {
			return true
		}
	}
	return false
}

// highestHolders returns the members that voted yes and hold the highest version.
func (q *quorumCall) highestHolders() (m quorum.Mask) {
	for i := range q.requests {
		if q.votes.Yes.Has(i) && q.requests[i].Found.Record.Ballot == q.votes.MaxAccepted {
			m = m.With(i)
		}
	}
	return m
}

// retryOrAbort retries a round that missed its quorum, with backoff, or ends it if a retry cannot
// help.
func (c *Coordinator) retryOrAbort(w *worker, r *round, q *quorumCall) bool {
	p := &r.proposer
	r.maxRejected = max(r.maxRejected, p.Votes.MaxPromised)                            // The local replica may be many ballots behind
	retryIsFutile := q.fenced == 0 && p.Votes.MaxPromised < p.Ballot && !p.IsInDoubt() // No contention, so the replicas are unreachable or full
	r.tries++
	if retryIsFutile || r.tries > maxTries || r.isPastDeadline() {
		if p.Phase == register.Accepting && !p.IsInDoubt() && q.err != nil && q.fenced == 0 {
			return c.failOrSplit(w, r, unkai.Result{Status: unkai.Failed, Err: q.quorumError()})
		}
		return c.abortRound(w, r, q.quorumError())
	}
	c.counters.retried.Add(1)
	r.step = stepStart
	if p.IsInDoubt() {
		r.step = stepRetryPrepare
	}
	contended := p.Votes.MaxPromised > p.Ballot // The other coordinator keeps advancing during the backoff
	if r.tries == 1 && (!contended || p.Phase != register.Accepting) {
		return true
	}
	// Jump far above the other coordinator's ballot, or every retry would lose again.
	if contended {
		r.maxRejected = register.NextBallot(r.maxRejected, r.maxRejected.Counter()+unkai.Stride<<min(2*r.tries, 12), p.Seat)
		p.ObserveBallot(r.maxRejected)
	}
	r.markInFlight()
	time.AfterFunc(c.retryBackoff(r, contended), r.wakeLeader)
	return false
}

// retryBackoff returns an exponential backoff with jitter. The jitter is derived from the round's
// state so that simulations are reproducible.
func (c *Coordinator) retryBackoff(r *round, contended bool) time.Duration {
	// The other coordinator needs a round trip per phase to finish. Slow disks add as much to its phases
	// as they did to this attempt.
	phase := c.farthestRoundTrip(r.route, c.allMembers(r))
	if contended && !r.preparedAt.IsZero() {
		phase = max(phase, min(time.Since(r.preparedAt), c.cfg.Timeout/4))
	}
	limit := uint64(time.Millisecond<<min(r.tries, 6) + time.Duration(min(r.tries, 2))*phase)
	h := (c.salt ^ r.hash ^ uint64(r.proposer.Ballot)) * 0x9e3779b97f4a7c15
	return time.Duration((h >> 20) % limit)
}

// retryPrepare runs phase 1 in the current topology to resolve a failed proposal. It does so even
// if this node is no longer a replica of the key, because no other node knows of the proposal.
func (c *Coordinator) retryPrepare(w *worker, r *round) bool {
	r.reclaimTasks()
	r.adoptTopology()
	r.now = c.cfg.Now()
	r.proposer.Epoch = r.route.Epoch
	return c.sendPrepare(w, r)
}

// abortRound fails the round's tasks with err. Writes are in doubt if a proposal may still take
// effect.
func (c *Coordinator) abortRound(w *worker, r *round, err error) bool {
	res := unkai.Result{Status: unkai.Failed, Err: err}
	if r.proposer.IsInDoubt() {
		res.Status = unkai.InDoubt
	}
	c.releaseOwnership(r)
	return c.failTasks(w, r, res)
}

// releaseOwnership drops the key's piggybacked promise and records the round's ballot as used.
func (c *Coordinator) releaseOwnership(r *round) {
	s := c.stripeFor(r.hash)
	s.Lock()
	s.clearOwnership(r.hash, r.proposer.Ballot)
	s.Unlock()
}

// failTasks gives every task the result res and ends the round. A task that modified nothing is
// reported as failed rather than in doubt.
func (c *Coordinator) failTasks(w *worker, r *round, res unkai.Result) bool {
	for t := r.serving; t != nil; t = t.next {
		*t.result = res
		if res.Status == unkai.InDoubt && !t.modified {
			t.result.Status = unkai.Failed
		}
	}
	return c.finishRound(w, r)
}

// failOrSplit ends a round whose item the replicas rejected, for example for lack of space. If the
// round combines a change with other tasks, the cause is unknown, so each task is retried in its
// own round.
func (c *Coordinator) failOrSplit(w *worker, r *round, res unkai.Result) bool {
	changes := 0
	for t := r.serving; t != nil; t = t.next {
		if t.modified {
			changes++
		}
	}
	if changes == 1 && r.serving.next == nil || changes == 0 {
		return c.failTasks(w, r, res)
	}
	return c.splitRound(w, r)
}

// splitRound requeues the tasks so that each gets its own round.
func (c *Coordinator) splitRound(w *worker, r *round) bool {
	r.taskLimit = 1
	c.requeueTasks(r, r.serving)
	return c.finishRound(w, r)
}
