package frontend

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/loglimit"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/telemetry/latency"
)

// Server holds the state that all client ports of a process share. Use New. It accepts connections, limits their number
// and drains them in a shutdown. Each connection has a Protocol, which package memcache, redis or sentinel implements.
type Server struct {
	cfg           Config
	ctx           context.Context // Ends when the shutdown starts
	cancel        context.CancelFunc
	started       time.Time
	buffers       sync.Pool     // Of *[]byte, each with SmallBuffer bytes
	workspaces    atomic.Uint32 // The number created so far
	replyQueues   []replyQueue
	open          atomic.Int64 // Admitted connections whose goroutines have not ended
	total         serverCounters
	countsAtReset CommandCounts // What sumCounts subtracts since ResetStats; guarded by mu

	Detail    DetailStats
	durations [durationStripes]durations
	// Latencies times the same operations as durations, finely enough for a p99.
	Latencies latency.Recorder
	refusals  refusalCounts
	failures  clientFailures

	largeCollection largeRecord
	largeGroup      largeRecord

	logLimiter loglimit.Limiter // For warnings that many clients can cause at once

	mu              sync.Mutex // Guards the fields below
	conns           map[*Conn]struct{}
	sessions        map[*Session]struct{} // Those that can be evicted
	unauthenticated list.List             // Of *Conn, a subset of conns; see login_queue.go
	lastLogins      map[string]time.Time  // By user
	evicted         int                   // Members of conns that have lost their slots
	closing         bool                  // Shutdown has started
	active          sync.WaitGroup        // Counts calls of Serve, connections, and the running operations of sessions
	listeners       []net.Listener
}

// New returns a Server. Call Serve to accept connections.
func New(cfg Config) *Server {
	cfg.MaxKeyLen = cmp.Or(cfg.MaxKeyLen, kv.MaxKeyLen)
	cfg.LingerTime = cmp.Or(cfg.LingerTime, defaultLingerTime)
	s := &Server{cfg: cfg, started: time.Now(), conns: map[*Conn]struct{}{}, replyQueues: newReplyQueues()}
	s.cfg.Lister = meteredLister{cfg.Lister, s}
	s.sessions = map[*Session]struct{}{}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	cfg.Memory.OnShortage(s.reclaimMemory)
	s.buffers.New = func() any { b := make([]byte, SmallBuffer); return &b }
	return s
}

// Context returns a context for long commands, which ends when the shutdown starts.
func (s *Server) Context() context.Context { return s.ctx }

// Serve accepts connections until Shutdown, and then returns nil.
func (s *Server) Serve(ln net.Listener, newProtocol func(*Conn) Protocol) error {
	s.mu.Lock()
	s.listeners = append(s.listeners, ln)
	isFirst := len(s.listeners) == 1
	closing := s.closing
	if !closing {
		s.active.Add(1) // Shutdown must also wait for a connection that is being accepted
		defer s.active.Done()
	}
	s.mu.Unlock()
	if closing {
		return ln.Close()
	}
	if isFirst && s.cfg.IdleTimeout > 0 {
		stop := make(chan struct{})
		defer close(stop)
		go s.closeIdleConns(stop)
	}
	port := ln.Addr().String()
	backoff := wait.Backoff{Min: 5 * time.Millisecond, Max: time.Second}
	for {
		nc, err := ln.Accept()
		if err == nil {
			backoff.Reset()
			c, isAdmitted := s.Admit(port, nc)
			protocol := newProtocol(c) // It sets the LimitNotice that a rejected client gets
			if isAdmitted {
				go c.Serve(protocol)
			} else {
				c.rejectAtLimit()
			}
			continue
		}
		if s.ctx.Err() != nil { // Shutdown cancels it before it closes the listeners
			return nil
		}
		if _, ok := errors.AsType[net.Error](err); !ok {
			return fmt.Errorf("accept a connection: %w", err)
		}
		// Most likely out of file descriptors, which resolves when a client disconnects.
		s.meterRejection(err)
		s.cfg.Log.Warn("failed to accept a connection", "err", err, "hint", "check the limit on open files")
		time.Sleep(backoff.Next())
	}
}

// rejectAtLimit closes a connection beyond the limit. A memcached client gets no error line, which libmemcached
// would treat as a miss.
func (c *Conn) rejectAtLimit() {
	c.s.total.rejected.Add(1)
	c.s.total.rejectedAt.Store(int64(c.s.Uptime()) + 1)
	c.s.meterRejection(fmt.Errorf("the limit of %d connections is reached", c.s.cfg.MaxConns))
	if c.LimitNotice != "" && c.nc.SetWriteDeadline(time.Now().Add(drainIdleTime)) == nil {
		_, _ = io.WriteString(c.nc, c.LimitNotice) // The client notices the close in any case
	}
	_ = c.nc.Close()
	c.s.LogWarning(c.nc, "rejected a connection at the connection limit",
		"open", c.s.cfg.MaxConns, "hint", "raise --max-connections or use smaller connection pools")
}

// Admit registers a connection of the listener with the given address, if it finds a slot. The caller must then
// serve it, and otherwise close it. A connection accepted during shutdown is drained like the others.
func (s *Server) Admit(port string, nc net.Conn) (c *Conn, isAdmitted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c = newConn(s, nc)
	if !s.findSlot() {
		return c, false
	}
	c.port = port
	s.conns[c] = struct{}{}
	s.trackUnauthenticated(c)
	s.total.opened.Add(1)
	s.open.Add(1)
	s.active.Add(1)
	if s.closing {
		c.StartDrain()
	}
	return c, true
}

// findSlot reports whether a new connection fits. At the limit, it tries to evict another one. s.mu must be held.
func (s *Server) findSlot() bool {
	if len(s.conns)-s.evicted < s.cfg.MaxConns {
		return true
	}
	// reclaimSlot evicts a connection whose client has left or stalled.
	return s.reclaimSlot() || s.evictUnauthenticated()
}

func (s *Server) removeConn(c *Conn) {
	s.mu.Lock()
	delete(s.conns, c)
	if c.isEvicted {
		s.evicted--
	}
	c.leaveLoginQueue()
	s.total.commands.add(&c.Counts)
	s.mu.Unlock()
	s.open.Add(-1)
	s.active.Done()
}

// Shutdown stops accepting connections and drains the open ones. When ctx ends, it closes the remaining
// connections forcibly, waits up to one more second for them, and returns an error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.cancel()
	s.mu.Lock()
	s.closing = true
	listeners := s.listeners
	s.mu.Unlock()
	var err error
	for _, ln := range listeners { // Close them first, so that drained clients cannot reconnect
		if closeErr := ln.Close(); !errors.Is(closeErr, net.ErrClosed) {
			err = errors.Join(err, closeErr)
		}
	}
	s.mu.Lock()
	for c := range s.conns {
		c.StartDrain()
	}
	s.mu.Unlock()
	done := make(chan struct{})
	go func() {
		s.active.Wait()
		close(done)
	}()
	if s.awaitDrains(ctx, done) {
		return err
	}
	s.mu.Lock()
	n := len(s.conns)
	for c := range s.conns {
		c.forceClose()
	}
	s.mu.Unlock()
	err = errors.Join(err, fmt.Errorf("%d connections were closed forcibly: %w", n, ctx.Err()))
	if wait.Receive(done, forceCloseTimeout) {
		return err
	}
	s.mu.Lock()
	n = len(s.conns)
	s.mu.Unlock()
	return errors.Join(err, fmt.Errorf("%d connections did not close because their operations hang", n))
}

// awaitDrains reports whether done is closed before ctx ends. After DeliveryTimeout, it no longer waits for
// clients that do not read.
func (s *Server) awaitDrains(ctx context.Context, done <-chan struct{}) bool {
	for delay := DeliveryTimeout; ; delay = drainIdleTime {
		select {
		case <-done:
			return true
		case <-ctx.Done():
			return false
		case <-time.After(delay):
			s.closeWaitingConns()
		}
	}
}

// closeWaitingConns closes the connections that wait for their clients.
func (s *Server) closeWaitingConns() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if c.stall.isRunning() {
			s.LogWarning(c.nc, "closed a connection whose client did not read its replies during a shutdown",
				"hint", "check that client; it may repeat requests that have taken effect")
			c.forceClose()
		}
	}
}

// forceCloseTimeout is how long Shutdown waits for forcibly closed connections to exit.
// A connection that is blocked in a request must not keep the process from stopping.
const forceCloseTimeout = time.Second

// beginRequest adds a request without a Conn to s.active, unless the server is shutting down.
func (s *Server) beginRequest() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closing {
		s.active.Add(1)
	}
	return !s.closing
}

// LogWarning logs a message at most once per minute, for events that many clients can cause at once.
func (s *Server) LogWarning(client net.Conn, msg string, args ...any) {
	if suppressed, ok := s.logLimiter.Allow(msg, time.Minute); ok {
		s.cfg.Log.Warn(msg, append(args, "client", client.RemoteAddr(), "times", suppressed+1)...)
	}
}
