package coordinator

import (
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/command"
	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/quorum"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// worker is the state of a goroutine that runs one batch. The batch's tasks wait for replicas concurrently, so the
// worker is an event loop. Other goroutines notify it through postEvent.
//
// runBatch takes a worker from the pool and starts the tasks. A task either reads the replicas directly
// (direct_read.go), or joins its key's driver (driver.go). The worker that runs a driver leads it, and may serve
// the tasks of other batches too. waitForTasks then handles events until each task is done or has timed out. If a
// round or a read may still refer to the worker, it detaches instead of returning to the pool. New goroutines then
// adopt its rounds.
type worker struct {
	c            *Coordinator
	batch        *kv.Batch
	tasks        []task // Zero until started
	pendingTasks int    // Started, and neither done nor abandoned
	driversLed   int    // Drivers that this worker leads; adoptDriver's goroutine runs until it is 0
	budget       Budget
	lastWrite    int       // Index of the last task that writes; valid only if a task has a quota
	waitStart    time.Time // Zero until all tasks have been started
	slow         bool      // The batch has exceeded the slow log threshold
	now          int64     // When the batch arrived, in Unix milliseconds
	nowIsStale   bool      // An operation has started since now was read
	valueBytes   int       // Size of the values involved, which extends the timeout
	// locations holds the buckets and hashes of the next keys to start; see prefetchRecords.
	locations [prefetchSize]store.Location

	reads            []directRead  // In the order of their start; zero beyond its length
	blockedKeys      hashFilter    // Keys whose later tasks may have to wait for a direct read (read_order.go)
	call             *replica.Call // Holds the next request of a direct read
	response         replica.Call  // Holds one response of a readMessage
	pendingResponses int           // Of messages and of the local replica
	hedgeAt          time.Duration // When the direct reads are overdue, since waitStart
	awaitsTransfer   bool          // hedgeAt includes the time to transfer their values

	// flushMessages has yet to send these.
	queuedReads   []*readMessage
	queuedAccepts []*replica.Accepts

	wake     wait.Signal
	alarm    alarm
	mu       sync.Mutex // Guards detached and events
	detached bool       // The goroutine no longer handles events
	events   []event
	drained  []event // The buffer that is swapped with events
}

// event is a notification for a worker. Exactly one field is set.
type event struct {
	driver     *driver       // Resume or start leading this driver
	task       *task         // Another goroutine completed this task
	localRead  *replica.Call // The local replica has responded to a direct read
	message    *readMessage  // Another node has responded to direct reads
	quorumCall *quorumCall   // This call is decided
}

func newWorker() *worker {
	w := &worker{wake: wait.NewSignal(), call: new(replica.Call)}
	w.alarm.onFire = w.wake.Notify
	return w
}

func (w *worker) startBatch(c *Coordinator, b *kv.Batch, n int) {
	w.c = c
	w.batch = b
	w.pendingTasks = 0
	w.driversLed = 0
	w.now = c.cfg.Now()
	w.nowIsStale = false
	w.valueBytes = 0
	w.slow = false
	if cap(w.tasks) < n {
		w.tasks = make([]task, n)
	}
	w.tasks = w.tasks[:n]
	w.waitStart = time.Time{}
	w.hedgeAt = never
	ops := b.Ops[len(b.Results):]
	w.budget.Start(ops, b.Ops, b.Results)
	if w.budget.hasQuotas {
		w.lastWrite = findLastWrite(ops)
	}
}

// currentTime returns the time in Unix milliseconds. The first operation of a batch reuses w.now to
// save a clock read.
func (w *worker) currentTime() int64 {
	if w.nowIsStale {
		return w.c.cfg.Now()
	}
	return w.now
}

// releaseBatch clears w's references to the batch, so that a pooled worker retains no connection's
// memory.
func (w *worker) releaseBatch() {
	if invariants.Enabled && (w.pendingTasks != 0 || w.pendingResponses != 0) {
		invariants.Fail("a worker returns to the pool with %d tasks and %d responses pending",
			w.pendingTasks, w.pendingResponses)
	}
	clear(w.tasks)
	if len(w.reads) > 0 {
		clear(w.reads)
		w.reads = w.reads[:0]
		w.blockedKeys = hashFilter{}
	}
	w.batch = nil
	w.call.Buf = nil
	w.call.Key = nil
	w.call.Found.Record.Item.Value = nil
}

// postEvent queues an event for w. It returns false if w has detached.
func (w *worker) postEvent(e event) bool {
	w.mu.Lock()
	if w.detached {
		w.mu.Unlock()
		return false
	}
	w.events = append(w.events, e)
	w.mu.Unlock()
	w.wake.Notify()
	return true
}

// handleEvents handles the queued events, and sends the messages that result.
func (w *worker) handleEvents() {
	w.mu.Lock()
	w.drained, w.events = w.events, w.drained[:0]
	w.mu.Unlock()
	for _, e := range w.drained {
		w.handleEvent(e)
	}
	w.flushMessages()
}

// waitForTasks handles events until all tasks are complete, and hedges reads and times out tasks
// along the way. It returns false if w has detached; other goroutines may then still refer to w.
//
// A driver passes to the worker of its first queued task (passDriver). Unless a task has timed out, w therefore
// leads no driver once its tasks are complete.
func (w *worker) waitForTasks(started int) bool {
	requestBytes := 0
	for i := range started {
		requestBytes += len(w.tasks[i].op.Value)
	}
	w.valueBytes = max(w.valueBytes, requestBytes)
	w.waitStart = time.Now()
	slowThreshold, timeout := w.c.cfg.SlowLog.Threshold(), w.c.cfg.Timeout
	// nextDeadline returns the time from waitStart to the next hedge, slow threshold or timeout.
	nextDeadline := func() time.Duration {
		at := min(timeout, w.hedgeAt)
		if !w.slow {
			at = min(at, slowThreshold)
		}
		return at
	}
	deadline, timedOut := nextDeadline(), false
	extensions := 0
	for {
		w.handleEvents()
		if w.pendingTasks == 0 {
			if timedOut || w.pendingResponses > 0 {
				w.detach()
				return false
			}
			return true
		}
		waited := time.Since(w.waitStart)
		deadline = min(deadline, w.hedgeAt)
		if waited < deadline {
			w.alarm.scheduleWithin(deadline - waited)
			<-w.wake
			continue
		}
		w.slow = waited >= slowThreshold
		if waited >= w.hedgeAt {
			w.hedgeReads()
			w.flushMessages()
		}
		// The first timeout is Config.Timeout alone, so most batches never compute the extended one. A write that
		// times out is in doubt, so the timeout also starts again, up to MaxExtensions times, while a replica is busy.
		if waited >= timeout {
			timeout = w.extendedTimeout(started) + time.Duration(extensions)*w.c.cfg.Timeout
			if waited >= timeout && !timedOut && extensions < nodestate.MaxExtensions && w.awaitsBusyReplica(started) {
				extensions++
				timeout = max(timeout+w.c.cfg.Timeout, waited+applyGrace)
			}
		}
		deadline = nextDeadline()
		if timeout <= waited {
			timedOut = true
			deadline = waited + applyGrace
			w.hedgeAt = never
			w.timeOutTasks(started)
		}
	}
}

// TimeoutRoundTrips is the number of round trips to the farthest replica that a batch gets in
// addition to Config.Timeout. It allows for a prepare and an accept that both carry a large value.
// HopRoundTrips covers one such RPC, including the connection setup and TCP slow start.
const TimeoutRoundTrips = replica.HopRoundTrips + 4

// LongBatchTimeout returns the additional timeout for a batch of the given number of operations. It
// allows for a second replica, in case the first one times out.
func LongBatchTimeout(ops int) time.Duration { return 2 * replica.LongReadTimeout(ops) }

// extendedTimeout returns the batch's timeout, allowing for its size and its replicas' distance.
func (w *worker) extendedTimeout(started int) time.Duration {
	c, top := w.c, w.c.cfg.Topology()
	var farthest time.Duration
	for i := range started {
		route := top.Route(c.space.Bucket(w.tasks[i].hash))
		farthest = max(farthest, c.farthestRoundTrip(route, quorum.FirstN(len(route.Members))))
	}
	return c.cfg.Timeout + replica.ExtraTimeout(w.valueBytes) + LongBatchTimeout(started) + TimeoutRoundTrips*farthest
}

// awaitsBusyReplica reports whether an unfinished write should wait longer for its replicas.
func (w *worker) awaitsBusyReplica(started int) bool {
	view, top := w.c.cfg.Peers.Load(), w.c.cfg.Topology()
	for i := range started {
		t := &w.tasks[i]
		if atomic.LoadUint32(&t.state) == taskDone || command.IsReadOnly(t.op) {
			continue
		}
		if view.ExtendsTimeout(top.Route(w.c.space.Bucket(t.hash))) {
			return true
		}
	}
	return false
}

// applyGrace is how long a timed-out batch waits for a leader to finish applying one of its tasks
// before it checks again.
const applyGrace = 5 * time.Millisecond

func (w *worker) handleEvent(e event) {
	switch {
	case e.quorumCall != nil:
		w.c.runDriver(w, e.quorumCall.driver)
	case e.driver != nil && e.driver.leader == w:
		w.c.runDriver(w, e.driver)
	case e.driver != nil:
		w.c.leadDriver(w, e.driver)
	case e.task != nil:
		w.onTaskDone(e.task)
	case e.message != nil:
		w.pendingResponses--
		w.onMessage(e.message)
	default:
		w.pendingResponses--
		w.onReadResponse(&w.reads[e.localRead.Tag], w.c.cfg.Self, e.localRead)
	}
}

// timeOutTasks fails all queued and in-flight tasks with errTimeout.
func (w *worker) timeOutTasks(started int) {
	for i := range started {
		t := &w.tasks[i]
		switch {
		case atomic.CompareAndSwapUint32(&t.state, taskWaiting, taskAbandoned), w.c.withdrawTask(t):
			*t.result = kv.Result{Status: kv.Failed, Err: errTimeout}
		case atomic.CompareAndSwapUint32(&t.state, taskInFlight, taskAbandoned):
			*t.result = kv.Result{Status: kv.Failed, Err: errTimeout}
			if t.mayTakeEffect {
				t.result.Status = kv.InDoubt
			}
		default:
			continue // Done, or a leader is applying it
		}
		w.c.counters.timeouts.Add(1)
		w.onTaskDone(t)
	}
}

// detach stops w from receiving events. New goroutines adopt the rounds that it leads.
func (w *worker) detach() {
	w.mu.Lock()
	w.detached = true
	unhandled := w.events
	w.mu.Unlock()
	for _, e := range unhandled {
		switch {
		case e.driver != nil:
			w.c.adoptDriver(e.driver)
		case e.quorumCall != nil:
			w.c.adoptDriver(e.quorumCall.driver)
		}
	}
}
