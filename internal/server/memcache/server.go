package memcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/routes"
	"unkai/internal/security/auth"
)

// Handler executes operations.
type Handler interface {
	// Do appends the results of b.Ops[len(b.Results):] to b.Results, in order. It may stop early
	// when b.Values exceeds b.Room, but completes at least one operation.
	Do(b *unkai.Batch)
}

// Lister lists keys.
type Lister interface {
	ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error)
	EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error)
}

// Config configures a Server. Handler, FlushAll, Stats and Now are required.
type Config struct {
	Handler Handler
	// IsDistant, if set, reports whether a batch of reads that starts with key waits for another data
	// center. Such a batch may have up to 1,024 operations instead of 128.
	IsDistant func(key []byte) bool
	// FlushAll invalidates all items at the given time in Unix milliseconds; a past time means now.
	// It returns when the flush is done or durably scheduled. After any error other than
	// NotAppliedError, the outcome is in doubt.
	FlushAll func(idleSince int64) error
	// DisableFlushAll rejects flush_all, as memcached -F does.
	DisableFlushAll bool
	// Audit, if set, is called once for each flush_all and key listing, whatever its outcome.
	Audit func(api.Event)
	// Stats returns the node's lines for a section of the stats command, or false if the section
	// does not exist.
	Stats func(section string) ([]Stat, bool)
	Now   func() int64
	Log   *slog.Logger
	// Guard authenticates clients. If it is nil, every client may do everything.
	Guard *auth.Authenticator
	// OnFailure, if set, is called for each failed operation.
	OnFailure func(*unkai.Op, *unkai.Result)
	// Lister lists keys. If it is nil, listing is unavailable.
	Lister Lister
	// SupportsTerms reports whether the cluster stores client-supplied index terms. nil means
	// false.
	SupportsTerms func() bool
	// Routes returns the routing table, and ClusterID the cluster's ID. Both are nil at a gateway.
	Routes    func() *routes.Table
	ClusterID func() uint64
	// Version is the Unkai release, which stats reports.
	Version string
	// MaxConns limits the number of connections. MaxValueLen limits values, in bytes.
	MaxConns, MaxValueLen int
	// MaxKeyLen limits keys, in bytes. 0 means unkai.MaxKeyLen.
	MaxKeyLen int
	// IdleTimeout closes connections that send nothing for this long. 0 disables it.
	IdleTimeout time.Duration
	// MaxBufferBytes limits the total memory for requests and replies that exceed the connections'
	// small buffers.
	MaxBufferBytes int64
}

// Stat is one line of the reply to the stats command.
type Stat struct{ Name, Value string }

// NotAppliedError wraps the error of an action that certainly had no effect.
type NotAppliedError struct{ Err error }

func (e NotAppliedError) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e NotAppliedError) Unwrap() error { return e.Err }

// Server serves memcached clients. Use New.
type Server struct {
	cfg           Config
	started       time.Time
	budget        budget
	buffers       sync.Pool // Of *[]byte
	workspaces    sync.Pool // Of *workspace
	replyQueues   []replyQueue
	open          atomic.Int64
	largeBatches  atomic.Int64 // Running batches with more than manyOps operations
	longBatches   atomic.Int64 // Batches that may exceed maxOps; see long_batch.go
	total         serverCounters
	countsAtReset commandCounts // Guarded by mu

	detail    detailStats
	durations [durationStripes]durations

	failureCloseLog, wrongProtocolLog, connLimitLog, authFailureLog, dumpFailureLog logLimiter

	mu               sync.Mutex
	conns            map[*conn]struct{}
	unauthenticated  loginQueue // Subset of conns, if authentication is required
	closing          bool
	deniedBacklogEnd atomic.Int64 // Unix nanoseconds; see throttleDeniedReads
	active           sync.WaitGroup
	ln               net.Listener
}

// DefaultMaxBufferBytes is the default for Config.MaxBufferBytes.
const DefaultMaxBufferBytes = 512 << 20

// New returns a Server. Call Serve to accept connections.
func New(cfg Config) *Server {
	cfg.MaxBufferBytes = cmp.Or(cfg.MaxBufferBytes, DefaultMaxBufferBytes)
	cfg.MaxKeyLen = cmp.Or(cfg.MaxKeyLen, unkai.MaxKeyLen)
	s := &Server{cfg: cfg, started: time.Now(), conns: map[*conn]struct{}{}, replyQueues: newReplyQueues()}
	s.budget.available.Store(cfg.MaxBufferBytes)
	s.buffers.New = func() any { b := make([]byte, smallBuffer); return &b }
	var created atomic.Uint32
	s.workspaces.New = func() any {
		return &workspace{stripe: created.Add(1) % durationStripes}
	}
	return s
}

// Serve accepts connections until Shutdown, and then returns nil.
func (s *Server) Serve(ln net.Listener) error {
	s.mu.Lock()
	s.ln = ln
	closing := s.closing
	if !closing {
		s.active.Add(1) // Shutdown must also wait for a connection that is being accepted
		defer s.active.Done()
	}
	s.mu.Unlock()
	if closing {
		return ln.Close()
	}
	if s.cfg.IdleTimeout > 0 {
		stop := make(chan struct{})
		defer close(stop)
		go s.closeIdleConns(stop)
	}
	backoff := wait.Backoff{Min: 5 * time.Millisecond, Max: time.Second}
	for {
		nc, err := ln.Accept()
		if err == nil {
			backoff.Reset()
			s.startConn(nc)
			continue
		}
		s.mu.Lock()
		closing := s.closing
		s.mu.Unlock()
		if closing {
			return nil
		}
		var ne net.Error
		if !errors.As(err, &ne) {
			return fmt.Errorf("accept a connection: %w", err)
		}
		// Most likely out of file descriptors, which resolves when a client disconnects.
		s.cfg.Log.Warn("failed to accept a connection", "err", err, "hint", "check the limit on open files")
		time.Sleep(backoff.Next())
	}
}

// startConn starts a goroutine for a connection, or rejects it at the connection limit. A
// connection accepted during shutdown is drained like the others.
func (s *Server) startConn(nc net.Conn) {
	s.mu.Lock()
	if len(s.conns) >= s.cfg.MaxConns && !s.evictUnauthenticated() {
		s.mu.Unlock()
		s.total.rejected.Add(1)
		// Omit memcached's error line, which libmemcached treats as a miss.
		_ = nc.Close()
		s.connLimitLog.warn(s, nc, "rejected a connection at the connection limit", "open", s.cfg.MaxConns, "hint", "raise --max-connections or use smaller connection pools")
		return
	}
	c := newConn(s, nc)
	s.conns[c] = struct{}{}
	s.trackUnauthenticated(c)
	s.total.opened.Add(1)
	s.open.Add(1)
	s.active.Add(1)
	if s.closing {
		c.startDrain()
	}
	s.mu.Unlock()
	go c.serve()
}

func (s *Server) removeConn(c *conn) {
	s.mu.Lock()
	delete(s.conns, c)
	s.unauthenticated.remove(c)
	s.total.commands.add(&c.counts)
	s.mu.Unlock()
	s.open.Add(-1)
	s.active.Done()
}

func (s *Server) closeIdleConns(stop chan struct{}) {
	interval := min(max(s.cfg.IdleTimeout/4, 10*time.Millisecond), 10*time.Second)
	for range wait.Ticks(stop, interval) {
		oldest := time.Now().Add(-s.cfg.IdleTimeout).UnixNano()
		s.mu.Lock()
		for c := range s.conns {
			idleSince := c.idleSince.Load()
			switch {
			case idleSince == 0 || idleSince >= oldest:
			case !c.writeMu.TryLock(): // The client is still receiving its last reply
				c.idleSince.CompareAndSwap(idleSince, time.Now().UnixNano())
			default:
				if c.idleSince.CompareAndSwap(idleSince, closedForIdle) {
					s.total.idleKicks.Add(1)
					c.forceClose() // The connection's goroutine notices when its read fails
				}
				c.writeMu.Unlock()
			}
		}
		s.mu.Unlock()
	}
}

// Shutdown stops accepting connections and closes each open one when its client appears to have no
// request in flight. When ctx ends, it closes the remaining connections forcibly, waits up to one
// more second for them, and returns an error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.closing = true
	ln := s.ln
	s.mu.Unlock()
	var err error
	if ln != nil { // Close the listener first, so that drained clients cannot reconnect
		if err = ln.Close(); errors.Is(err, net.ErrClosed) {
			err = nil
		}
	}
	s.mu.Lock()
	for c := range s.conns {
		c.startDrain()
	}
	s.mu.Unlock()
	done := make(chan struct{})
	go func() { s.active.Wait(); close(done) }()
	select {
	case <-done:
		return err
	case <-ctx.Done():
	}
	s.mu.Lock()
	n := len(s.conns)
	for c := range s.conns {
		c.forceClose()
	}
	s.mu.Unlock()
	err = errors.Join(err, fmt.Errorf("%d connections were closed forcibly: %w", n, ctx.Err()))
	grace := time.NewTimer(forceCloseTimeout)
	defer grace.Stop()
	select {
	case <-done:
		return err
	case <-grace.C:
	}
	s.mu.Lock()
	n = len(s.conns)
	s.mu.Unlock()
	return errors.Join(err, fmt.Errorf("%d connections did not close because their operations hang", n))
}

// forceCloseTimeout is how long Shutdown waits for forcibly closed connections to exit.
const forceCloseTimeout = time.Second
