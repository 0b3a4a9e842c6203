package coordinator

import (
	"sync/atomic"
	"time"

	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/core/round"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
)

// driver runs the rounds of one key, one at a time. It exists while a round is running, queued or delayed
// (round_delay.go). Only its leader's goroutine accesses it, except for wakeLeader, mayBePurged and the fields that
// the stripe's lock guards.
//
// The worker that queues a key's first task leads its round. After the round, the worker of the next queued task
// takes over. This file starts and ends rounds, and actions.go runs them.
type driver struct {
	c    *Coordinator
	hash uint64
	key  []byte

	// Guarded by the stripe's lock.
	next                 *driver // In the stripe's list
	queueHead, queueTail *task   // The tasks that wait for a round
	delay                roundDelay

	// mayBePurged means that the local replica has agreed to a purge of the key since the round read it.
	mayBePurged atomic.Bool

	leader    *worker
	taskLimit int // Maximum tasks per round; 0 means maxTasksPerRound
	placement kv.Placement
	// memory covers the key's earlier rounds, from the first dequeue on. The stripe gets it when the driver ends.
	// It keeps a new round from reusing a ballot, and helps to decide whether that round may skip phase 1.
	memory round.Memory

	runningRound

	// The buffers outlast a round. call reads from the local replica, and writes to it if it is the only one.
	call replica.Call
	// previousReadLen is the length of the last local read of the driver's previous key. See growReadBuffer.
	previousReadLen int
	// scratch holds new values. The item may alias one buffer while the next value is built in the
	// other, so any number of appends needs only two.
	scratch [2][]byte
	// staged holds the value of an accept that goes to the remaining replicas first, and later to the others,
	// because this node's replica is migrating away (round.CompleteAccept).
	staged []byte
	// patch turns the value of version proposal.patchBase into the proposed one.
	patch []byte
}

// runningRound is the part of a driver that belongs to one round. It is zero between rounds.
type runningRound struct {
	state   round.Round
	awaited awaitedEvent
	serving *task // The round's tasks, in order
	turn    handover.Turn
	hold    hold.Tag // Of the responses in all phases

	// These belong to the view of the current try.
	place     placeInView
	proposal  proposal
	saved     savedResults
	lastPhase *quorumCall // Nil once its responses are no longer needed
	failure   failure

	sendsValue bool // A replica has lacked the key's value, so accepts carry it even if it is unchanged
	rereads    bool // The local read is repeated with the value
	expired    int  // Items that the last Apply has found expired and removed

	deadline   time.Time     // Zero until the first retry
	preparedAt time.Time     // Start of the last prepare
	appliedAt  time.Duration // The Uptime at which several tasks were last applied
	timings    timings
}

// placeInView holds what the driver needs of a try's topology, beyond the round's view.
type placeInView struct {
	bucket    kv.Bucket
	isPrimary bool  // This node is first in the key's order of coordinators
	now       int64 // When the topology was loaded, in Unix milliseconds
}

// proposal is the item that an accept sends, with its access metadata.
type proposal struct {
	item      kv.Item
	fetched   bool
	accessed  uint32
	patchBase replica.Version // Zero unless driver.patch is valid
}

// awaitedEvent is what has woken a driver when its leader next runs it.
type awaitedEvent uint8

const (
	awaitsNothing     awaitedEvent = iota // The round's action has not started
	awaitsLocalRead                       // The result is in call
	awaitsLocalAccept                     // The result is in call
	awaitsTally                           // lastPhase is decided
	awaitsRestart                         // The turn has come, or the backoff is over
)

const (
	// maxTasksPerRound limits how long a leader works for other batches. It also leaves each task
	// its own CAS unique in the stride below the round's ballot.
	// Further tasks stay queued for the next round.
	maxTasksPerRound = kv.Stride
	// maxPooledBytes keeps the pools from retaining the buffers of large values.
	maxPooledBytes = 64 << 10
)

// joinRound queues a task for its key. If that starts a round, it returns the key's driver, which the caller
// must lead.
func (c *Coordinator) joinRound(s *stripe, t *task) *driver {
	s.Lock()
	defer s.Unlock()
	d := s.findDriver(t)
	if d != nil {
		d.enqueueTask(t)
		// A delayed round waits for a number of tasks. The last one to arrive starts it, unless its timer has fired.
		if d.delay.countArrival() {
			return d
		}
		return nil
	}
	d = c.driverPool.Get().(*driver)
	d.c = c
	d.hash = t.hash
	d.key = append(d.key[:0], t.op.Key...)
	d.placement = t.op.Placement
	d.enqueueTask(t)
	s.addDriver(d)
	return d
}

// leadDriver makes w the leader of a driver that is between rounds, and runs the next round.
func (c *Coordinator) leadDriver(w *worker, d *driver) {
	w.driversLed++
	d.leader = w
	c.runDriver(w, d)
}

// adoptDriver starts a goroutine to finish a round whose leader has detached, or that runs a long program.
// The admitted operations and the overdue replica calls bound the number of these goroutines.
func (c *Coordinator) adoptDriver(d *driver) {
	w := newWorker()
	w.c = c
	w.driversLed = 1
	w.nowIsStale = true
	d.leader = w
	go func() {
		c.runDriver(w, d)
		w.flushMessages()
		for w.driversLed > 0 {
			<-w.wake
			w.handleEvents()
		}
	}()
}

// OnCallDone resumes the round after an asynchronous call to the local replica.
func (d *driver) OnCallDone(*replica.Call) { d.wakeLeader() }

// OnTurn implements handover.Waiter.
func (d *driver) OnTurn() { d.wakeLeader() }

// wakeLeader resumes the round on its leader, or on a new goroutine if the leader has detached.
func (d *driver) wakeLeader() {
	if !d.leader.postEvent(event{driver: d}) {
		d.c.adoptDriver(d)
	}
}

// endRound completes the round's tasks with the results that they have, and reports whether w leads the next round.
func (c *Coordinator) endRound(w *worker, d *driver) bool {
	d.turn.Release()
	d.releaseLastPhase()
	// On a hot key, the next round waits briefly for the writers of this one, so that they share it.
	delay := d.planDelay()
	d.completeTasks(w)
	d.memory.Merge(d.state.Memory())
	d.runningRound = runningRound{}
	if delay > 0 && c.tryDelayRound(w, d, delay) {
		return false
	}
	return c.passDriver(w, d)
}

// passDriver lets the worker of the first queued task lead d, and reports whether that worker is w. It
// removes d if no task is queued.
func (c *Coordinator) passDriver(w *worker, d *driver) bool {
	s := c.stripeFor(d.hash)
	s.Lock()
	d.delay = roundDelay{}
	if d.queueHead == nil {
		s.removeDriver(d)
		s.Unlock()
		w.driversLed--
		d.returnToPool()
		return false
	}
	leader := d.queueHead.worker
	s.Unlock()
	if leader == w {
		return true
	}
	w.driversLed--
	if !leader.postEvent(event{driver: d}) {
		c.adoptDriver(d)
	}
	return false
}

func (d *driver) releaseLastPhase() {
	if d.lastPhase != nil {
		d.lastPhase.release()
		d.lastPhase = nil
	}
}

func (d *driver) returnToPool() {
	if invariants.Enabled && (d.leader == nil || d.serving != nil || d.queueHead != nil) {
		invariants.Fail("the driver of key %q returns to the pool twice, or while it is in use", d.key)
	}
	d.leader = nil
	d.taskLimit = 0
	d.memory = round.Memory{}
	d.call.Reset()
	d.releaseReadBuffer()
	if max(cap(d.call.Buf), cap(d.scratch[0]), cap(d.scratch[1]), cap(d.staged)) > maxPooledBytes {
		d.call = replica.Call{}
		d.scratch = [2][]byte{}
		d.staged = nil
	}
	d.c.driverPool.Put(d)
}
