package redis

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"unkai/internal/server/frontend"
)

var errTimeout = errors.New("timed out behind other commands on this key")

// queues holds a queue for each key that has unfinished tasks. A connection waits for its tasks, so
// the connection limit bounds their number.
type queues struct {
	front     *frontend.Server
	shared    frontend.Config
	timeout   time.Duration
	forwarder *forwarder
	batches   sync.Pool // Of *roundBatches

	mu    sync.Mutex
	byKey map[string]*queue
}

// queue holds the unfinished tasks of one key, in order.
type queue struct {
	key     []byte
	arrived []*task // Guarded by queues.mu

	// The goroutine that runs the queue owns the remaining fields.
	tasks   []*task // They precede arrived
	applied int     // The first tasks, whose outcome depends on the running commit
}

func newQueues(front *frontend.Server, cfg Config) *queues {
	qs := &queues{front: front, shared: front.Config(), timeout: cfg.Timeout, byKey: map[string]*queue{}}
	qs.forwarder = &forwarder{Config: cfg, front: front, contended: map[string]contention{}}
	qs.batches.New = func() any { return new(roundBatches) }
	return qs
}

// run returns when all tasks have an outcome.
func (qs *queues) run(tasks []*task) {
	var done sync.WaitGroup
	done.Add(len(tasks))
	deadline := time.Now().Add(qs.timeout)
	for _, t := range tasks {
		t.done, t.deadline = &done, deadline
		if !t.isForwarded || t.maxValueLen > qs.shared.MaxValueLen {
			t.maxValueLen = qs.shared.MaxValueLen
		}
	}
	var local []*queue
	for _, q := range qs.enqueue(tasks) {
		if qs.forwarder.findTarget(q.key) == 0 {
			local = append(local, q)
		} else {
			go qs.runUntilIdle(q)
		}
	}
	qs.runRound(local...)
	for _, q := range local {
		if !qs.removeIfIdle(q) {
			go qs.runUntilIdle(q)
		}
	}
	done.Wait()
}

// enqueue adds tasks to their queues. The caller must run the queues that it has created.
func (qs *queues) enqueue(tasks []*task) (created []*queue) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	for _, t := range tasks {
		q := qs.byKey[string(t.key)]
		if q == nil {
			q = &queue{key: slices.Clone(t.key)}
			qs.byKey[string(t.key)] = q
			created = append(created, q)
		}
		q.arrived = append(q.arrived, t)
	}
	return created
}

// isBusy reports whether this process or the key's coordinator is likely to be running its queue.
func (qs *queues) isBusy(key []byte) bool {
	if qs.forwarder.findTarget(key) != 0 {
		return true
	}
	qs.mu.Lock()
	defer qs.mu.Unlock()
	return qs.byKey[string(key)] != nil
}

func (qs *queues) runUntilIdle(q *queue) {
	for {
		qs.takeArrived(q)
		if n := qs.forwarder.forward(q.key, q.tasks); n > 0 {
			q.finish(n)
		} else {
			start := time.Now()
			qs.runRound(q)
			q.backOff(time.Since(start))
		}
		if qs.removeIfIdle(q) {
			return
		}
	}
}

// backOff sleeps for a random part of a round after repeated conflicts. Otherwise two queues can run
// in step, and the same one loses every time.
func (q *queue) backOff(roundTime time.Duration) {
	if len(q.tasks) > 0 && q.tasks[0].conflicts > 1 {
		time.Sleep(rand.N(roundTime + 1))
	}
}

// takeArrived moves the tasks that have arrived to q.tasks.
func (qs *queues) takeArrived(q *queue) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q.tasks, q.arrived = append(q.tasks, q.arrived...), nil
}

// removeIfIdle fails the tasks that have timed out, and removes the queue if none remain.
func (qs *queues) removeIfIdle(q *queue) bool {
	qs.takeArrived(q)
	for len(q.tasks) > 0 && time.Now().After(q.tasks[0].deadline) {
		q.tasks[0].fail(errTimeout)
		q.finish(1)
	}
	qs.mu.Lock()
	defer qs.mu.Unlock()
	idle := len(q.tasks)+len(q.arrived) == 0
	if idle {
		delete(qs.byKey, string(q.key))
	}
	return idle
}

// finish returns the first n tasks to their connections.
func (q *queue) finish(n int) {
	for _, t := range q.tasks[:n] {
		t.done.Done()
	}
	clear(q.tasks[:n])
	q.tasks = q.tasks[n:]
}
