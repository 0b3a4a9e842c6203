// Package lifecycle starts and stops node and gateway processes, and defines their client limits.
//
// Process.Start opens the components and then starts one goroutine that waits for a fatal error.
// That error or a call of Stop runs Config.Close exactly once, which cancels the background tasks
// and waits for them. The package takes no locks.
package lifecycle

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/server/frontend"
)

// stopTimeout limits how long a process waits for its clients after a failure. Requests in flight can finish within it.
const stopTimeout = 10 * time.Second

const _ = uint64(stopTimeout - frontend.DefaultRequestTimeout)

// Config connects a Process to its node or gateway.
type Config struct {
	// Close releases everything that is open, also after an incomplete start. It runs once and
	// must call StopTasks.
	Close func(context.Context) error
	// OnFailure reports the error that is about to stop a running process.
	OnFailure func(error)
	Log       *slog.Logger
}

// Process runs the background tasks of a node or gateway, and stops it on request or after its
// first fatal error.
type Process struct {
	cfg      Config
	ctx      context.Context // of the tasks
	cancel   context.CancelFunc
	tasks    sync.WaitGroup
	failed   chan error            // Holds the first fatal error until it is handled
	err      atomic.Pointer[error] // That error, once it stops the running process
	stopping atomic.Bool           // Set by the first call of Stop
	done     chan struct{}         // Closed when Config.Close has returned
}

// New returns a process that has not started.
func New(cfg Config) *Process {
	ctx, cancel := context.WithCancel(context.Background())
	return &Process{cfg: cfg, ctx: ctx, cancel: cancel, failed: make(chan error, 1), done: make(chan struct{})}
}

// Start calls open, and stops the process if open fails. An error passed to Fail takes effect only
// after open has returned, so that no component is closed while it is being opened.
func (p *Process) Start(ctx context.Context, open func(context.Context) error) error {
	if err := open(ctx); err != nil {
		return errors.Join(err, p.stopWithTimeout())
	}
	go p.stopOnFailure()
	return nil
}

// Go runs a background task. Its context ends when StopTasks is called.
func (p *Process) Go(task func(context.Context)) { p.tasks.Go(func() { task(p.ctx) }) }

// StopTasks cancels the background tasks and waits for them.
func (p *Process) StopTasks() {
	p.cancel()
	p.tasks.Wait()
}

// Fail reports a fatal error. It does not block, and any goroutine may call it.
func (p *Process) Fail(err error) {
	select {
	case p.failed <- err:
	default: // an earlier error is stopping the process
	}
}

// Failed delivers the first fatal error to an open function that would otherwise wait forever.
func (p *Process) Failed() <-chan error { return p.failed }

// stopOnFailure waits for the first failure, reports it and stops the process. It returns early if
// the process stops for another reason.
func (p *Process) stopOnFailure() {
	select {
	case <-p.done:
		return
	case err := <-p.failed:
		p.err.Store(&err)
		p.cfg.OnFailure(err)
	}
	if err := p.stopWithTimeout(); err != nil {
		p.cfg.Log.Error("failed to stop cleanly",
			"err", err, "hint", "fix the cause and restart the process; a node recovers as after a crash")
	}
}

func (p *Process) stopWithTimeout() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	return p.Stop(ctx)
}

// Stop calls Config.Close and returns its error. Later calls wait for the first and return nil.
func (p *Process) Stop(ctx context.Context) (err error) {
	if p.stopping.CompareAndSwap(false, true) {
		err = p.cfg.Close(ctx)
		close(p.done)
	}
	<-p.done
	return err
}

// IsStopping reports whether Stop has been called.
func (p *Process) IsStopping() bool { return p.stopping.Load() }

// Done is closed when the process has stopped.
func (p *Process) Done() <-chan struct{} { return p.done }

// Err returns the fatal error that stopped the process, or nil.
func (p *Process) Err() error {
	if err := p.err.Load(); err != nil {
		return *err
	}
	return nil
}
