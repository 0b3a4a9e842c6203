package peer

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
)

// The echo requests in this file are empty, and measure the round trip of a small connection. The other node's
// reader responds without running a handler.
const (
	msgEcho Kind = 0
	echoID       = math.MaxUint64 // Matches no call slot
)

const (
	// More samples would hide longer stalls, but the estimate would follow a slower route later.
	roundTripSamples = 8 // The estimate is the minimum of this many samples
	initialSamples   = 3 // Taken even if the connection is idle, because a handshake can be slow
	// A sample above twice the estimate plus this margin suggests that the route has changed.
	// The margin excludes jitter, which easily doubles a round trip within a data center.
	routeChangeMargin = 5 * time.Millisecond
	// While the samples agree with the estimate, echo requests are this many times less frequent.
	steadyEchoFactor = 4
	// maxRoundTrip limits the result of RoundTrip. Timeouts are multiples of it, and a stall can
	// inflate the first sample.
	maxRoundTrip = time.Second
	// The long-term minimum covers the samples of the current and the previous window.
	// It takes minutes to rise, so it excludes the queueing of a shorter overload.
	minimumWindow = 2 * time.Minute
)

// roundTripEstimator estimates the network round trip to a node as the minimum of the latest
// samples. Queueing and CPU stalls only lengthen a sample, so the minimum ignores brief ones.
type roundTripEstimator struct {
	estimate atomic.Int64 // A time.Duration; 0 before the first sample
	minimum  atomic.Int64 // The long-term minimum; at most estimate
	count    atomic.Int64 // Samples so far
	rising   atomic.Bool  // The last sample was far above the estimate

	mu             sync.Mutex                      // Guards the fields below
	samples        [roundTripSamples]time.Duration // A ring buffer, indexed by count
	windowStart    time.Time
	windowMinimums [2]time.Duration // The current window is first
}

func (e *roundTripEstimator) addSample(sample time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	count := e.count.Add(1)
	e.samples[(count-1)%roundTripSamples] = max(sample, time.Microsecond)
	estimate := slices.Min(e.samples[:min(count, roundTripSamples)])
	e.estimate.Store(int64(estimate))
	if time.Since(e.windowStart) >= minimumWindow {
		e.windowStart = time.Now()
		e.windowMinimums = [2]time.Duration{estimate, cmp.Or(e.windowMinimums[0], estimate)}
	}
	e.windowMinimums[0] = min(e.windowMinimums[0], estimate)
	e.minimum.Store(int64(slices.Min(e.windowMinimums[:])))
	e.rising.Store(sample > 2*estimate+routeChangeMargin)
}

func (e *roundTripEstimator) load() time.Duration { return time.Duration(e.estimate.Load()) }

// RoundTrip implements Network. The last estimate remains while the node is not connected.
func (t *Transport) RoundTrip(id kv.NodeID) time.Duration {
	if r := (*t.peers.Load())[id]; r != nil {
		return min(r.detector.roundTrip.load(), maxRoundTrip)
	}
	return 0
}

// MinRoundTrip implements Network.
// It returns the long-term minimum, which the router and the health monitor use.
func (t *Transport) MinRoundTrip(id kv.NodeID) time.Duration {
	if r := (*t.peers.Load())[id]; r != nil {
		return min(time.Duration(r.detector.roundTrip.minimum.Load()), maxRoundTrip)
	}
	return 0
}

// recordClientCall records the time of a call that serves a client; see maybeSendEcho.
func (t *Transport) recordClientCall(kind Kind, now int64) {
	servesClient := kind == MsgReplica || kind == MsgOperations || kind == MsgReads
	if servesClient && t.lastClientCall.Load() < now {
		t.lastClientCall.Store(now)
	}
}

// maybeSendEcho sends an echo request if one is due. interval is the minimum number of ticks between echo requests.
// Gateways and the nodes of a large cluster have many idle connections, so after the initial samples they measure only
// while they serve clients. They then measure every connected node, because a node that appears too far away receives
// no calls. Only the small connection is measured.
func (o *outbound) maybeSendEcho(now, interval int64) {
	if o.bulk || !o.up.Load() || o.echoSentAt.Load() != 0 {
		return
	}
	t, estimator := o.remote.transport, &o.detector.roundTrip
	if estimator.count.Load() >= initialSamples {
		hasManyIdleConns := t.cfg.Gateway || t.keepConnected.Load() != nil
		if hasManyIdleConns && t.lastClientCall.Load() < o.echoTick {
			return
		}
		if !estimator.rising.Load() {
			interval *= steadyEchoFactor
		}
	}
	if now-o.echoTick < interval {
		return
	}
	o.echoTick = now
	o.mu.Lock()
	defer o.mu.Unlock()
	// A retired connection accepts no new calls, and closes after its last one.
	if !o.closed && !o.retired {
		o.echoSentAt.Store(max(o.clock.now(), 1))
		o.addAwaited(now) // An overdue echo request triggers a ping, so a failure can show before a call is lost
		o.queueFrame(&frame{typ: frameRequest, kind: msgEcho, id: echoID}, preparedBody{})
		o.flushQueue(true)
	}
}

func (o *outbound) handleEchoResponse() {
	if sentAt := o.echoSentAt.Swap(0); sentAt != 0 {
		o.detector.roundTrip.addSample(time.Duration(o.clock.now() - sentAt))
		o.mu.Lock()
		defer o.mu.Unlock()
		o.removeAwaited()
	}
}
