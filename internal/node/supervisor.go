package node

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/cluster/recovery"
)

// ErrRestart means that the node must close and open again, for example for a recovery or to rebuild its hint
// store. A node does so automatically, and stops with this error only if its Config has a Network.
// The simulation supplies a Network, and restarts the node itself.
var ErrRestart = recovery.ErrRestart

// interruptTimeout limits how long an interrupted instance waits for its clients.
// The node cannot restart until that instance has closed.
const interruptTimeout = 5 * time.Second

// supervisor runs the instances of a node, one at a time. A node restarts in this way to recover its data or to
// rebuild its hint store. The process and the node's addresses stay the same across a restart.
//
// An instance waits if its startup needs other nodes or an operator, as during a recovery. It then calls
// onWaiting, which makes start return although the node does not serve yet.
type supervisor struct {
	current atomic.Pointer[instance]        // The last instance that has served or waited
	cancel  context.CancelFunc              // Stops the current instance and prevents another
	stopCtx atomic.Pointer[context.Context] // Of the first call of Stop
	done    chan struct{}                   // Closed when the last instance has ended
	err     error                           // Why the last instance ended; valid after done
	stopErr error                           // The result of closing it; valid after done

	calls sync.RWMutex             // In-process calls hold it, so that a restart can wait for them
	open  atomic.Pointer[instance] // The instance that takes those calls; nil before it serves and during a restart
}

// start runs instances in the background, and returns when one of them serves or waits.
func (s *supervisor) start(ctx context.Context, cfg Config) error {
	var lifetime context.Context
	lifetime, s.cancel = context.WithCancel(context.Background())
	s.done = make(chan struct{})
	if ctx.Err() != nil {
		s.cancel()
	}
	started := make(chan struct{})
	go s.runInstances(lifetime, cfg, sync.OnceFunc(func() { close(started) }))
	select {
	case <-started:
		return nil
	case <-s.done:
	case <-ctx.Done():
		s.cancel()
		<-s.done
	}
	if errors.Is(s.err, ctx.Err()) {
		return s.err
	}
	return errors.Join(ctx.Err(), s.err)
}

// runInstances starts a new instance whenever one is interrupted with ErrRestart. It calls onStarted each
// time an instance serves or waits.
func (s *supervisor) runInstances(lifetime context.Context, cfg Config, onStarted func()) {
	defer close(s.done)
	defer s.cancel()
	// carried outlives the instances. It includes in-memory stores, which would lose their records if closed.
	carried := newCarryover()
	carried.hasRestoredFlag = cfg.Restored
	defer func() { s.stopErr = errors.Join(s.stopErr, carried.close()) }()
	onStop := func() {}
	if cfg.OnStop != nil {
		onStop = sync.OnceFunc(cfg.OnStop)
	}
	defer onStop()
	for {
		ctx, interrupt := context.WithCancelCause(lifetime)
		willRestart := func() bool { return cfg.Network == nil && errors.Is(context.Cause(ctx), ErrRestart) }
		n := newInstance(cfg, carried)
		n.process.interrupt = interrupt
		n.process.onWaiting = func() {
			s.current.Store(n)
			onStarted()
		}
		n.cfg.OnStop = func() {
			if !willRestart() {
				onStop()
				return
			}
			s.calls.Lock()
			defer s.calls.Unlock()
			s.open.Store(nil)
		}
		s.err = s.runInstance(ctx, n)
		interrupt(nil)
		if !willRestart() || s.stopErr != nil || n.process.Err() != nil {
			return
		}
		carried.hasRestarted = true
		// Restored declares the data directory a snapshot. A restart clears it, unless the cluster awaits that
		// snapshot.
		cfg.Restored = errors.Is(s.err, recovery.ErrRestartRestored)
		n.servers.pinPorts(&cfg)
	}
}

// runInstance runs n until it fails or ctx ends, and returns the reason.
func (s *supervisor) runInstance(ctx context.Context, n *instance) error {
	err := n.process.Start(ctx, n.open)
	if err == nil {
		s.open.Store(n)
		n.process.onWaiting()
		select {
		case <-n.process.Done():
		case <-ctx.Done():
			s.stopErr = s.stopInstance(n)
		}
		if err := n.process.Err(); err != nil {
			return err
		}
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return errors.Join(cause, s.stopErr)
	}
	return err
}

func (s *supervisor) stopInstance(n *instance) error {
	if ctx := s.stopCtx.Load(); ctx != nil {
		return n.process.Stop(*ctx)
	}
	ctx, cancel := context.WithTimeout(context.Background(), interruptTimeout)
	defer cancel()
	return n.process.Stop(ctx)
}

// withOpenInstance calls f, unless the node's store is closed for a recovery. It also calls f after the
// final stop, when the instance rejects new requests.
func (s *supervisor) withOpenInstance(f func(*instance)) error {
	s.calls.RLock()
	defer s.calls.RUnlock()
	n := s.open.Load()
	if n == nil {
		return errors.New("this node is not serving: " + s.current.Load().process.Phase())
	}
	f(n)
	return nil
}

// IsWaiting reports whether the node waits for a recovery of its data, or takes part in one.
func (s *supervisor) IsWaiting() bool { return s.open.Load() == nil }

// Stop shuts the node down gracefully. It finishes accepted requests, makes their writes durable
// and releases all resources. Connections still open when ctx ends are closed. Later calls wait for
// the first one.
func (s *supervisor) Stop(ctx context.Context) error {
	isFirst := s.stopCtx.CompareAndSwap(nil, &ctx)
	s.cancel()
	<-s.done
	if !isFirst {
		return nil
	}
	return s.stopErr
}

// Done is closed when the node has stopped, by Stop or because it failed.
func (s *supervisor) Done() <-chan struct{} { return s.done }

// Err returns the error that stopped the node, or nil after a graceful shutdown.
func (s *supervisor) Err() error {
	select {
	case <-s.done:
		if errors.Is(s.err, context.Canceled) {
			return nil // Stop has ended a wait
		}
		return s.err
	default:
		return s.current.Load().process.Err()
	}
}

// pinPorts replaces each port 0 in cfg with the port that the listener was given, so that the next
// instance has the same addresses.
func (s *servers) pinPorts(cfg *Config) {
	pin := func(address *string, l net.Listener) {
		host, port, err := net.SplitHostPort(*address)
		if l == nil || err != nil || port != "0" {
			return
		}
		if _, port, err = net.SplitHostPort(l.Addr().String()); err == nil {
			*address = net.JoinHostPort(host, port)
		}
	}
	pin(&cfg.Listen, s.Memcached)
	pin(&cfg.Redis.Listen, s.Redis)
	pin(&cfg.Sentinel.Listen, s.sentinel)
	pin(&cfg.HTTP, s.HTTP)
	pin(&cfg.Metrics, s.Metrics)
	pin(&cfg.Peer, s.peer)
}
