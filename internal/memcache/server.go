// Package memcache serves memcached's classic text, meta and
// binary protocols. A connection parses all complete requests it has read into one
// unkai.Batch, has them answered together, and writes all replies at once.
package memcache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/auth"
)

// Handler answers operations.
type Handler interface {
	// Do appends to b.Results the answers to b.Ops[len(b.Results):], in order.
	// It may stop early when b.Values exceeds b.Room, but answers at least one.
	Do(b *unkai.Batch)
}

// Lister lists keys.
type Lister interface {
	ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error)
	EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error)
}

// Config is what a Server needs. Handler, FlushAll, Stats and Now must be set.
type Config struct {
	Handler Handler
	// FlushAll makes everything absent at a moment (milliseconds since 1970);
	// one that has passed means now. It returns when that is done or written down.
	// An error other than NotAppliedError leaves that in doubt.
	FlushAll func(at int64) error
	// Stats is the node's part of a section of the command stats; false: there
	// is no such section.
	Stats func(section string) ([]Stat, bool)
	Now   func() int64
	Log   *slog.Logger
	// Guard knows who may do what; nil: whoever comes may do everything.
	Guard *auth.Authenticator
	// OnFailure hears of operations that have failed; nil: nobody does.
	OnFailure func(*unkai.Op, *unkai.Result)
	// Lister lists keys; nil: nobody does here.
	Lister Lister
	// SupportsTerms reports whether the cluster keeps terms that clients give with values; nil: no.
	SupportsTerms func() bool
	// Version is the answer to the command of that name.
	Version string
	// MaxConns bounds the connections, MaxValueLen the length of values in bytes.
	MaxConns, MaxValueLen int
	// MaxKeyLen bounds the length of keys; 0: unkai.MaxKeyLen.
	MaxKeyLen int
	// IdleTimeout closes connections that say nothing; 0: never.
	IdleTimeout time.Duration
	// MaxBufferBytes bounds the bytes that all connections together may hold for
	// requests and replies that exceed their small buffers.
	MaxBufferBytes int64
}

// Stat is a line of the command stats.
type Stat struct{ Name, Value string }

// NotAppliedError is the error of what has certainly not happened.
type NotAppliedError struct{ Err error }

func (e NotAppliedError) Error() string { return e.Err.Error() }

// Unwrap gives the error that it was made of.
func (e NotAppliedError) Unwrap() error { return e.Err }

// Server serves memcached clients. Use New.
type Server struct {
	cfg       Config
	started   time.Time
	budget    budget
	buffers   sync.Pool // of *[]byte
	desks     sync.Pool // of *desk
	gatherers []gatherer
	open      atomic.Int64
	total     counters
	base      tally // at the last stats reset; under mu

	detail detailStats

	closings, strangers, crowds, strays, dumps notice

	mu      sync.Mutex
	conns   map[*conn]struct{}
	unknown unknown // those of conns that have yet to say who they are, where names are required
	closing bool
	denials atomic.Int64 // see dally
	served  sync.WaitGroup
	ln      net.Listener
}

// DefaultMaxBufferBytes is Config.Buffers where that is 0, in bytes.
const DefaultMaxBufferBytes = 512 << 20

// New is a server that does not listen yet.
func New(cfg Config) *Server {
	if cfg.MaxBufferBytes == 0 {
		cfg.MaxBufferBytes = DefaultMaxBufferBytes
	}
	if cfg.MaxKeyLen == 0 {
		cfg.MaxKeyLen = unkai.MaxKeyLen
	}
	s := &Server{cfg: cfg, started: time.Now(), conns: map[*conn]struct{}{}, gatherers: newGatherers()}
	s.budget.left.Store(cfg.MaxBufferBytes)
	s.buffers.New = func() any { b := make([]byte, smallBuffer); return &b }
	s.desks.New = func() any { return &desk{batch: unkai.Batch{Room: room}} }
	return s
}

// Serve accepts connections until Shutdown, and then returns nil.
func (s *Server) Serve(ln net.Listener) error {
	s.mu.Lock()
	s.ln = ln
	closing := s.closing
	if !closing {
		s.served.Add(1) // who is accepted last is waited for, too
		defer s.served.Done()
	}
	s.mu.Unlock()
	if closing {
		return ln.Close()
	}
	if s.cfg.IdleTimeout > 0 {
		stop := make(chan struct{})
		defer close(stop)
		go s.closeIdle(stop)
	}
	pause := acceptPause
	for {
		nc, err := ln.Accept()
		if err == nil {
			pause = acceptPause
			s.admit(nc)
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
		// Out of file descriptors, most likely: it passes when somebody leaves.
		s.cfg.Log.Warn("failed to accept a connection", "err", err, "hint", "check the limit on open files")
		time.Sleep(pause)
		pause = min(2*pause, time.Second)
	}
}

const acceptPause = 5 * time.Millisecond

// admit starts a goroutine for a connection, unless there are too many. One that came
// just before the server closed is served as those are that it had.
func (s *Server) admit(nc net.Conn) {
	s.mu.Lock()
	if len(s.conns) >= s.cfg.MaxConns && !s.dropUnknown() {
		s.mu.Unlock()
		s.total.rejected.Add(1)
		// Without memcached's line: libmemcached takes that for a miss.
		_ = nc.Close()
		s.crowds.warn(s, nc, "rejected a connection at the connection limit", "open", s.cfg.MaxConns, "hint", "raise --max-connections or use smaller connection pools")
		return
	}
	c := newConn(s, nc)
	s.conns[c] = struct{}{}
	s.expectName(c)
	s.total.opened.Add(1)
	s.open.Add(1)
	s.served.Add(1)
	if s.closing {
		c.interrupt()
	}
	s.mu.Unlock()
	go c.serve()
}

// left takes a connection out of the books and keeps what it counted.
func (s *Server) left(c *conn) {
	s.mu.Lock()
	delete(s.conns, c)
	s.unknown.remove(c)
	s.total.tally.add(&c.count)
	s.mu.Unlock()
	s.open.Add(-1)
	s.served.Done()
}

// closeIdle closes connections that have said nothing for too long.
func (s *Server) closeIdle(stop chan struct{}) {
	every := min(max(s.cfg.IdleTimeout/4, 10*time.Millisecond), 10*time.Second)
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			return
		case <-tick.C:
		}
		oldest := time.Now().Add(-s.cfg.IdleTimeout).UnixNano()
		s.mu.Lock()
		for c := range s.conns {
			at := c.idleSince.Load()
			switch {
			case at == 0 || at >= oldest:
			case !c.sending.TryLock(): // it is still taking its last reply
				c.idleSince.CompareAndSwap(at, time.Now().UnixNano())
			default:
				if c.idleSince.CompareAndSwap(at, kicked) {
					s.total.idleKicks.Add(1)
					c.cut() // its goroutine learns of it by its read
				}
				c.sending.Unlock()
			}
		}
		s.mu.Unlock()
	}
}

// Shutdown stops accepting, and closes every connection at a moment when its client
// waits for nothing, as far as can be known: see lingering. When ctx ends, what is left
// is cut off; what does not even end then, soon after, is left behind.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.closing = true
	ln := s.ln
	s.mu.Unlock()
	var err error
	if ln != nil { // first: who is told to go must not come back
		if err = ln.Close(); errors.Is(err, net.ErrClosed) {
			err = nil
		}
	}
	s.mu.Lock()
	for c := range s.conns {
		c.interrupt()
	}
	s.mu.Unlock()
	done := make(chan struct{})
	go func() { s.served.Wait(); close(done) }()
	select {
	case <-done:
		return err
	case <-ctx.Done():
	}
	s.mu.Lock()
	n := len(s.conns)
	for c := range s.conns {
		c.cut()
	}
	s.mu.Unlock()
	err = errors.Join(err, fmt.Errorf("%d connections were closed forcibly: %w", n, ctx.Err()))
	grace := time.NewTimer(cutGrace)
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

// cutGrace is how long connections that were cut off may take to notice.
const cutGrace = time.Second
