package gatewaylink

import (
	"context"
	"encoding/json"
	"errors"
	"hash/fnv"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/query/bulkdelete"
)

// ServerConfig configures a Server.
type ServerConfig struct {
	// UpdateSince returns the changes since a topology; see manager.Manager.UpdateSince.
	UpdateSince func(known json.RawMessage) (json.RawMessage, error)
	// MemberAddrs returns the addresses of the members, keyed by node ID.
	MemberAddrs func() map[string]string
	// Flush flushes a scope. After manager.ErrInDoubt, the flush may have happened.
	Flush func(scope topology.FlushScope, at int64) error
	// FlushDisabled is the reply to the check that precedes a flush of durable keys.
	FlushDisabled bool
	// OnEvent, if set, receives the audit events of gateways.
	OnEvent func(api.Event)
	// Lister returns the key lister, or nil while the node is starting or stopping.
	Lister func() Lister
	// Replicas serves the prefix deletes of gateways. It is used only while Lister returns a lister.
	Replicas bulkdelete.Replicas
	// Stats returns the cluster's statistics in a form that gateways decode.
	Stats func(context.Context) ([]byte, error)
	// OnReport receives the counters of a gateway. It must not block.
	OnReport func(gateway kv.NodeID, report *api.GatewayMessage) api.GatewayReply
	// BootID returns the boot ID of this process.
	BootID func() uint64
	// Clock is the cluster time that gateways adopt.
	Clock *clock.Clock
}

// Server is a peer.Handler that serves the long polls, flushes and listings of gateways. Each node runs one. A
// gateway is not a member and gets no heartbeats, so it follows the topology with long polls.
type Server struct {
	cfg        ServerConfig
	changed    wait.Signal
	flushSlots chan struct{} // semaphore
	lists      *peer.LimitedHandler
	queries    *peer.LimitedHandler // index queries (List.Where); the workers of lists can all be waiting to scan
	ctx        context.Context      // canceled by Close
	cancel     func()

	mu          sync.Mutex // guards the fields below
	waiting     map[*peer.Request]pendingPoll
	addrs       map[string]string // caches MemberAddrs; nil if the next poll must reload it
	addrsDigest uint64
	stopping    bool // set by AnnounceShutdown
}

type pendingPoll struct {
	request
	receivedAt time.Time
	clockSteps uint64 // when the request arrived
}

const (
	// maxWaiting limits the pending long polls. A gateway has at most one per node.
	// The Server rejects further polls, and their gateways retry.
	maxWaiting = 8192
	// maxFlushes limits the running flushes, each of which has a goroutine.
	maxFlushes = 16
	// checkInterval is the time between checks for changed addresses and expired polls. A topology
	// change may be delayed by up to coalesceDelay, so that several changes share a response.
	checkInterval = time.Second
	coalesceDelay = 100 * time.Millisecond
)

// NewServer returns a Server. Run and AnnounceShutdown complete its pending polls.
func NewServer(cfg ServerConfig) *Server {
	s := &Server{
		cfg:        cfg,
		changed:    wait.NewSignal(),
		flushSlots: make(chan struct{}, maxFlushes),
		waiting:    map[*peer.Request]pendingPoll{},
	}
	s.lists = peer.NewLimitedHandler(s.handleList)
	s.queries = peer.NewLimitedHandler(s.handleList)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// NotifyChange signals that the topology has changed. It does not block.
func (s *Server) NotifyChange() { s.changed.Notify() }

// Run completes pending polls until ctx ends.
func (s *Server) Run(ctx context.Context) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.changed:
			s.completePolls(false /* stopping */)
			if wait.Sleep(ctx, coalesceDelay) != nil { // let further changes accumulate
				return
			}
		case <-ticker.C:
			s.mu.Lock()
			n := len(s.waiting)
			s.mu.Unlock()
			if n > 0 {
				s.completePolls(false /* stopping */)
			}
		}
	}
}

// AnnounceShutdown reports to all pending and future polls that this process is stopping.
func (s *Server) AnnounceShutdown() { s.completePolls(true) }

// Close cancels running listings, waits for running flushes, and rejects new ones.
func (s *Server) Close() {
	s.cancel()
	s.lists.Close()
	s.queries.Close()
	for range maxFlushes {
		s.flushSlots <- struct{}{}
	}
}

// Serve implements peer.Handler for a gateway's flushes, audit events, reports and listings. Any
// other request is a long poll for the topology, which may get its response after Serve returns.
func (s *Server) Serve(r *peer.Request) {
	var req request
	if err := json.Unmarshal(r.Body, &req); err != nil {
		r.Reject("invalid request: " + err.Error())
		return
	}
	if req.FlushAt != nil || req.FlushPrefix != nil {
		s.handleFlush(r, &req)
		return
	}
	if req.CheckFlush {
		sendResponse(r, &response{FlushAllowed: !s.cfg.FlushDisabled})
		return
	}
	if req.Event != nil && s.cfg.OnEvent != nil {
		req.Event.Kind = api.EventAudit
		s.cfg.OnEvent(*req.Event)
		sendResponse(r, &response{EventStored: true})
		return
	}
	if req.Report != nil {
		sendResponse(r, &response{Reply: s.cfg.OnReport(r.From, req.Report)})
		return
	}
	if req.List != nil && len(req.List.Where) > 0 {
		s.queries.Serve(r)
		return
	}
	if req.List != nil {
		s.lists.Serve(r)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.waiting) >= maxWaiting {
		r.Reject("this node has too many topology subscribers; try another node")
		return
	}
	if s.addrs == nil {
		s.refreshAddrs()
	}
	s.waiting[r] = pendingPoll{req, time.Now(), s.cfg.Clock.Steps()}
	s.respondIfReady(r, map[string]json.RawMessage{})
}

func (s *Server) handleFlush(r *peer.Request, req *request) {
	select {
	case s.flushSlots <- struct{}{}:
	default:
		r.Reject("too many concurrent flushes; try again")
		return
	}
	go func() {
		defer func() { <-s.flushSlots }()
		var resp response
		err := s.runFlush(req)
		if err != nil && !errors.Is(err, manager.ErrInDoubt) {
			r.RejectError(err) // another node may succeed
			return
		}
		if err != nil {
			resp.InDoubtReason = err.Error()
		}
		sendResponse(r, &resp)
	}()
}

func (s *Server) runFlush(req *request) error {
	if f := req.FlushPrefix; f != nil {
		return s.cfg.Flush(f.FlushScope, f.At)
	}
	return s.cfg.Flush(topology.FlushScope{}, *req.FlushAt)
}

// completePolls responds to the pending polls that are outdated or have expired.
func (s *Server) completePolls(stopping bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopping = s.stopping || stopping
	if len(s.waiting) == 0 {
		s.addrs = nil // the next poll reloads them
		return
	}
	s.refreshAddrs()
	updates := map[string]json.RawMessage{} // most gateways have the same version
	for r := range s.waiting {
		s.respondIfReady(r, updates)
	}
}

// refreshAddrs reloads the members' addresses. s.mu must be held.
func (s *Server) refreshAddrs() {
	if current := s.cfg.MemberAddrs(); !maps.Equal(current, s.addrs) {
		s.addrs, s.addrsDigest = current, digestAddrs(current)
	}
}

// digestAddrs never returns 0, which in a request means that the gateway knows no addresses.
func digestAddrs(addrs map[string]string) uint64 {
	h := fnv.New64a()
	for _, id := range slices.Sorted(maps.Keys(addrs)) {
		_, _ = h.Write([]byte(id + " " + addrs[id] + "\n"))
	}
	return h.Sum64() | 1
}

// respondIfReady completes a pending poll if there is something to report or it has expired.
// updates caches UpdateSince by version. s.mu must be held.
func (s *Server) respondIfReady(r *peer.Request, updates map[string]json.RawMessage) {
	poll := s.waiting[r]
	change, ok := updates[string(poll.KnownVersion)]
	if !ok {
		var err error
		if change, err = s.cfg.UpdateSince(poll.KnownVersion); err != nil {
			delete(s.waiting, r)
			r.RejectError(err)
			return
		}
		updates[string(poll.KnownVersion)] = change
	}
	resp := response{Update: change}
	if poll.AddrsDigest != s.addrsDigest {
		resp.Addrs, resp.AddrsDigest = s.addrs, s.addrsDigest
	}
	if s.stopping {
		resp.StoppingBootID = s.cfg.BootID()
	}
	hasChanges := resp.Update != nil || resp.Addrs != nil || s.stopping
	needsTime := poll.NoWait || poll.clockSteps != s.cfg.Clock.Steps()
	if !hasChanges && !needsTime && time.Since(poll.receivedAt) < maxPollWait {
		return
	}
	resp.WaitedMillis = time.Since(poll.receivedAt).Milliseconds()
	resp.Clock = s.cfg.Clock.Read()
	delete(s.waiting, r)
	sendResponse(r, &resp)
}

func sendResponse(r *peer.Request, resp *response) {
	text, err := json.Marshal(resp)
	if err != nil {
		r.RejectError(err)
		return
	}
	r.Respond(text)
}
