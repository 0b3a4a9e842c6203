package throttle

import (
	"math"
	"time"

	"unkai/internal/telemetry/latency"
)

// This file computes the rate limit of background copies, such as migration and repair.

const (
	// Latency ratios at which the rate changes. The clients' p99 latency may double, but the rate
	// decreases earlier because measurements lag.
	decreaseAbove = 1.6
	increaseBelow = 1.3
	// minRate is the lowest rate in bytes per second, however high client latency is. slowRate
	// replaces it for slowRateDuration after a receiver was slow. The bytes that a node has in flight must take
	// at least slowResponseTime at minRate, or a link could be saturated and never count as slow.
	minRate          = 2 << 20
	slowRate         = 256 << 10
	slowRateDuration = 5 * time.Minute
	// startRate is where slow start begins when a copy meets clients.
	// It is close to minRate, because the effect of the copy on client latency is not yet known.
	startRate = 4 << 20
	// receiverReportTTL is how long a receiver's latency ratio or slow response stays in effect.
	// It spans several polls of the receivers, so that one lost report does not lift the limit.
	receiverReportTTL = 3 * time.Second
	// minLoadBatches is the number of client batches that a sample needs to count as load.
	// Fewer batches give no usable p99.
	minLoadBatches = 20
	// The increase of the rate doubles for each stepDoublingTime of low latency.
	stepDoublingTime = 2 * time.Second
)

// The pacer tracks the kinds of latency.BatchKind, and the reads that gateways send to this
// node's replica.
const (
	gatewayReads = latency.BatchKinds
	latencyKinds = gatewayReads + 1
)

// sample holds the measurements of one interval.
type sample struct {
	duration      time.Duration
	batches       [latencyKinds]latency.Distribution // latencies of completed client batches
	hasInFlight   bool                               // some client batches have not completed
	isOverloaded  bool                               // clients wait for admission
	copying       bool                               // a copy is running on this node or another
	migrating     bool                               // the copy is a bucket migration
	throughput    float64                            // bytes per second that this node copied
	receiverRatio float64                            // the highest latency ratio of a receiver; 0 if none reported
	slowReceiver  bool                               // a receiver responded slowly or rejected a message
}

func (s *sample) batchCount() (n int) {
	for k := range s.batches {
		n += s.batches[k].Count()
	}
	return n
}

// rateController sets the copy rate by slow start, additive increase and multiplicative decrease
// (AIMD). It has no clock and no lock. The zero value is ready to use.
type rateController struct {
	slack time.Duration // added to the latency baseline; only rebuilds have it, and so may delay clients more

	rate float64 // bytes per second; 0 means unlimited
	step float64 // the additive increase; 0 during slow start

	hasClients bool
	// Each kind is tracked separately, because many fast reads would hide a few slow writes.
	trackers      [latencyKinds]latencyTracker
	localRatio    float64 // the highest of the trackers' ratios; 0 if unknown
	receiverRatio float64 // the last ratio that receivers reported; 0 if none or too old

	receiverRatioAge time.Duration // time since receiverRatio was set
	slowRemaining    time.Duration // the rest of slowRateDuration
}

// adjustRate updates the rate from one sample. It lowers the rate if a receiver is slow or client
// latency is high, and raises it if latency is low and the copy uses at least half of it. Without
// clients or a slow receiver, the rate is unlimited.
func (c *rateController) adjustRate(s *sample) {
	c.slowRemaining = max(0, c.slowRemaining-s.duration)
	c.receiverRatioAge += s.duration
	if s.receiverRatio > 0 || c.receiverRatioAge > receiverReportTTL {
		c.receiverRatio = s.receiverRatio
		c.receiverRatioAge = 0
	}
	currentRatio := max(c.trackLatency(s), s.receiverRatio)
	switch {
	case s.slowReceiver && c.slowRemaining <= slowRateDuration-slowResponseTime:
		// The condition allows one such decrease per slowResponseTime. A slow response that arrives sooner belongs to
		// a message that was sent before the last decrease.
		c.slowRemaining = slowRateDuration
		c.decreaseRate(s.throughput, 0.5)
	case !c.hasClients && c.receiverRatio == 0:
		if !c.hasSlowReceiver() {
			c.rate = 0
		}
	case !s.copying || c.rate == 0:
		// There are clients. Limit the next copy from its start, or the running one that had no limit so far.
		c.rate, c.step = startRate, 0
	case s.isOverloaded && s.throughput > 0:
		c.decreaseRate(s.throughput, 0.5)
	case currentRatio > decreaseAbove && s.throughput > 0:
		c.decreaseRate(s.throughput, min(max(decreaseAbove/currentRatio, 0.5), 0.85))
	case currentRatio == 0 || c.latencyRatio() >= increaseBelow || c.hasSlowReceiver(): // keep the rate
	case s.throughput < c.rate/2: // something else limits the copy; keep the rate
	case c.step == 0: // slow start
		c.rate *= 1.5
	default:
		// The step depends on the rate after the last decrease. If it did not grow, a stall that
		// took the rate to its minimum would slow the copy for many minutes.
		c.rate += c.step
		c.step = min(c.rate/2, c.step*math.Exp2(s.duration.Seconds()/stepDoublingTime.Seconds()))
	}
}

// trackLatency feeds a sample to the trackers and returns the highest of their results.
//
// A tracker's ratio comes from a decaying histogram, so it stays high after a stall. Its currentRatio is the lower of
// that and the ratio of the latest batches. Its result is currentRatio, or 0 without a new measurement. A stall that
// has ended therefore delays an increase of the rate, but causes no further decrease.
func (c *rateController) trackLatency(s *sample) (currentRatio float64) {
	clientsAreWaiting := c.hasClients && s.hasInFlight
	c.hasClients = s.batchCount() >= minLoadBatches || clientsAreWaiting
	c.localRatio = 0
	for k := range latencyKinds {
		currentRatio = max(currentRatio, c.trackers[k].addSample(s, k, c.rate, c.slack))
		c.localRatio = max(c.localRatio, c.trackers[k].ratio)
	}
	return currentRatio
}

// decreaseRate sets the rate to a fraction of the throughput in use, and ends slow start.
func (c *rateController) decreaseRate(used, factor float64) {
	if c.rate > 0 {
		used = min(c.rate, max(used, c.rate/2))
	}
	lowest := float64(minRate)
	if c.slowRemaining > 0 {
		lowest = slowRate
	}
	c.rate = max(lowest, used*factor)
	c.step = c.rate / 24
}

// latencyRatio returns the higher of the local and the receivers' ratio, or 0 if unknown.
func (c *rateController) latencyRatio() float64 { return max(c.localRatio, c.receiverRatio) }

// reportedRatio returns the ratio by which other nodes pace their copies to this node, or 0 if it
// has no clients. The ratio makes senders keep their rate while latency is unknown, and while the
// p99 still includes a stall that has ended.
func (c *rateController) reportedRatio() float64 {
	if c.hasClients && c.localRatio == 0 {
		return increaseBelow
	}
	limit := increaseBelow
	for k := range c.trackers {
		limit = max(limit, c.trackers[k].currentRatio)
	}
	return min(c.localRatio, limit)
}

// hasSlowReceiver reports whether a slow receiver has lowered the rate within receiverReportTTL. Such a decrease sets
// slowRemaining to slowRateDuration, from which it counts down.
func (c *rateController) hasSlowReceiver() bool {
	return c.slowRemaining > slowRateDuration-receiverReportTTL
}
