package peer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

const (
	dialTimeout    = time.Second // For the TCP connection, and again for the handshakes
	dialRoundTrips = 3           // TCP, TLS and hello
	// The backoff between dials of an unreachable node. A connection that outlasts the maximum resets it.
	minRedialBackoff = 50 * time.Millisecond
	maxRedialBackoff = time.Second
	// maxAwaitBackoff applies to a node whose host refuses the connection or does not respond. A process that starts
	// at its address must be dialed soon.
	maxAwaitBackoff = 200 * time.Millisecond
	// CallerDelay is how long a node that would serve alone waits after it starts to listen. If a cluster expects a
	// member at that address, its nodes dial within this time, which stops or pauses the new node before it serves a
	// client. maxAwaitBackoff must therefore be shorter.
	CallerDelay = 500 * time.Millisecond
	// RemoteCallerDelay replaces CallerDelay for callers on other hosts. The listener's host may have just booted, and
	// their last dial must then time out first.
	RemoteCallerDelay = dialTimeout + CallerDelay
)

// remote is the state for another node. It has a connection for small calls, which stays open
// unless Transport.KeepConnected excludes the node, and a bulk connection that is opened on demand.
//
// The bulk connection keeps large messages from delaying small calls. It does not decide whether the
// node is alive.
type remote struct {
	transport *Transport
	id        kv.NodeID
	ctx       context.Context // Canceled when the node is removed or the Transport closes
	cancel    context.CancelFunc
	redial    wait.Signal // Ends the backoff of maintainConn

	// The connections that take new calls, or nil. They may still be dialing.
	small atomic.Pointer[outbound]
	bulk  atomic.Pointer[outbound]

	// presumedBootID is the node's boot ID while no connection is needed. It is 0 if the node is
	// unknown or dead, or if a connection determines its liveness.
	// Transport.SetPresumedBootID sets it to the boot ID that other nodes have seen.
	presumedBootID atomic.Uint64

	stoppingBootID atomic.Uint64 // See Transport.MarkStopping
	detector       *failureDetector

	unreachableCalls atomic.Int64           // Calls that failed for lack of a connection
	connectedAddr    atomic.Pointer[string] // Of the last dial that has succeeded
	lastDialError    atomic.Pointer[error]  // nil if the last dial has succeeded

	mu          sync.Mutex // Guards the fields below; also held while opening small or bulk
	maintaining bool       // A maintainConn goroutine is running
	liveness    liveness   // See Transport.SetPresumedBootID
	addr        string
	outages     outageLog
	counters    remoteCounters
}

func newRemote(t *Transport, id kv.NodeID, addr string) *remote {
	r := &remote{transport: t, id: id, addr: addr, redial: wait.NewSignal(), detector: new(failureDetector)}
	t.mu.Lock()
	// A claim exists if the node has inbound connections to this one. Both directions share its failure detector.
	if claim := t.claims[claimKey{id, false /* gateway */}]; claim != nil {
		r.detector = claim.detector
	}
	t.mu.Unlock()
	r.ctx, r.cancel = context.WithCancel(t.ctx)
	return r
}

// setAddr changes the node's address. A new address cuts the redial backoff short.
func (r *remote) setAddr(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if addr == r.addr {
		return
	}
	r.addr = addr
	r.redial.Notify()
}

// redialIfDown cuts the redial backoff short, because the node has shown that it is up.
func (r *remote) redialIfDown() {
	if !r.transport.IsAlive(r.id) {
		r.redial.Notify()
	}
}

func (r *remote) currentAddr() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.addr
}

// routeCall passes c to the right connection. If there is none, it leaves c and returns false.
// openSmall starts a dial if maintainConn is not running. It returns nil while maintainConn redials a lost
// connection, so calls on both connections fail immediately during an outage.
func (r *remote) routeCall(c *Call) bool {
	for {
		o := r.small.Load()
		if o == nil {
			o = r.openSmall()
		}
		switch {
		case o == nil:
			return false
		case c.IsBulk():
			return r.routeBulkCall(c)
		case o.startCall(c):
			return true
		case r.small.Load() == o: // Otherwise o was closed as idle, and the loop opens another
			return false // The node is stopping
		}
	}
}

func (r *remote) routeBulkCall(c *Call) bool {
	for {
		o := r.openBulk()
		if o == nil {
			return false
		}
		if o.startCall(c) {
			return true
		}
		r.bulk.CompareAndSwap(o, nil) // The connection was retired
	}
}

// openBulk returns the bulk connection, opening it if needed, or nil after Transport.Close.
func (r *remote) openBulk() *outbound {
	if o := r.bulk.Load(); o != nil {
		return o
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if o := r.bulk.Load(); o != nil {
		return o
	}
	o := newOutbound(r)
	o.bulk = true
	// The goroutine first waits for r.mu.
	if !r.transport.registerOutbound(o, func() { r.dialAndRun(o, &r.bulk, classBulk) }) {
		return nil
	}
	r.bulk.Store(o) // Publish only now that its calls are certain to complete
	return o
}

// maintainConn runs the small connection, starting with o, and redials with jittered exponential
// backoff. It returns when the node is removed or the connection is no longer needed.
func (r *remote) maintainConn(o *outbound) {
	backoff := wait.Backoff{Min: minRedialBackoff, Max: maxRedialBackoff}
	for {
		if uptime := r.dialAndRun(o, &r.small, classSmall); uptime > maxRedialBackoff {
			backoff.Reset()
		}
		if o.closedIdle {
			return
		}
		if o.successor != nil {
			o = o.successor
			continue
		}
		delay := backoff.Next()
		if err := r.lastDialError.Load(); err != nil && foundNoListener(*err) && !r.transport.cfg.Gateway {
			delay = min(delay, maxAwaitBackoff)
		}
		timer := time.NewTimer(delay/2 + rand.N(delay/2))
		select {
		case <-r.ctx.Done():
		case <-r.redial:
			backoff.Reset()
		case <-timer.C:
		}
		timer.Stop()
		if r.stopDialingIfDead() { // The node was reported dead, and its connection is optional
			return
		}
		o = newOutbound(r)
		if r.ctx.Err() != nil {
			return
		}
		if !r.transport.registerOutbound(o, func() {}) { // This goroutine runs the connection
			return
		}
	}
}

// foundNoListener reports whether a dial was refused or has timed out before the handshake.
func foundNoListener(err error) bool {
	_, isHandshake := errors.AsType[*HandshakeError](err)
	return !isHandshake && (errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, context.DeadlineExceeded))
}

// dialAndRun dials o, publishes it in holder and runs it until the connection ends. It then fails
// the remaining calls and returns how long the connection lasted.
func (r *remote) dialAndRun(o *outbound, holder *atomic.Pointer[outbound], class connClass) time.Duration {
	addr := r.currentAddr()
	r.trackConn(o)
	c, err := r.transport.dial(r.ctx, addr, class, r.id)
	start := time.Now()
	if err == nil {
		r.lastDialError.Store(nil)
		r.connectedAddr.Store(&addr)
	} else {
		r.lastDialError.Store(new(err))
	}
	// Nodes close the connections from before their cluster existed, and dial again. That is not an
	// outage unless the next dial fails.
	predatesCluster := err == nil && c.localHello.cluster == 0 && c.remoteHello.cluster == 0
	if err == nil {
		o.recordHandshake(c)
		o.remoteBootID = c.remoteHello.bootID
		o.gateway = r.transport.cfg.Gateway
		r.detector.roundTrip.addSample(c.roundTrip)
		r.detector.recordReconnect(r.transport.clock.currentTick(), o.remoteBootID)
		r.recordConnect(addr, class, o.remoteBootID)
		holder.Store(o)
		r.transport.cfg.OnConnChange()
		stop := context.AfterFunc(r.ctx, func() { o.closeWithError(errStopped) })
		err = o.run(c.Conn, o.readResponses)
		stop()
		if errors.Is(err, errUnresponsive) {
			r.detector.recordTimeout(r.transport.clock.currentTick(), o.remoteBootID)
			r.transport.pingNode(r.id) // Detects soon whether the node's other connections have failed too
		}
		if o.gateway && class == classSmall && time.Since(start) > maxRedialBackoff {
			r.prepareSuccessor(o, err)
		}
	} else if class == classSmall {
		r.setPresumedBootID(0) // Before any call fails, so that its retry avoids this node
	}
	holder.CompareAndSwap(o, nil)
	r.transport.notifyLiveness()
	o.failCalls()
	r.transport.unregisterOutbound(o)
	r.untrackConn(o)
	if class == classSmall && !o.closedIdle {
		r.setPresumedBootID(0)
		if !predatesCluster {
			r.logOutage(addr, err)
		} else if errors.Is(err, ErrOtherCluster) {
			// This node has joined a cluster since the handshake, so it dials again at once with that cluster's ID.
			r.redial.Notify()
		}
		r.transport.cfg.OnConnChange()
	}
	return time.Since(start)
}

// prepareSuccessor replaces a gateway's connection that a firewall may have forgotten. All its connections then fail
// together, although the nodes accept new ones. Calls therefore wait for the next dial instead of failing. The node
// counts as down until then, so the router prefers any other.
func (r *remote) prepareSuccessor(o *outbound, err error) {
	if !errors.Is(err, errUnresponsive) && !errors.Is(err, syscall.ECONNRESET) {
		return
	}
	next := newOutbound(r)
	if r.transport.registerOutbound(next, func() {}) { // maintainConn runs the connection
		o.successor = next
		r.small.CompareAndSwap(o, next)
	}
}

func (r *remote) recordConnect(addr string, class connClass, bootID uint64) {
	var downtime time.Duration
	shouldLog := false
	r.mu.Lock()
	if class == classSmall {
		downtime, shouldLog = r.outages.recordUp(time.Now())
		r.liveness = liveness{bootID: bootID}
	}
	r.counters.connects++
	r.mu.Unlock()
	if shouldLog {
		r.transport.cfg.Log.Info("connected to a node", "node", r.id, "addr", addr,
			"away", downtime.Round(time.Millisecond))
	}
}

// errorWithoutAddrs returns the text of err without addresses, whose port numbers differ each time.
func errorWithoutAddrs(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err.Error()
	}
	return err.Error()
}

// outageReason returns the key by which outage logs are deduplicated. All symptoms of an
// unreachable node share one key.
func outageReason(err error) string {
	var op *net.OpError
	for _, target := range []error{
		errClosedByPeer, errUnresponsive, errWriteTimeout, errPeerStopping,
		io.EOF, io.ErrUnexpectedEOF, context.DeadlineExceeded,
	} {
		if errors.Is(err, target) || errors.As(err, &op) {
			return "away"
		}
	}
	return err.Error()
}

// logOutage logs why there is no connection, subject to outageLog.
func (r *remote) logOutage(addr string, err error) {
	if r.ctx.Err() != nil {
		return
	}
	level, shouldLog := slog.LevelWarn, true
	r.mu.Lock()
	if errors.Is(err, errPeerStopping) {
		level = slog.LevelInfo
		r.outages.recordShutdown(time.Now(), outageReason(err))
	} else {
		shouldLog = r.outages.recordDown(time.Now(), outageReason(err))
	}
	r.mu.Unlock()
	if shouldLog {
		r.transport.cfg.Log.Log(r.ctx, level, "no connection to a node", "node", r.id, "addr", addr, "err", err,
			"hint", "unless the node was stopped on purpose, check its process and the network")
	}
}

// logOutageSummary logs the suppressed outages of a flapping node, if a summary is due.
func (r *remote) logOutageSummary() {
	r.mu.Lock()
	count, downtime := r.outages.takeSummary(time.Now())
	r.mu.Unlock()
	if count > 0 {
		r.transport.cfg.Log.Warn("the connection to a node keeps failing", "node", r.id, "times", count,
			"away", downtime.Round(time.Millisecond),
			"hint", "check the network, and whether that node is overloaded or keeps restarting")
	}
}
