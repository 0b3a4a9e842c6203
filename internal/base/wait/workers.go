package wait

import (
	"sync"
	"time"
)

// maxWorkerIdleTime is the longest time for which a worker waits for another job. One timer ends all idle workers
// together, so most of them wait less.
const maxWorkerIdleTime = 10 * time.Second

// Workers starts each job at once, on a goroutine that has finished an earlier job if there is one. A new goroutine
// must grow its stack, which can cost more than its job. The caller limits the number of concurrent jobs.
type Workers[T any] struct {
	newWorker func() (run func(job T))
	running   sync.WaitGroup

	mu         sync.Mutex  // Guards the fields below
	idle       []chan T    // One for each idle worker, the most recent last. Closing it ends the worker.
	retirement *time.Timer // Ends the idle workers; nil unless it is pending
	closed     bool
}

// NewWorkers returns Workers that call newWorker once for each goroutine. Its result runs that goroutine's jobs.
func NewWorkers[T any](newWorker func() (run func(job T))) *Workers[T] {
	return &Workers[T]{newWorker: newWorker}
}

// Start runs a job on another goroutine. It must not be called during or after Close.
func (w *Workers[T]) Start(job T) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var jobs chan T
	if n := len(w.idle); n > 0 {
		jobs, w.idle = w.idle[n-1], w.idle[:n-1]
	} else {
		jobs = w.addWorker()
	}
	jobs <- job
}

func (w *Workers[T]) addWorker() chan T {
	jobs := make(chan T, 1)
	w.running.Go(func() {
		run := w.newWorker()
		for job := range jobs {
			run(job)
			w.markIdle(jobs)
		}
	})
	return jobs
}

func (w *Workers[T]) markIdle(jobs chan T) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		close(jobs)
		return
	}
	w.idle = append(w.idle, jobs)
	if w.retirement == nil {
		w.retirement = time.AfterFunc(maxWorkerIdleTime, w.retireIdle)
	}
}

func (w *Workers[T]) retireIdle() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, jobs := range w.idle {
		close(jobs)
	}
	w.idle = nil
	if w.retirement != nil {
		w.retirement.Stop()
		w.retirement = nil
	}
}

// Close waits for the running jobs, and ends all goroutines.
func (w *Workers[T]) Close() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.retireIdle()
	w.running.Wait()
}
