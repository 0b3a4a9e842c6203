package coordinator

import (
	"cmp"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/core/round"
	"unkai/internal/store"
)

// This file moves a key's tasks from the driver's queue into a round, and back to their batches. One round
// serves the tasks of many batches, and its leader is the goroutine of only one of them. The others can
// time out and reuse their memory at any time. A task's state decides whether the leader or the batch may
// access that memory.

// task is one operation of a batch. op and result point into the batch, so a leader may access them
// only in state taskApplying, or in state taskQueued under the stripe's lock.
// The task itself belongs to the batch's worker, which is not reused after a timeout. A leader can therefore still
// read state and next of an abandoned task.
type task struct {
	op      *kv.Op
	result  *kv.Result
	worker  *worker
	hash    uint64
	index   int
	covered int    // The bytes that the task has taken from its batch's Budget
	state   uint32 // Atomic once another goroutine can reach the task
	next    *task  // In a driver's queue or round

	// opState belongs to package round.
	opState round.OpState
	// mayTakeEffect, in state taskInFlight, means that the task is in doubt if its batch abandons it.
	mayTakeEffect bool
	// promised is set for the tasks of EnsureReplicated. It receives round.Round.Promised.
	promised *kv.Ballot

	// Only the worker accesses these.
	read int // The index in worker.reads, once a direct read waits for replicas
	// blocksKey is set while the task is a direct read in flight or waits for one. See read_order.go.
	blocksKey bool
	follower  *task
	// group is set from the end of a direct read of a group until its followers start.
	group *sharedGroup

	// Access metadata saved by a direct read that fell back to a round.
	hasSavedAccess, fetched bool
	accessed                uint32

	timings timings // Set when the task completes
}

// Task states. On timeout, a batch may abandon a queued task or an in-flight task. It may not abandon a task that
// a leader is applying.
const (
	taskQueued    uint32 = iota // In a driver's queue, under the stripe's lock
	taskApplying                // A leader is reading op and writing result
	taskInFlight                // Waiting for replicas; op and result are not accessed
	taskWaiting                 // Not started, because a direct read of its key is in flight
	taskDone                    // The result is final
	taskAbandoned               // The batch has timed out
)

// enqueueTask appends t to the queue. The caller holds the stripe's lock.
func (d *driver) enqueueTask(t *task) {
	if d.queueTail == nil {
		d.queueHead = t
	} else {
		d.queueTail.next = t
	}
	d.queueTail = t
}

// localReadNeeds is what a round's tasks need of its local read.
type localReadNeeds struct {
	access     store.AccessTime
	needsValue bool
	valueLen   int // The expected size of the value, from task.covered, or 0
}

func (needs *localReadNeeds) addTask(t *task, now int64) {
	if needs.access == store.NoAccess {
		needs.access = store.AccessTimeOf(t.op, now)
	}
	// KnownBallot means that the task's sender already has the value of that ballot. If the record turns out to have
	// another version, the driver repeats the local read with the value (mustReadAgain).
	if t.needsValue() && t.op.KnownBallot == 0 {
		needs.needsValue = true
		needs.valueLen = max(needs.valueLen, t.covered)
	}
}

// selectTasks returns what the round's tasks need of the local read, and marks them in flight. A retry keeps its
// tasks, because newer ones would inherit its remaining tries.
func (c *Coordinator) selectTasks(d *driver) localReadNeeds {
	if d.serving == nil {
		return c.dequeueTasks(d)
	}
	needs := localReadNeeds{access: store.NoAccess}
	for t := d.serving; t != nil; t = t.next {
		needs.addTask(t, d.place.now)
	}
	d.markInFlight()
	return needs
}

// dequeueTasks moves queued tasks to the round, up to its limit. They are in flight, so that their batches can
// abandon them if the local read hangs. While it holds the stripe's lock, it also updates d.memory, which keeps
// the round from reusing a ballot.
// After the outcome round.Split, d.taskLimit gives each task its own round until the queue is empty (finish.go).
func (c *Coordinator) dequeueTasks(d *driver) (needs localReadNeeds) {
	needs.access = store.NoAccess
	remaining := cmp.Or(d.taskLimit, maxTasksPerRound)
	s := c.stripeFor(d.hash)
	s.Lock()
	defer s.Unlock()
	d.memory.Merge(s.memory)
	d.serving = d.queueHead
	var last *task
	for t := d.queueHead; t != nil && remaining > 0; t = t.next {
		needs.addTask(t, d.place.now)
		t.opState = round.OpState{}
		t.mayTakeEffect = false
		atomic.StoreUint32(&t.state, taskInFlight)
		last = t
		remaining--
	}
	if last != nil && last.next != nil {
		d.queueHead = last.next
		last.next = nil
		return needs
	}
	d.queueHead = nil
	d.queueTail = nil
	d.taskLimit = 0
	return needs
}

// requeueTasks puts the tasks from first on, which the leader is applying, back at the head of the queue.
func (c *Coordinator) requeueTasks(d *driver, first *task) {
	if first == nil {
		return
	}
	s := c.stripeFor(d.hash)
	s.Lock()
	defer s.Unlock()
	var last *task
	for t := first; t != nil; t = t.next {
		atomic.StoreUint32(&t.state, taskQueued)
		last = t
	}
	last.next = d.queueHead
	if d.queueHead == nil {
		d.queueTail = last
	}
	d.queueHead = first
	if d.serving == first {
		d.serving = nil
	}
}

// withdrawTask removes t from its queue and marks it abandoned. It reports whether t was queued.
func (c *Coordinator) withdrawTask(t *task) bool {
	s := c.stripeFor(t.hash)
	s.Lock()
	defer s.Unlock()
	if atomic.LoadUint32(&t.state) != taskQueued {
		return false
	}
	d := s.findDriver(t)
	if d == nil {
		return false
	}
	var prev *task
	for link := &d.queueHead; *link != nil; link = &prev.next {
		if *link == t {
			*link = t.next
			if d.queueTail == t {
				d.queueTail = prev
			}
			atomic.StoreUint32(&t.state, taskAbandoned)
			return true
		}
		prev = *link
	}
	return false
}

// markInFlight lets the batches abandon the round's tasks, which the leader is applying. It is safe to call after
// sending: the replicas have copied what they need, and this goroutine handles their responses.
func (d *driver) markInFlight() {
	mayTakeEffect := d.state.MayTakeEffect()
	for t := d.serving; t != nil; t = t.next {
		t.mayTakeEffect = mayTakeEffect && t.opState.IsModified()
		atomic.StoreUint32(&t.state, taskInFlight)
	}
}

// reclaimTasks moves in-flight tasks back to taskApplying and drops the abandoned ones.
func (d *driver) reclaimTasks() {
	link := &d.serving
	for t := d.serving; t != nil; t = t.next {
		isApplying := atomic.LoadUint32(&t.state) == taskApplying
		if isApplying || atomic.CompareAndSwapUint32(&t.state, taskInFlight, taskApplying) {
			link = &t.next
		} else {
			*link = t.next
		}
	}
}

// completeTasks returns the round's tasks, which the leader w is applying, to their batches.
func (d *driver) completeTasks(w *worker) {
	for t := d.serving; t != nil; {
		next := t.next // A completed task belongs to its batch again
		owner := t.worker
		t.next = nil
		t.timings = d.timings
		atomic.StoreUint32(&t.state, taskDone)
		if owner == w {
			w.onTaskDone(t)
		} else {
			owner.postEvent(event{task: t})
		}
		t = next
	}
	d.serving = nil
}

// describeTasks returns the round's operations for its state machine.
func (d *driver) describeTasks() (ops round.Operations) {
	for t := d.serving; t != nil; t = t.next {
		ops.Count++
		ops.Replicates = ops.Replicates || t.promised != nil
	}
	return ops
}
