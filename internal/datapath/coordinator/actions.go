package coordinator

import (
	"time"

	"unkai/internal/core/invariants"
	"unkai/internal/core/round"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file executes the actions of a round.Round, and reports their results to it. phases.go has the actions that
// send messages, and finish.go the last.
//
// The leader calls runDriver when it takes the driver, and after each event that the driver has waited for. Each
// action's function returns true if the driver can continue at once. It returns false if the driver waits, has
// ended or has a new leader. The caller must then not touch the driver.
//
// A round serves the tasks in d.serving. While it waits for replicas, they are marked in flight, and a batch that
// times out may abandon its tasks. resumeAction drops those, and takes the others back.

// runDriver advances a key's rounds until one must wait, or w no longer leads them.
func (c *Coordinator) runDriver(w *worker, d *driver) {
	for more := true; more; {
		if invariants.Enabled && d.leader != w {
			invariants.Fail("a worker runs a driver that it does not lead")
		}
		if d.awaited == awaitsNothing {
			more = c.startAction(w, d)
		} else {
			more = c.resumeAction(w, d)
		}
	}
}

// startAction executes the round's current action; round.Action describes each. The round's tasks are in the state
// taskApplying, so their batches cannot abandon them.
func (c *Coordinator) startAction(w *worker, d *driver) bool {
	switch d.state.Action() {
	case round.LoadView:
		return c.loadView(w, d)
	case round.ReadLocal:
		return c.readLocal(d)
	case round.Apply:
		return c.apply(w, d)
	case round.AcquireTurn:
		return c.acquireTurn(d)
	case round.PromiseLocally:
		return c.promiseLocally(d)
	case round.Confirm, round.Prepare, round.Offer, round.Accept:
		return c.startPhase(w, d)
	case round.CompleteAccept, round.Await:
		return c.resumePhase(w, d)
	case round.AcceptAlone:
		return c.acceptAlone(d)
	case round.Save:
		return d.saveAttempt()
	case round.Restore:
		return d.restoreAttempt()
	case round.Retry, round.BackOff:
		return c.retry(d)
	default:
		return c.finishRound(w, d)
	}
}

// resumeAction reports the event that the driver has waited for.
func (c *Coordinator) resumeAction(w *worker, d *driver) bool {
	d.reclaimTasks()
	awaited := d.awaited
	d.awaited = awaitsNothing
	switch awaited {
	case awaitsLocalRead:
		return c.onLocalRead(w, d)
	case awaitsLocalAccept:
		resp := responseOf(&d.call)
		d.state.OnLocalAccept(&resp)
		return true
	case awaitsTally:
		return d.onTally()
	}
	// The driver has waited for its turn or for a backoff (awaitsRestart). A new try starts with the topology.
	if d.state.Action() == round.BackOff && d.serving == nil { // All tasks have timed out
		return d.abort(nil)
	}
	return c.loadView(w, d)
}

// await makes the driver wait for an event, unless the event has already happened.
func (d *driver) await(event awaitedEvent, hasHappened bool) bool {
	d.awaited = event
	if !hasHappened {
		d.markInFlight()
	}
	return hasHappened
}

// abort ends the round instead of its current action. err is nil if no task waits for it, or if the round's last
// failure explains it.
func (d *driver) abort(err error) bool {
	d.failure.abortErr = err
	d.state.Abort()
	return true
}

// loadView gives the round its round.View and round.Beliefs for one try.
func (c *Coordinator) loadView(w *worker, d *driver) bool {
	top := c.cfg.Topology()
	place := top.LocateKey(d.key, &d.placement)
	var view round.View
	view.Load(top, place, d.key, c.cfg.Self)
	d.place = placeInView{
		bucket:    place.Bucket,
		isPrimary: view.HasOneReplica() || top.PrimaryCoordinator(place) == c.cfg.Self,
		now:       w.currentTime(),
	}
	if d.state.Tries() == 0 {
		d.timings = timings{startedAt: d.place.now}
	}
	beliefs := c.collectBeliefs(d, &view)
	d.state.OnView(&view, &beliefs)
	return true
}

// readLocal selects the round's tasks, and then reads their key.
// selectTasks marks the tasks in flight, so they can time out during the read. resumeAction reclaims the others.
func (c *Coordinator) readLocal(d *driver) bool {
	needs := c.selectTasks(d)
	d.awaited = awaitsLocalRead
	view := d.state.View()
	call := &d.call
	if view.Self < 0 { // This node is not in the key's route
		call.Status = replica.Failed
		call.Err = ErrNotReplica
		return true
	}
	d.addressCall(call, d.key)
	call.NoValue = d.state.MayOmitValue() && !needs.needsValue && !d.rereads
	call.ValueOf = replica.Version{}
	call.AllowUnsynced = !d.state.NeedsDurableRead()
	call.Access = needs.access
	d.growReadBuffer(needs)
	call.Buf = call.Buf[:0]
	call.Done = d
	// mayBePurged tells the round whether the local replica has agreed to purge the key since this read began.
	if d.mayBePurged.Load() { // An atomic store is far slower than a load
		d.mayBePurged.Store(false)
	}
	if c.cfg.Local.Read(call) {
		return true
	}
	d.timings.readAt = readPending
	return false
}

// addressCall makes a call refer to the round's key, in the epoch of its view.
func (d *driver) addressCall(call *replica.Call, key []byte) {
	call.Epoch = d.state.View().Route.Epoch
	call.Bucket = d.place.bucket
	call.Hash = d.hash
	call.Key = key
}

func (c *Coordinator) onLocalRead(w *worker, d *driver) bool {
	if d.timings.readAt == readPending {
		d.timings.readAt = c.cfg.Now()
	}
	switch {
	case d.serving == nil: // All tasks have timed out
		return d.abort(nil)
	case d.mustReadAgain(): // The read omitted the value. The action is still ReadLocal, so it runs again.
		d.rereads = true
		return true
	case c.hasLongProgram(w, d): // A new goroutine takes the round, so that a script does not delay w's other keys
		d.awaited = awaitsLocalRead
		w.driversLed--
		c.adoptDriver(d)
		return false
	}
	if d.call.Status != replica.OK {
		d.call.Found = store.ReadResult{}
	}
	resp := responseOf(&d.call)
	// d.memory bounds the ballots that earlier rounds have used (round.Memory).
	d.state.OnLocalRecord(&resp, d.describeTasks(), d.memory)
	return true
}

// acquireTurn obtains the round's turn, which it keeps until it ends. A round that waits starts again, because the
// key may change during the wait.
func (c *Coordinator) acquireTurn(d *driver) bool {
	if c.cfg.Turns != nil && !d.turn.IsHeld() {
		top := d.state.View().Topology()
		isHeld, err := c.cfg.Turns.Acquire(&d.turn, top, top.LocateKey(d.key, &d.placement), d)
		if err != nil {
			return d.abort(WrapTooFewReplicas(err))
		}
		if !isHeld {
			d.releaseLastPhase()
			c.requeueTasks(d, d.serving) // A round without a turn has proposed nothing
			d.awaited = awaitsRestart
			return false
		}
	}
	d.state.OnTurn(c.mayHaveRival(d))
	return true
}

// promiseLocally makes the local replica promise the ballot in memory, if it has no record of the key.
// The round for a new key then needs no separate prepare phase. reserveBallot first persists a bound on the
// ballots in use, so that a restarted node does not repeat one.
func (c *Coordinator) promiseLocally(d *driver) bool {
	d.call.Ballot = d.state.Request().Ballot
	isReserved := c.reserved.reserveBallot(d.call.Ballot) == nil // The prepare that follows reports an error
	d.state.OnLocalPromise(isReserved && c.cfg.Local.PromiseIfAbsent(&d.call))
	return true
}

// acceptAlone writes to the key's only replica.
func (c *Coordinator) acceptAlone(d *driver) bool {
	request := d.state.Request()
	if err := c.reserved.reserveBallot(request.Ballot); err != nil {
		return d.abort(err)
	}
	call := &d.call
	d.fillAccept(call)
	call.IsConditional = true
	call.Base = request.Base
	if call.Accessed == 0 {
		call.Accessed = uint32(d.place.now / 1000) // Saves the store a clock read
	}
	return d.await(awaitsLocalAccept, c.cfg.Local.Accept(call))
}

// retry starts the round's next try, at once or after a backoff.
func (c *Coordinator) retry(d *driver) bool {
	d.releaseLastPhase()
	if d.serving == nil || c.isPastDeadline(d) {
		return d.abort(nil)
	}
	c.counters.retried.Add(1)
	if d.state.Action() == round.Retry {
		return d.await(awaitsRestart, true /* hasHappened */)
	}
	d.await(awaitsRestart, false /* hasHappened */)
	time.AfterFunc(c.retryBackoff(d), d.wakeLeader)
	return false
}

// isPastDeadline reports whether the round has retried for longer than Config.Timeout plus TimeoutRoundTrips.
// The first call sets the deadline.
func (c *Coordinator) isPastDeadline(d *driver) bool {
	now := time.Now()
	if d.deadline.IsZero() {
		d.deadline = now.Add(c.cfg.Timeout + TimeoutRoundTrips*c.phaseRoundTrip(d))
	}
	return now.After(d.deadline)
}

// phaseRoundTrip returns the round trip to the key's farthest replica.
func (c *Coordinator) phaseRoundTrip(d *driver) time.Duration {
	view := d.state.View()
	return c.farthestRoundTrip(view.Route, view.AllMembers())
}

// retryBackoff returns an exponential backoff with jitter. The jitter is derived from the round's
// state so that simulations are reproducible.
func (c *Coordinator) retryBackoff(d *driver) time.Duration {
	const (
		// The exponential part stops doubling at 64 ms, so that many retries fit in the default request timeout.
		maxDoublings = 6                  // Of the first millisecond
		goldenRatio  = 0x9e3779b97f4a7c15 // The multiplier of Fibonacci hashing
	)
	// A rival needs a round trip for each of its two phases. Slow disks add as much to its phases
	// as they did to this try.
	phase := c.phaseRoundTrip(d)
	if d.failure.isOutbid && !d.preparedAt.IsZero() {
		phase = max(phase, min(time.Since(d.preparedAt), c.cfg.Timeout/4))
	}
	tries := d.state.Tries()
	limit := time.Millisecond<<min(tries, maxDoublings) + time.Duration(min(tries, 2))*phase
	random := (c.salt ^ d.hash ^ uint64(d.state.Ballot())) * goldenRatio >> 20
	return time.Duration(random % uint64(limit))
}
