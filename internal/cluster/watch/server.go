package watch

import (
	"context"
	"encoding/json"
	"errors"
	"hash/fnv"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai/internal/clock"
	"unkai/internal/cluster/manager"
	"unkai/internal/peer"
)

// ServerConfig is what a Server needs.
type ServerConfig struct {
	// UpdateSince is that of the node's manager.
	UpdateSince func(known json.RawMessage) (json.RawMessage, error)
	// MemberAddrs are the addresses of the members, by their ids.
	MemberAddrs func() map[string]string
	// Flush is flush_all. After an error that is manager.ErrInDoubt it may have happened.
	Flush func(at int64) error
	// Lister lists keys; nil when that is not possible now.
	Lister func() Lister
	// Stats returns the cluster's statistics in a form that gateways decode.
	Stats func(context.Context) ([]byte, error)
	// BootID is of this process.
	BootID func() uint64
	// Clock is the cluster time that gateways adopt. If it is nil, replies carry no time.
	Clock *clock.Clock
}

// Server is a peer.Handler that tells followers what has changed.
type Server struct {
	cfg     ServerConfig
	changed chan struct{}
	flushes chan struct{} // slots
	lists   *peer.LimitedHandler
	living  context.Context // until Close
	die     func()

	mu      sync.Mutex
	waiting map[*peer.Request]wait
	places  map[string]string
	sum     uint64
	leaves  bool
}

type wait struct {
	question
	since time.Time
	steps uint64 // of the clock when the request arrived
}

const (
	// maxWaiting bounds the questions that wait: a follower has two, each at another node.
	maxWaiting = 8192
	maxFlushes = 16
	// lookEvery is how often it is looked whether addresses have changed, and restEvery how
	// long a change may be held back so that several are told together.
	lookEvery = time.Second
	restEvery = 100 * time.Millisecond
)

// NewServer is a Server that answers from when Run runs.
func NewServer(cfg ServerConfig) *Server {
	s := &Server{cfg: cfg, changed: make(chan struct{}, 1), flushes: make(chan struct{}, maxFlushes), waiting: map[*peer.Request]wait{}}
	s.lists = peer.NewLimitedHandler(s.find)
	s.living, s.die = context.WithCancel(context.Background())
	return s
}

// NotifyChange has the followers told of the present topology.
func (s *Server) NotifyChange() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// Run tells followers what changes until ctx ends.
func (s *Server) Run(ctx context.Context) {
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.changed:
			s.tell(false)
			select { // others come soon
			case <-ctx.Done():
				return
			case <-time.After(restEvery):
			}
		case <-look.C:
			s.mu.Lock()
			n := len(s.waiting)
			s.mu.Unlock()
			if n > 0 {
				s.tell(false)
			}
		}
	}
}

// AnnounceShutdown tells all followers that this process is about to end, and so are those told who
// ask later.
func (s *Server) AnnounceShutdown() { s.tell(true) }

// Close breaks off the lists that are under way, waits for the flushes, and lets none begin.
func (s *Server) Close() {
	s.die()
	s.lists.Close()
	for range maxFlushes {
		s.flushes <- struct{}{}
	}
}

// Serve implements peer.Handler.
func (s *Server) Serve(r *peer.Request) {
	var q question
	if err := json.Unmarshal(r.Body, &q); err != nil {
		r.Reject("invalid request: " + err.Error())
		return
	}
	if q.FlushAt != nil {
		s.flush(r, *q.FlushAt)
		return
	}
	if q.List != nil {
		s.lists.Serve(r)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.waiting) >= maxWaiting {
		r.Reject("this node has too many topology subscribers; try another node")
		return
	}
	if s.places == nil {
		s.look()
	}
	s.waiting[r] = wait{q, time.Now(), s.clockSteps()}
	s.answer(r, map[string]json.RawMessage{})
}

func (s *Server) flush(r *peer.Request, at int64) {
	select {
	case s.flushes <- struct{}{}:
	default:
		r.Reject("too many concurrent flushes; try again")
		return
	}
	go func() {
		defer func() { <-s.flushes }()
		var a answer
		err := s.cfg.Flush(at)
		if err != nil && !errors.Is(err, manager.ErrInDoubt) {
			r.Reject(err.Error()) // another node may be able to
			return
		}
		if err != nil {
			a.InDoubtReason = err.Error()
		}
		send(r, &a)
	}()
}

// tell answers those who wait and do not know what is so now, or have waited for long.
func (s *Server) tell(leaves bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leaves = s.leaves || leaves
	if len(s.waiting) == 0 {
		s.places = nil // who comes has them looked up
		return
	}
	s.look()
	since := map[string]json.RawMessage{} // most know the same
	for r := range s.waiting {
		s.answer(r, since)
	}
}

// look notes where the members are now. The lock is held.
func (s *Server) look() {
	if now := s.cfg.MemberAddrs(); !maps.Equal(now, s.places) {
		s.places, s.sum = now, sumOf(now)
	}
}

func sumOf(places map[string]string) uint64 {
	h := fnv.New64a()
	for _, id := range slices.Sorted(maps.Keys(places)) {
		_, _ = h.Write([]byte(id + " " + places[id] + "\n"))
	}
	return h.Sum64() | 1
}

// answer answers one who waits, unless there is nothing to say yet. The lock is held.
func (s *Server) answer(r *peer.Request, since map[string]json.RawMessage) {
	w := s.waiting[r]
	change, ok := since[string(w.KnownVersion)]
	if !ok {
		var err error
		if change, err = s.cfg.UpdateSince(w.KnownVersion); err != nil {
			delete(s.waiting, r)
			r.Reject(err.Error())
			return
		}
		since[string(w.KnownVersion)] = change
	}
	a := answer{Update: change}
	if w.AddrsDigest != s.sum {
		a.Addrs, a.AddrsDigest = s.places, s.sum
	}
	if s.leaves {
		a.StoppingBootID = s.cfg.BootID()
	}
	needsTime := w.NoWait && s.cfg.Clock != nil || w.steps != s.clockSteps()
	if a.Update == nil && a.Addrs == nil && !s.leaves && !needsTime && time.Since(w.since) < holdFor {
		return
	}
	if s.cfg.Clock != nil {
		a.WaitedMillis, a.Clock = time.Since(w.since).Milliseconds(), s.cfg.Clock.Read()
	}
	delete(s.waiting, r)
	send(r, &a)
}

func (s *Server) clockSteps() uint64 {
	if s.cfg.Clock == nil {
		return 0
	}
	return s.cfg.Clock.Steps()
}

func send(r *peer.Request, a *answer) {
	text, err := json.Marshal(a)
	if err != nil {
		r.Reject(err.Error())
		return
	}
	r.Respond(text)
}
