package router

import (
	"cmp"
	"math"
	"sync"
	"time"

	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
)

// When a node does not respond to a plain set or delete of an always-writable key (needsDeadline), the router
// retries it at another node. The first node may only be paused. If it applied the write later, it would
// replace newer values. So each such request carries a deadline, and the router retries only after that
// deadline. The deadline is on the receiver's own monotonic clock, which the router estimates from the
// timestamps in the receiver's responses. Without a recent timestamp, the router first sends a clock query.
//
// A receiver rejects a write that has missed its deadline with coordinator.ErrRequestExpired.

const (
	// startWindow is how long after a request's timestamp the receiver may start the write.
	// A longer window delays the retry at another node, and a shorter one fails writes that were only delayed.
	startWindow = 500 * time.Millisecond
	// maxExtension limits the extra time for a slow node. It also delays failover.
	maxExtension = time.Second
	// connectRoundTrips is the time to open the bulk connection with TLS.
	connectRoundTrips = 4
	// driftDivisor allows the receiver's clock to run slower than the router's by one part in 1024.
	driftDivisor = 1024
)

// timestamp is a time on one process's monotonic clock. The high bits hold a boot ID, and the low
// bits the milliseconds since the clock started.
type timestamp uint64

const (
	// A clock's boot ID is the low bits of its start time in microseconds, and is unrelated to that of package peer.
	// It tells the timestamps of a restarted node from those of its predecessor. The other 40 bits last for 34 years.
	bootIDBits = 24
	timeBits   = 64 - bootIDBits
	timeMask   = 1<<timeBits - 1
)

// localClock generates this process's timestamps.
type localClock struct {
	bootID timestamp     // Only the high bits are set
	start  time.Duration // In coordinator.Uptime
	slack  time.Duration // Extra time for a large request; the decoder sets it from the message's size
}

func newLocalClock() localClock {
	return localClock{bootID: timestamp(time.Now().UnixMicro()) << timeBits, start: coordinator.Uptime()}
}

func (c localClock) now() timestamp {
	elapsed := coordinator.Uptime() - c.start
	return c.bootID | timestamp(elapsed.Milliseconds())&timeMask
}

// startDeadline converts a request's timestamp to a kv.Op.Until, the uptime after which the write must not start.
// The router adds the same slack to its wait before a retry (handleCallFailure).
func (c localClock) startDeadline(ts timestamp) int64 {
	if ts&^timeMask != c.bootID {
		return math.MinInt64 // From another process, so already expired
	}
	at := c.start + time.Duration(ts&timeMask)*time.Millisecond + startWindow + c.slack
	return int64(cmp.Or(at, 1)) // 0 would mean no deadline
}

// remoteClock estimates another node's clock. It is safe for concurrent use.
type remoteClock struct {
	mu       sync.Mutex
	last     timestamp     // From the node's last response; 0 if there was none
	bootID   uint64        // The node's peer.Network.BootID at that response
	received time.Time     // When that response arrived
	latency  time.Duration // Latency of that request
}

func (r *Router) remoteClockFor(id kv.NodeID) *remoteClock {
	c, ok := r.clocks.Load(id)
	if !ok {
		c, _ = r.clocks.LoadOrStore(id, new(remoteClock))
	}
	return c.(*remoteClock)
}

// recordTimestamp updates the estimate of a node's clock from the response to a request that was sent
// at the given time.
func (r *Router) recordTimestamp(id kv.NodeID, ts timestamp, sent time.Time) {
	c := r.remoteClockFor(id)
	bootID := r.cfg.Network.BootID(id)
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = ts
	c.bootID = bootID
	c.received = now
	c.latency = now.Sub(sent)
}

// knowsClock reports whether the node's current process has sent a timestamp within maxAge.
func (r *Router) knowsClock(id kv.NodeID, maxAge time.Duration) bool {
	c, bootID := r.remoteClockFor(id), r.cfg.Network.BootID(id)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last != 0 && c.bootID == bootID && time.Since(c.received) < maxAge
}

// requestDeadline returns the timestamp for the call's writes, and the local time after which the
// node can no longer start them. The node gets extra time for distance:
//
//   - The estimate of its clock lags by the travel time of a response, and the request must travel.
//   - A large request may need a new connection, and TCP's slow start.
//   - It may first fetch the keys from their replicas. Its round trip to the farthest one is
//     unknown here, and the record may be large, so this counts twice.
func (nc *nodeCall) requestDeadline(top *topology.View) (timestamp, time.Time) {
	router, bytes := nc.fanout.router, 0
	var farthest time.Duration
	for _, i := range nc.ops {
		op := &nc.fanout.batch.Ops[i]
		bytes += len(op.Value)
		farthest = max(farthest, router.farthestReplica(top.Locate(op)))
	}
	roundTrip := router.cfg.Network.RoundTrip(nc.to)
	travel := roundTrip + distance.SlowStart(bytes, roundTrip)
	if bytes > peer.LargeBodyLen/2 { // Keys and headers add to the size
		travel += connectRoundTrips * roundTrip
	}
	return router.remoteClockFor(nc.to).requestDeadline(nc.sentAt, travel+2*farthest)
}

// requestDeadline implements nodeCall.requestDeadline for a request that is sent now. A slow node gets
// as much extra time as its last request took, if that exceeds forDistance.
func (c *remoteClock) requestDeadline(now time.Time, forDistance time.Duration) (timestamp, time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	elapsed := max(now.Sub(c.received), 0)
	extension := max(min(c.latency, maxExtension), forDistance)
	ts := c.last + timestamp((elapsed - elapsed/driftDivisor + extension).Milliseconds())
	return ts, laterOf(now, c.received).Add(startWindow + extension)
}

func laterOf(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// hasExpiredOp reports whether it is too late to start some operation of a forwarded batch.
func hasExpiredOp(b *kv.Batch) bool {
	now := int64(coordinator.Uptime())
	for i := range b.Ops {
		if until := b.Ops[i].Until; until != 0 && now > until {
			return true
		}
	}
	return false
}
