package bench

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"runtime"
	"sync"
	"time"

	"unkai/internal/base/child"
	"unkai/internal/base/wait"
)

// maxConcurrentDials keeps the server's listen backlog from overflowing.
const maxConcurrentDials = 64

// Run runs the workload and returns its report. If ctx is canceled during the measurement, the
// report is partial. Failed requests are counted in the report; Run returns an error if it cannot
// measure at all. If it cannot delete its keys afterwards, it returns both the report and an error.
func Run(ctx context.Context, l Workload) (*Report, error) {
	if err := l.Validate(); err != nil {
		return nil, err
	}
	if l.SharedServers {
		l.isolateKeys() // Adds a key prefix and a TTL, and creates l.written unless the keys are to be kept
	}
	report, err := runLoad(ctx, &l)
	if l.written != nil {
		err = errors.Join(err, l.deleteKeys())
	}
	return report, err
}

func runLoad(ctx context.Context, l *Workload) (*Report, error) {
	r, err := newRunner(ctx, l)
	if err != nil {
		return nil, err
	}
	defer r.close()
	if l.Preload {
		if err := r.preloadKeys(ctx); err != nil {
			return nil, err
		}
	}
	return r.measure(ctx)
}

// runner holds the open connections of a run, and takes them through its phases.
type runner struct {
	workload *Workload
	clock    func() int64 // Nanoseconds since the runner was created
	workers  []*worker
	drivers  []driver // One for each worker
}

func newRunner(ctx context.Context, l *Workload) (_ *runner, err error) {
	l.Workers = cmp.Or(l.Workers, max(1, runtime.NumCPU()/2))
	l.Workers = min(l.Workers, l.Connections)
	conns, err := dialAll(ctx, l)
	if err != nil {
		return nil, err
	}
	r := &runner{workload: l, clock: newClock()}
	encoder := newRequestEncoder(l)
	var z *zipf
	if l.Distribution == Zipf {
		z = newZipf(l.Keys)
	}
	for i := range l.Workers {
		w := &worker{clock: r.clock, stats: newWorkerStats()}
		var workerConns []net.Conn
		for n := i; n < l.Connections; n += l.Workers {
			w.sessions = append(w.sessions, newSession(l, n, encoder, z, w))
			workerConns = append(workerConns, conns[n])
		}
		d, e := newDriver(w, workerConns)
		if e != nil {
			err = errors.Join(err, e)
			continue
		}
		r.workers = append(r.workers, w)
		r.drivers = append(r.drivers, d)
	}
	if err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

func (r *runner) close() {
	for _, d := range r.drivers {
		d.close()
	}
}

// dialAll opens all connections. If one fails, it closes the others.
func dialAll(ctx context.Context, l *Workload) ([]net.Conn, error) {
	conns, errs := make([]net.Conn, l.Connections), make([]error, l.Connections)
	wait.ForEachIndex(len(conns), maxConcurrentDials, func(i int) {
		if ctx.Err() != nil {
			errs[i] = ctx.Err()
			return
		}
		conns[i], errs[i] = l.dial(ctx, l.Endpoints[i%len(l.Endpoints)], l.Timeout)
	})
	for i, err := range errs {
		if err == nil {
			continue
		}
		for _, c := range conns {
			if c != nil {
				_ = c.Close()
			}
		}
		return nil, fmt.Errorf("connection %d: %w", i+1, err)
	}
	return conns, nil
}

// dial opens one connection.
func (l *Workload) dial(ctx context.Context, endpoint string, timeout time.Duration) (net.Conn, error) {
	dial := func() (net.Conn, error) {
		d := &net.Dialer{Timeout: timeout}
		if l.TLS != nil {
			return (&tls.Dialer{NetDialer: d, Config: l.TLS}).DialContext(ctx, "tcp", endpoint)
		}
		return d.DialContext(ctx, "tcp", endpoint)
	}
	if l.Login == nil {
		return dial()
	}
	return l.Login(dial)
}

// runPhase runs all workers until sched has ended. Canceling ctx interrupts the schedule.
func (r *runner) runPhase(ctx context.Context, sched *schedule) error {
	stop := context.AfterFunc(ctx, func() { sched.interruptedAt.Store(max(1, r.clock())) }) // 0 means no interruption
	defer stop()
	errs := make([]error, len(r.drivers))
	var wg sync.WaitGroup
	for i, d := range r.drivers {
		w := r.workers[i]
		w.schedule = sched
		for _, s := range w.sessions {
			s.startPhase()
		}
		wg.Go(func() { errs[i] = d.run() })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// preloadKeys sets every key once. It fails if any set fails, because missing keys would distort
// the measurement.
func (r *runner) preloadKeys(ctx context.Context) error {
	if err := r.runPhase(ctx, &schedule{start: r.clock(), preload: true}); err != nil {
		return fmt.Errorf("preload: %w", err)
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("preload: %w", err)
	}
	for _, w := range r.workers {
		for text, n := range w.stats.errors {
			return fmt.Errorf("preload: %d of %d keys: %s", n, r.workload.Keys, text)
		}
	}
	return nil
}

// measure runs the warm-up and the measurement.
func (r *runner) measure(ctx context.Context) (*Report, error) {
	l := r.workload
	for i, w := range r.workers {
		w.stats = newWorkerStats()
		w.quota = math.MaxInt64
		if l.Operations > 0 {
			w.quota = evenShare(l.Operations, i, l.Workers)
		}
	}
	stop := r.startProgress()
	cpuTime := child.SelfCPUTime()
	sched := newSchedule(l, r.clock())
	err := r.runPhase(ctx, sched)
	cpuTime = child.SelfCPUTime() - cpuTime
	stop()
	if err != nil {
		return nil, err
	}
	return r.buildReport(sched, cpuTime), nil
}

// evenShare splits n into nearly equal parts and returns the size of part i.
func evenShare(n int64, i, parts int) int64 {
	s := n / int64(parts)
	if int64(i) < n%int64(parts) {
		s++
	}
	return s
}

// startProgress calls OnProgress once per second until stop is called.
func (r *runner) startProgress() (stop func()) {
	if r.workload.OnProgress == nil {
		return func() {}
	}
	done, ended := make(chan struct{}), make(chan struct{})
	stats := make([]*workerStats, len(r.workers))
	for i, w := range r.workers {
		stats[i] = w.stats
	}
	go func() {
		defer close(ended)
		start := time.Now()
		var prev Progress
		for range wait.Ticks(done, time.Second) {
			p := collectProgress(stats, time.Since(start), &prev)
			r.workload.OnProgress(p)
		}
	}()
	return func() {
		close(done)
		<-ended
	}
}

// Progress is a snapshot of a running benchmark.
type Progress struct {
	Elapsed time.Duration // Since the start of the warm-up
	// These are running totals of the measurement. Warm-up operations are not counted.
	Operations, Misses, WrongValues, Errors int64
	// Throughput, in operations per second, and MeanLatency cover the time since the previous
	// Progress.
	Throughput  float64
	MeanLatency time.Duration

	latencySum int64
}

func collectProgress(stats []*workerStats, elapsed time.Duration, prev *Progress) Progress {
	p := Progress{Elapsed: elapsed}
	for _, t := range stats {
		p.Operations += t.published.done.Load()
		p.Misses += t.published.misses.Load()
		p.WrongValues += t.published.wrong.Load()
		p.Errors += t.published.failed.Load()
		p.latencySum += t.published.latencySum.Load()
	}
	if n := p.Operations - prev.Operations; n > 0 {
		p.Throughput = float64(n) / (elapsed - prev.Elapsed).Seconds()
		p.MeanLatency = time.Duration((p.latencySum - prev.latencySum) / n)
	}
	*prev = p
	return p
}
