package redis

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/hold"
	"unkai/internal/server/frontend"
	"unkai/internal/telemetry/activity"
)

var errTimeout = errors.New("timed out behind other commands on this key")

// queues runs the procedures that no round runs, as a read and a conditional write. It holds a queue for each key
// that has unfinished procedures, so that the clients of one process do not conflict. A connection waits for its
// procedures, so the connection limit bounds their number.
//
// Most procedures that write run in a round on the record's coordinator instead (programs.go). A queue gets the
// procedures that only read, are very large, or use an always-writable key; see canRunInRound. If the conditional write
// finds that the key has changed, which is a conflict, its procedures stay queued for the next cycle.
type queues struct {
	*procedureRunner
	timeout time.Duration
	slowLog *activity.SlowLog
	batches sync.Pool // Of *cycleBatches

	mu    sync.Mutex
	byKey map[string]*queue
}

// queue holds the unfinished procedures of one record, in order.
type queue struct {
	key     []byte       // The record ID
	arrived []*procedure // Guarded by queues.mu

	// The goroutine that runs the queue owns the remaining fields.
	procedures []*procedure // They precede arrived
	applied    int          // The first procedures, whose outcome depends on the running commit
	cycleStart time.Time
	hold       hold.Tag // Of the cycle's read and write
}

func newQueues(front *frontend.Server, cfg Config) *queues {
	qs := &queues{
		procedureRunner: newProcedureRunner(front, cfg.Scripts, cfg.Topology),
		timeout:         cfg.Timeout,
		slowLog:         cfg.SlowLog,
		byKey:           map[string]*queue{},
	}
	qs.batches.New = func() any { return new(cycleBatches) }
	return qs
}

// run returns when all procedures have an outcome. sender is their connection, or nil.
func (qs *queues) run(sender kv.BatchSender, procedures []*procedure) {
	var done sync.WaitGroup
	done.Add(len(procedures))
	start := time.Now()
	for _, proc := range procedures {
		proc.done, proc.arrival, proc.deadline = &done, start, start.Add(qs.timeout)
	}
	created := qs.enqueue(procedures)
	qs.runCycle(sender, created...)
	for _, q := range created {
		if !qs.removeIfIdle(q) {
			go qs.runUntilIdle(q)
		}
	}
	done.Wait()
	qs.logSlowest(procedures)
}

// logSlowest adds at most one procedure of a batch to the slow log. The data path logs slow reads and commits.
func (qs *queues) logSlowest(procedures []*procedure) {
	proc := slices.MaxFunc(procedures, func(a, b *procedure) int { return cmp.Compare(a.waited+a.ran, b.waited+b.ran) })
	if !proc.logged && proc.waited+proc.ran >= qs.slowLog.Threshold() {
		op, res := new(kv.Op), new(kv.Result)
		proc.describe(op, res)
		qs.slowLog.Record(op, res, time.Since(proc.arrival), activity.Timings{Queue: proc.waited.Milliseconds()})
		proc.logged = true
	}
}

// enqueue adds procedures to their queues. The caller must run the queues that it has created.
func (qs *queues) enqueue(procedures []*procedure) (created []*queue) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	for _, proc := range procedures {
		q := qs.byKey[string(proc.key)]
		if q == nil {
			q = &queue{key: slices.Clone(proc.key)}
			qs.byKey[string(proc.key)] = q
			created = append(created, q)
		}
		q.arrived = append(q.arrived, proc)
	}
	return created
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
	if len(q.procedures) > 0 && q.procedures[0].conflicts > 1 {
		time.Sleep(rand.N(cycleTime + 1))
	}
}

// takeArrived moves the procedures that have arrived to q.procedures.
func (qs *queues) takeArrived(q *queue) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	q.procedures, q.arrived = append(q.procedures, q.arrived...), nil
}

// removeIfIdle fails the procedures that have timed out, and removes the queue if none remain.
func (qs *queues) removeIfIdle(q *queue) bool {
	qs.takeArrived(q)
	for len(q.procedures) > 0 && q.procedures[0].isLate() {
		q.procedures[0].waited = time.Since(q.procedures[0].arrival)
		q.procedures[0].fail(errTimeout)
		q.finish(1)
	}
	qs.mu.Lock()
	defer qs.mu.Unlock()
	idle := len(q.procedures)+len(q.arrived) == 0
	if idle {
		delete(qs.byKey, string(q.key))
	}
	return idle
}

// hasSeveralSenders reports whether the procedures come from several connections. Those of one call of run share done.
func (q *queue) hasSeveralSenders() bool {
	return slices.ContainsFunc(q.procedures, func(proc *procedure) bool { return proc.done != q.procedures[0].done })
}

// finish returns the first n procedures to their connections.
func (q *queue) finish(n int) {
	for _, proc := range q.procedures[:n] {
		proc.hold = q.hold
		proc.done.Done()
	}
	clear(q.procedures[:n])
	q.procedures = q.procedures[n:]
}
