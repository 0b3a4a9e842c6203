package coordinator

import (
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/invariants"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/replica"
)

// round holds the queue and the CASPaxos state of one key. Only its leader's goroutine accesses it,
// except for the fields that the stripe's lock guards.
type round struct {
	c    *Coordinator
	hash uint64
	key  []byte
	// Guarded by the stripe's lock: the stripe's list of rounds, the queued tasks, and the wait for more.
	next                 *round
	queueHead, queueTail *task
	delay                roundDelay

	// mayBePurged means that the local replica has agreed to a purge of the key since the round read it.
	mayBePurged atomic.Bool

	// Owned by the leader.
	leader      *worker
	serving     *task // List of the tasks in this round, in order
	step        roundStep
	tries       int
	maxRejected unkai.Ballot // Highest ballot that caused a rejection
	taskLimit   int          // Maximum tasks per round; 0 means maxTasksPerRound
	top         *topology.View
	placement   unkai.Placement
	route       *topology.Route
	self        int   // This node's index in route.Members, or -1
	isPrimary   bool  // This node is first in the key's order of coordinators
	minReplicas int   // Replicas that must accept a write, if more than a write quorum; else 0
	now         int64 // Unix milliseconds
	deadline    time.Time
	preparedAt  time.Time     // Start of the last prepare
	appliedAt   time.Duration // The Uptime at which several tasks were last applied
	// call reads from the local replica, and writes to it if it is the only one.
	call       replica.Call
	sendsValue bool // See stripe.laggingKey
	rereads    bool // The local read is repeated with the value
	turn       handover.Turn
	proposer   register.Proposer
	lineage    register.Lineage // Last lineage published to other coordinators
	quorumCall *quorumCall
	trace      *lineageTrace
	traces     int
	attempts   []attemptResults // One entry per attempt of the proposer
	timings    timings
	// See full_replicas.go.
	storesValue   bool // the tasks have produced a new value, not a tombstone
	keepsValue    bool // that value differs from the old one only in its metadata, such as the TTL
	useReserve    bool // full replicas have rejected a request once
	readsFullOnly bool // the quorum call reads only the full replicas
	// The item to propose and its access metadata.
	item     unkai.Item
	valueOf  replica.Version // Unless it is zero, the record that has the value of item; see kept_value.go
	fetched  bool
	accessed uint32
	// scratch holds new values. The item may alias one buffer while the next value is built in the
	// other, so any number of appends needs only two.
	scratch [2][]byte
	staged  []byte // The value of a staged accept
}

// roundStep is what a round does when its leader next runs it.
type roundStep uint8

const (
	stepStart        roundStep = iota // Read the local replica
	stepLocalRead                     // Handle the local read
	stepLocalAccept                   // Handle the accept of the only replica
	stepQuorumResult                  // Handle a decided quorum call
	stepRetryPrepare                  // Run phase 1 to resolve a failed proposal
	stepLineage                       // Handle a lineage response
)

const (
	maxTries = 16
	// maxTasksPerRound limits how long a leader works for other batches. It also leaves each task
	// its own CAS unique in the stride below the round's ballot.
	maxTasksPerRound = unkai.Stride
	maxPooledBytes   = 64 << 10
)

// joinRound queues a task for its key. If that starts a round, it returns the round, which the caller
// must lead.
func (c *Coordinator) joinRound(s *stripe, t *task) *round {
	s.Lock()
	defer s.Unlock()
	r := s.findRound(t)
	if r != nil {
		r.enqueueTask(t)
		if r.delay.countArrival() {
			return r
		}
		return nil
	}
	r = c.roundPool.Get().(*round)
	r.c, r.hash, r.key = c, t.hash, append(r.key[:0], t.op.Key...)
	r.placement = t.op.Placement
	r.queueHead, r.queueTail = t, t
	r.next, s.rounds = s.rounds, r
	s.numRounds.Add(1)
	return r
}

// enqueueTask appends t to the queue. The caller holds the stripe's lock.
func (r *round) enqueueTask(t *task) {
	if r.queueTail == nil {
		r.queueHead = t
	} else {
		r.queueTail.next = t
	}
	r.queueTail = t
}

// withdrawTask removes t from its queue and marks it abandoned. It reports whether t was queued.
func (c *Coordinator) withdrawTask(t *task) bool {
	s := c.stripeFor(t.hash)
	s.Lock()
	defer s.Unlock()
	if atomic.LoadUint32(&t.state) != taskQueued {
		return false
	}
	r := s.findRound(t)
	if r == nil {
		return false
	}
	var prev *task
	for cur := r.queueHead; cur != nil; prev, cur = cur, cur.next {
		if cur != t {
			continue
		}
		if prev == nil {
			r.queueHead = t.next
		} else {
			prev.next = t.next
		}
		if r.queueTail == t {
			r.queueTail = prev
		}
		atomic.StoreUint32(&t.state, taskAbandoned)
		return true
	}
	return false
}

// adoptRound starts a goroutine to finish a round whose leader has detached, or that runs a long program.
// The admitted operations and the overdue replica calls bound the number of these goroutines.
func (c *Coordinator) adoptRound(r *round) {
	w := newWorker()
	w.c, w.roundsLed, w.nowIsStale, r.leader = c, 1, true, w
	go func() {
		c.runRound(w, r)
		for w.roundsLed > 0 {
			<-w.wake
			for _, e := range w.drainEvents() {
				w.handleEvent(e)
			}
		}
	}()
}

// reclaimTasks moves in-flight tasks back to taskApplying and drops the abandoned ones.
func (r *round) reclaimTasks() {
	var last *task
	for t := r.serving; t != nil; t = t.next {
		if atomic.LoadUint32(&t.state) == taskApplying || atomic.CompareAndSwapUint32(&t.state, taskInFlight, taskApplying) {
			last = t
			continue
		}
		if last == nil {
			r.serving = t.next
		} else {
			last.next = t.next
		}
	}
}

// requeueTasks puts the list t, which the leader holds, back at the head of the queue.
func (c *Coordinator) requeueTasks(r *round, t *task) {
	if t == nil {
		return
	}
	s := c.stripeFor(r.hash)
	s.Lock()
	defer s.Unlock()
	first, last := t, t
	for cur := t; cur != nil; last, cur = cur, cur.next {
		cur.modified = false
		atomic.StoreUint32(&cur.state, taskQueued)
	}
	last.next = r.queueHead
	if r.queueHead == nil {
		r.queueTail = last
	}
	r.queueHead = first
	if r.serving == t {
		r.serving = nil
	}
}

// finishRound completes the round's tasks, and reports whether w leads the next round.
func (c *Coordinator) finishRound(w *worker, r *round) bool {
	r.turn.Release()
	delay := r.planDelay()
	for t := r.serving; t != nil; {
		next := t.next // A completed task belongs to its batch again
		t.next = nil
		owner := t.worker
		if atomic.CompareAndSwapUint32(&t.state, taskApplying, taskDone) || atomic.CompareAndSwapUint32(&t.state, taskInFlight, taskDone) {
			t.timings = r.timings
			if owner == w {
				w.onTaskDone(t)
			} else {
				owner.postEvent(event{task: t})
			}
		}
		t = next
	}
	r.serving = nil
	if delay > 0 && c.tryDelayRound(w, r, delay) {
		return false
	}
	return c.passRound(w, r)
}

// passRound lets the worker of the first queued task lead r, and reports whether that worker is w. It
// removes r if no task is queued.
func (c *Coordinator) passRound(w *worker, r *round) bool {
	s := c.stripeFor(r.hash)
	s.Lock()
	r.delay = roundDelay{}
	if r.queueHead == nil {
		s.removeRound(r)
		s.Unlock()
		w.roundsLed--
		r.returnToPool()
		return false
	}
	leader := r.queueHead.worker
	s.Unlock()
	r.resetForNewTasks()
	if leader == w {
		return true
	}
	w.roundsLed--
	if !leader.postEvent(event{round: r}) {
		c.adoptRound(r)
	}
	return false
}

func (s *stripe) removeRound(r *round) {
	link := &s.rounds
	for *link != r {
		link = &(*link).next
	}
	*link, r.next = r.next, nil
	s.numRounds.Add(-1)
}

func (r *round) returnToPool() {
	if invariants.Enabled && (r.leader == nil || r.serving != nil || r.queueHead != nil || r.quorumCall != nil) {
		invariants.Fail("the round of key %q returns to the pool twice, or while it is in use", r.key)
	}
	r.leader, r.top, r.route, r.item, r.taskLimit = nil, nil, nil, unkai.Item{}, 0
	r.call.Reset()
	clear(r.attempts)
	if max(cap(r.call.Buf), cap(r.scratch[0]), cap(r.scratch[1]), cap(r.staged)) > maxPooledBytes {
		r.staged = nil
		r.call, r.scratch = replica.Call{}, [2][]byte{}
	}
	r.c.roundPool.Put(r)
}
