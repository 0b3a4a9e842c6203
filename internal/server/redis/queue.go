package redis

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/base/account"
	"unkai/internal/monitor/activity"
	"unkai/internal/server/frontend"
)

var errTimeout = errors.New("timed out behind other commands on this key")

// queues runs the tasks that no round runs, as a read and a conditional write. It holds a queue for each key
// that has unfinished tasks, so that the clients of one process do not conflict. A connection waits for its
// tasks, so the connection limit bounds their number.
type queues struct {
	*taskRunner
	memory  overdraft // For the values of the running cycles
	timeout time.Duration
	slowLog *activity.SlowLog
	batches sync.Pool // Of *cycleBatches

	mu    sync.Mutex
	byKey map[string]*queue
}

// queue holds the unfinished tasks of one key, in order.
type queue struct {
	key     []byte
	arrived []*task // Guarded by queues.mu

	// The goroutine that runs the queue owns the remaining fields.
	tasks     []*task // They precede arrived
	applied   int     // The first tasks, whose outcome depends on the running commit
	cycleStart time.Time
}

func newQueues(front *frontend.Server, cfg Config) *queues {
	qs := &queues{
		taskRunner: newTaskRunner(front, cfg.Scripts, cfg.Topology),
		memory:     overdraft{front.Config().Memory.NewHolder(account.Shared, nil)},
		timeout:    cfg.Timeout,
		slowLog:    cfg.SlowLog,
		byKey:      map[string]*queue{},
	}
	qs.batches.New = func() any { return new(cycleBatches) }
	return qs
}

// run returns when all tasks have an outcome. sender may be nil.
func (qs *queues) run(sender unkai.BatchSender, tasks []*task) {
	var done sync.WaitGroup
	done.Add(len(tasks))
	start := time.Now()
	for _, t := range tasks {
		t.done, t.arrival, t.deadline = &done, start, start.Add(qs.timeout)
	}
	created := qs.enqueue(tasks)
	qs.runCycle(sender, created...)
	for _, q := range created {
		if !qs.removeIfIdle(q) {
			go qs.runUntilIdle(q)
		}
	}
	done.Wait()
	qs.logSlowest(tasks)
}

// logSlowest adds at most one task of a batch to the slow log. The data path logs slow reads and commits.
func (qs *queues) logSlowest(tasks []*task) {
	t := slices.MaxFunc(tasks, func(a, b *task) int { return cmp.Compare(a.waited+a.ran, b.waited+b.ran) })
	if !t.logged && t.waited+t.ran >= qs.slowLog.Threshold() {
		op, res := t.describe()
		qs.slowLog.Record(op, res, time.Since(t.arrival), activity.Timings{Queue: t.waited.Milliseconds()})
		t.logged = true
	}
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

// isBusy reports whether this process is running a key's queue.
func (qs *queues) isBusy(key []byte) bool {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	return qs.byKey[string(key)] != nil
}

func (qs *queues) runUntilIdle(q *queue) {
	for {
		start := time.Now()
		qs.runCycle(nil, q)
		q.backOff(time.Since(start))
		if qs.removeIfIdle(q) {
			return
		}
	}
}

// backOff sleeps for a random part of a cycle after repeated conflicts. Otherwise two queues can run
// in step, and the same one loses every time.
func (q *queue) backOff(cycleTime time.Duration) {
	if len(q.tasks) > 0 && q.tasks[0].conflicts > 1 {
		time.Sleep(rand.N(cycleTime + 1))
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
	for len(q.tasks) > 0 && q.tasks[0].isLate() {
		q.tasks[0].waited = time.Since(q.tasks[0].arrival)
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

func (q *queue) hasSeveralSenders() bool {
	return slices.ContainsFunc(q.tasks, func(t *task) bool { return t.done != q.tasks[0].done })
}

// finish returns the first n tasks to their connections.
func (q *queue) finish(n int) {
	for _, t := range q.tasks[:n] {
		t.done.Done()
	}
	clear(q.tasks[:n])
	q.tasks = q.tasks[n:]
}
