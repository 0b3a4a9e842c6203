package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/cluster/recovery"
	"unkai/internal/core/history"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/peer/positions"
)

// NetworkFaults describes message faults on links that are not partitioned.
type NetworkFaults struct {
	// Loss and Duplicate are how many of 1,000 messages are dropped or delivered twice.
	Loss, Duplicate int
	// Slow is how many of 1,000 messages are delayed by up to a second.
	Slow int
}

// endpoint is the peer.Network of one boot of a node. Only the bus goroutine may call its
// unexported methods, except register and addInFlight.
type endpoint struct {
	sim              *Simulation
	host             *host
	id               kv.NodeID
	addr             string
	bootID           uint64
	handlers         [256]peer.Handler
	onLivenessChange func()

	isGateway bool

	participant atomic.Pointer[recovery.Participant] // Supplies the handshake
	tracker     atomic.Pointer[positions.Tracker]
	sessions    map[kv.NodeID]*session // Those that this endpoint has dialed

	mu       sync.Mutex
	addrs    map[kv.NodeID]string
	up       map[kv.NodeID]uint64 // Boot ID of each peer believed to be connected; 0 if down
	stopping map[kv.NodeID]uint64 // See MarkStopping
	dead     bool
	pending  []*call // In sending order
	inFlight map[connection]connectionLoad

	lastInput map[kv.NodeID]time.Time // Guarded by mu
}

// connection is one of an endpoint's two connections to a node.
type connection struct {
	to     kv.NodeID
	isBulk bool
}

// connectionLoad is what a connection has in flight.
type connectionLoad struct{ calls, bytes int }

// call is an RPC in flight.
type call struct {
	from *endpoint
	to   kv.NodeID
	c    *peer.Call
	kind peer.Kind
	seq  uint64 // Sending order
	done bool

	connection connection
	bytes      int
	session    *session // Nil if the handshake has failed
	position   history.Position

	isDelivered bool
	hasResponse bool
	// closeGracefully sets these when the receiver stops. A request that has not arrived is refused, and a
	// response in flight outlives the link.
	isRefused    bool
	outlivesLink bool
}

func (sim *Simulation) newEndpoint(h *host) *endpoint {
	return &endpoint{
		sim:      sim,
		host:     h,
		addr:     h.addr,
		bootID:   uint64(h.boot),
		addrs:    map[kv.NodeID]string{},
		up:       map[kv.NodeID]uint64{},
		stopping: map[kv.NodeID]uint64{},
		inFlight: map[connection]connectionLoad{},
		sessions: map[kv.NodeID]*session{},

		onLivenessChange: func() {},
	}
}

// register records the ID that the endpoint's process has chosen. Any goroutine may call it.
func (e *endpoint) register(self kv.NodeID) {
	e.id = self
	e.sim.mu.Lock()
	defer e.sim.mu.Unlock()
	e.sim.hostByID[self] = e.host
}

var _ peer.Network = (*endpoint)(nil)

// Handle implements peer.Network.
func (e *endpoint) Handle(k peer.Kind, h peer.Handler) { e.handlers[k] = h }

// SetParticipant implements node.FencedNetwork.
func (e *endpoint) SetParticipant(p *recovery.Participant, t *positions.Tracker) {
	e.participant.Store(p)
	e.tracker.Store(t)
}

// IsAlive implements peer.Network.
func (e *endpoint) IsAlive(id kv.NodeID) bool { return id != e.id && e.BootID(id) != 0 }

// WatchLiveness implements peer.Network.
func (e *endpoint) WatchLiveness(onChange func()) { e.onLivenessChange = onChange }

// BootID implements peer.Network.
func (e *endpoint) BootID(id kv.NodeID) uint64 {
	if id == e.id {
		return e.bootID
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.up[id] == e.stopping[id] {
		return 0
	}
	return e.up[id]
}

// connectedBootID is like BootID, but includes a process that is stopping.
func (e *endpoint) connectedBootID(id kv.NodeID) uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.up[id]
}

// MarkStopping keeps new calls from a process that is about to exit, as peer.Transport does.
func (e *endpoint) MarkStopping(id kv.NodeID, bootID uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.stopping[id] = bootID
	e.onLivenessChange()
}

// SetAddr implements peer.Network.
func (e *endpoint) SetAddr(id kv.NodeID, addr string) {
	e.mu.Lock()
	if addr == "" {
		delete(e.addrs, id)
	} else {
		e.addrs[id] = addr
	}
	e.mu.Unlock()
	e.sim.bus.submitEvent(&event{name: "learn address", from: e.id, to: id, schedule: func(*event) { e.sim.recheckLinks() }})
}

// Discover implements peer.Network.
func (e *endpoint) Discover(ctx context.Context, addr string) (kv.NodeID, error) {
	type discovery struct {
		id  kv.NodeID
		err error
	}
	result := make(chan discovery, 1)
	e.sim.bus.submitEvent(&event{name: "introduce", from: e.id, body: []byte(addr), schedule: func(ev *event) {
		ev.do = func() {
			for _, h := range e.sim.hosts {
				o := h.endpoint
				if o == nil || o.addr != addr || !e.sim.isConnected(e, o) || e.shakeHands(o) != nil {
					continue
				}
				e.mu.Lock()
				e.addrs[o.id] = addr
				if o != e {
					e.up[o.id] = o.bootID
					e.onLivenessChange()
				}
				e.mu.Unlock()
				result <- discovery{id: o.id}
				return
			}
			result <- discovery{err: fmt.Errorf("%s: %w", addr, peer.ErrUnreachable)}
		}
		e.sim.bus.scheduleAfter(e.sim.messageDelay(), ev)
	}})
	select {
	case a := <-result:
		return a.id, a.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// Call implements peer.Network.
func (e *endpoint) Call(to kv.NodeID, c *peer.Call) {
	q := &call{from: e, to: to, c: c, kind: c.Kind, connection: connection{to, c.IsBulk()}, bytes: len(c.Body)}
	if err := e.addInFlight(q); err != nil {
		c.Err = err
		c.Done.CallDone(c)
		return
	}
	ev := &event{name: "request", from: e.id, to: to, kind: c.Kind, body: e.host.copyMessage(c.Kind, c.Body)}
	ev.schedule = func(ev *event) { e.sendRequest(q, ev) }
	e.sim.bus.submitEvent(ev)
}

// addInFlight counts a call against its connection, or returns why peer.Transport would not send it.
func (e *endpoint) addInFlight(q *call) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.dead || e.up[q.to] == 0 || e.up[q.to] == e.stopping[q.to] {
		return peer.ErrUnreachable
	}
	load := e.inFlight[q.connection]
	hasBacklog := e.sim.cfg.Degraded != nil && e.sim.cfg.Degraded.HasBacklog
	if q.c.Optional && (hasBacklog || !peer.AcceptsOptional(load.calls, load.bytes)) {
		e.sim.countAction("optional request dropped")
		return peer.ErrBusy
	}
	e.inFlight[q.connection] = connectionLoad{load.calls + 1, load.bytes + q.bytes}
	return nil
}

func (e *endpoint) removeInFlight(q *call) {
	e.mu.Lock()
	defer e.mu.Unlock()
	load := e.inFlight[q.connection]
	e.inFlight[q.connection] = connectionLoad{load.calls - 1, load.bytes - q.bytes}
}

// sendRequest schedules the timeout of a request, and its delivery unless it is lost.
func (e *endpoint) sendRequest(q *call, ev *event) {
	if e.dead {
		e.finishCall(q, nil, peer.ErrUnreachable)
		return
	}
	q.seq = e.sim.bus.scheduled
	e.sim.bus.messages++
	e.pending = append(e.pending, q)
	e.scheduleTimeout(q, 0)
	if q.session = e.connect(e.sim.endpointOf(q.to)); q.session != nil {
		q.position = positionAt(q.session.dialerLink)
	}
	arrive := func(respond bool) func() { return func() { e.deliverRequest(q, ev, respond) } }
	if !e.losesMessage(q.to) {
		ev.do = arrive(true)
		e.sim.bus.scheduleAfter(e.sim.delayBetween(e, q.to), ev)
	}
	// In a large cluster, an idle connection does not detect an unresponsive peer. A request starts the detection.
	if e.sim.cfg.LargeCluster && !e.sim.canReach(e, q.to) {
		e.sim.bus.scheduleAfter(e.sim.detectionDelay(), &event{name: "update link", from: e.id, to: q.to, do: func() { e.sim.updateLink(e, q.to) }})
	}
	// Never duplicate client operations or holds: they are not idempotent, and a real connection does not
	// repeat them.
	if ev.kind != peer.MsgOperations && ev.kind != peer.MsgHold && e.sim.chancePerMille(e.sim.network.Duplicate) {
		copied := *ev
		copied.name, copied.do = "duplicate", arrive(false)
		e.sim.bus.scheduleAfter(e.sim.delayBetween(e, q.to)+time.Duration(e.sim.bus.rng.IntN(int(2*time.Second))), &copied)
	}
}

func (e *endpoint) scheduleTimeout(q *call, extensions int) {
	e.sim.bus.scheduleAfter(q.c.Timeout, &event{name: "timeout", from: e.id, to: q.to, kind: q.kind, do: func() {
		if !q.done && q.c.ShouldExtend(q.to, extensions) {
			e.scheduleTimeout(q, extensions+1)
			return
		}
		e.finishCall(q, nil, peer.ErrTimeout)
	}})
}

// deliverRequest passes a request to its handler. respond is false for a duplicate.
// shakeHands fails between nodes of different clusters, and for a node that a recovery has fenced (links.go).
func (e *endpoint) deliverRequest(q *call, ev *event, respond bool) {
	o := e.sim.endpointOf(q.to)
	switch {
	case q.isRefused:
		return
	case o == nil || o.dead || e.shakeHands(o) != nil:
		e.finishCall(q, nil, peer.ErrConnLost)
		return
	case q.session == nil, e.sim.isCut(e, o), isDroppedForSize(e.host, o.host, ev.body):
		return
	case o.host.isStalled():
		copied := *ev
		copied.do = func() { e.deliverRequest(q, ev, respond) } // Not ev.do: this may be the duplicate of a lost ev
		e.sim.bus.scheduleAfter(time.Until(o.host.stalledUntil)+e.sim.messageDelay(), &copied)
		return
	}
	if q.session.listener != o || !q.session.receive(q.session.listenerLink, q.position) {
		e.finishCall(q, nil, peer.ErrConnLost)
		return
	}
	o.recordInput(e.id)
	q.isDelivered = true
	var to peer.Responder = discardResponder{}
	if respond {
		to = responder{o, q}
	}
	r := peer.NewRequest(e.id, ev.kind, bytes.Clone(ev.body), to)
	r.FromGateway = e.isGateway
	h := o.handlers[ev.kind]
	if h == nil {
		r.Reject("no handler for this request")
		return
	}
	go h.Serve(r)
}

// responder sends a response back over the simulated network.
type responder struct {
	server *endpoint
	q      *call
}

// SendResponse implements peer.Responder.
func (a responder) SendResponse(_ *peer.Request, reply []byte, rejected bool) {
	e := a.server
	body := e.host.copyMessage(a.q.kind, reply)
	e.sim.bus.submitEvent(&event{name: "RPC response", from: e.id, to: a.q.from.id, body: body, requestSeq: a.q.seq, schedule: func(ev *event) {
		e.sim.bus.messages++
		if e.dead || e.losesMessage(a.q.from.id) {
			return
		}
		a.q.hasResponse = true
		position := positionAt(a.q.session.listenerLink)
		ev.do = func() {
			caller := a.q.from
			if e.sim.isCut(e, caller) || isDroppedForSize(e.host, caller.host, body) {
				return
			}
			if !a.q.session.receive(a.q.session.dialerLink, position) {
				caller.finishCall(a.q, nil, peer.ErrConnLost)
				return
			}
			caller.recordInput(e.id)
			if rejected {
				caller.finishCall(a.q, nil, &peer.RemoteError{Text: string(body)})
				return
			}
			caller.finishCall(a.q, body, nil)
		}
		e.sim.bus.scheduleAfter(e.sim.delayBetween(e, a.q.from.id), ev)
	}})
}

// discardResponder drops the response to a duplicated request.
type discardResponder struct{}

// SendResponse implements peer.Responder.
func (discardResponder) SendResponse(*peer.Request, []byte, bool) {}

// finishCall completes q, unless it is already complete.
func (e *endpoint) finishCall(q *call, reply []byte, err error) {
	if q.done {
		return
	}
	q.done = true
	e.removeInFlight(q)
	if i := slices.Index(e.pending, q); i >= 0 {
		e.pending = slices.Delete(e.pending, i, i+1)
	}
	q.c.Err = err
	q.c.Reply = append(q.c.Reply[:0], reply...)
	go q.c.Done.CallDone(q.c)
}

// failCalls fails the pending calls to a disconnected node, or all calls if e has crashed.
func (e *endpoint) failCalls(to kv.NodeID) {
	for _, q := range e.pending {
		if q.to == to && !q.outlivesLink || e.dead {
			e.sim.bus.scheduleAfter(0, &event{name: "connection lost", from: e.id, to: to, do: func() { e.finishCall(q, nil, peer.ErrConnLost) }})
		}
	}
}

func (sim *Simulation) chancePerMille(perMille int) bool { return sim.bus.rng.IntN(1000) < perMille }

// losesMessage decides whether a message to a node is lost.
func (e *endpoint) losesMessage(to kv.NodeID) bool {
	isLost := e.sim.chancePerMille(e.sim.network.Loss)
	if isLost {
		e.sim.markMessageFault(e, to, 0)
	}
	return isLost
}

const (
	minMessageDelay = 50 * time.Microsecond
	maxJitter       = 500 * time.Microsecond
)

// messageDelay returns a random one-way latency.
func (sim *Simulation) messageDelay() time.Duration {
	d := time.Duration(sim.linkDelay.Load()) + minMessageDelay + time.Duration(sim.bus.rng.IntN(int(maxJitter)))
	if sim.chancePerMille(sim.network.Slow) {
		d += time.Duration(sim.bus.rng.IntN(1_000_000_000))
	}
	return d
}

// delayBetween returns messageDelay plus the distance, slow faults and the remainder of the sender's stall.
func (sim *Simulation) delayBetween(e *endpoint, to kv.NodeID) time.Duration {
	d := sim.messageDelay()
	if d > time.Duration(sim.linkDelay.Load())+minMessageDelay+maxJitter {
		sim.markMessageFault(e, to, d)
	}
	d += sim.cfg.Distances.oneWay(e.host, sim.hostOf(to)) + slowMessageDelay(e.host, sim.hostOf(to))
	if e.host.isStalled() {
		d += time.Until(e.host.stalledUntil)
	}
	return d
}
