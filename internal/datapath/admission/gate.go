// Package admission decides when a process starts the operations of its clients. It limits the work and
// the memory in flight, so that admitted operations finish in time at any load. The rest wait before
// they cost anything. See docs/decisions/admission.md.
//
// A Gate has two lanes: one for the process's own clients, and one for operations that others forward.
// Forwarded work never waits for work that is itself waiting for another node, so gates cannot
// deadlock. Replica requests, heartbeats and background work pass no lane.
//
// A lane has a queue for each class of request, and serves the queues equally by cost. A long batch
// runs in slices, and queues again for each.
//
// # Invariants
//
//   - An operation that a lane rejects has not started.
//   - An empty lane admits any request.
//   - The package starts no goroutine. Lane.mu is not held while an operation runs, and a lane below
//     half of its limit admits small requests without it.
package admission

import (
	"cmp"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/base/atomicutil"
	"unkai/internal/core/errcode"
	"unkai/internal/core/overload"
)

// ErrOverloaded is the error of a rejected operation, and of a read for which HoldValue fails.
var ErrOverloaded = errcode.New(errcode.Overloaded, errcode.OverloadedText)

// Config configures a Gate. The zero value is valid.
type Config struct {
	// Timeout is the request timeout.
	Timeout time.Duration
	// BufferBytes is the memory for the values of clients.
	BufferBytes int64
	// MaxValue is the limit on the size of a value.
	MaxValue int
	// IsGateway is set if the process coordinates no writes.
	IsGateway bool
	// Distance returns the round trip to the farthest replica of a key. It may be nil.
	Distance func(key []byte) time.Duration
	// IsEventual reports whether a key is always writable. It may be nil.
	IsEventual func(key []byte) bool
	// StoredSize returns the size of a key's record on this node, or 0. It may be nil.
	StoredSize func(key []byte) int
}

const (
	defaultTimeout     = 2 * time.Second
	defaultBufferBytes = 512 << 20
	defaultMaxValue    = 1 << 20
	// maxWriteBytes keeps the writes of both lanes within the send queue of a peer connection.
	maxWriteBytes = 4 << 20
	// forwardedScale makes the limits of the senders take effect first, where waiting costs least.
	forwardedScale = 3
	// smallRequestMemory is how long after a small request the lanes limit bulk writes.
	smallRequestMemory = time.Second
)

// Gate is the admission control of one process. It is safe for concurrent use.
type Gate struct {
	Clients   Lane
	Forwarded Lane

	cfg        Config
	start      time.Time
	readBytes  int64 // Limits the values that a lane reads at a time
	writeBytes int64 // Limits those that it writes

	// valueBytes estimates the next value that is read: it jumps to each large value, and falls with
	// each small one. All reads in flight count at this size.
	valueBytes atomic.Int64
	// peakValueBytes is the largest recent value. It falls only with time. Unbounded reads count at
	// this size. See unboundedReads.
	peakValueBytes atomic.Int64
	heldBytes      atomic.Int64 // See HoldValue
	sawSmall       atomic.Bool  // A flag spares small requests a clock read
	smallUntil     atomic.Int64 // On the scale of now
}

// New returns a Gate. Call Tick once per second.
func New(cfg Config) *Gate {
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	cfg.BufferBytes = cmp.Or(cfg.BufferBytes, defaultBufferBytes)
	cfg.MaxValue = cmp.Or(cfg.MaxValue, defaultMaxValue)
	if cfg.Distance == nil {
		cfg.Distance = func([]byte) time.Duration { return 0 }
	}
	if cfg.IsEventual == nil {
		cfg.IsEventual = func([]byte) bool { return false }
	}
	if cfg.StoredSize == nil {
		cfg.StoredSize = func([]byte) int { return 0 }
	}
	// A value in flight has several copies, and a write has more for each replica.
	g := &Gate{
		cfg:        cfg,
		start:      time.Now(),
		readBytes:  cfg.BufferBytes / 8,
		writeBytes: min(cfg.BufferBytes/16, maxWriteBytes),
	}
	g.Clients.init(g, overload.NewLimit(1, cfg.Timeout.Microseconds()))
	g.Forwarded.init(g, overload.NewLimit(forwardedScale, cfg.Timeout.Microseconds()))
	return g
}

func (g *Gate) now() time.Duration { return time.Since(g.start) }

// Timeout returns the request timeout.
func (g *Gate) Timeout() time.Duration { return g.cfg.Timeout }

// Tick lets the state of an earlier load expire.
func (g *Gate) Tick() {
	g.hasSmallRequests()
	peak := g.peakValueBytes.Load()
	g.peakValueBytes.CompareAndSwap(peak, peak*3/4)
	g.Clients.relax()
	g.Forwarded.relax()
}

// MaxValuesInFlight returns how many values of the maximum size may be read at a time.
func (g *Gate) MaxValuesInFlight() int { return max(int(4*g.readBytes)/g.cfg.MaxValue, 4) }

// ReadQuota returns the bytes that are reserved for an admitted read of a client, or 0 if any value fits.
// A read that finds a larger value must pass the gate again, which then knows its size.
func (g *Gate) ReadQuota() int {
	reads := cost(g.Clients.inFlight.Load()).reads()
	if g.fitsAnyValues(reads) {
		return 0
	}
	return int(max(2*g.readBytes/reads, largeValue))
}

func (g *Gate) fitsAnyValues(reads int64) bool { return reads*int64(g.cfg.MaxValue) <= 2*g.readBytes }

// RecordValue reports the size of a value as soon as it is known, before its operation ends.
func (g *Gate) RecordValue(bytes int) {
	if bytes >= largeValue {
		atomicutil.StoreMax(&g.valueBytes, int64(bytes))
		atomicutil.StoreMax(&g.peakValueBytes, int64(bytes))
	}
}

// HoldValue reserves memory for a value that a batch keeps while it waits for other nodes, and adds its
// size to *held. It fails if the gate has admitted too many reads before it knew their sizes. One batch
// alone always succeeds. The batch must pass the total to ReleaseValues.
func (g *Gate) HoldValue(bytes int, held *int64) bool {
	if bytes < largeValue {
		return true
	}
	g.RecordValue(bytes)
	size := int64(bytes)
	if total := g.heldBytes.Add(size); total > 4*g.readBytes && total > *held+size {
		g.heldBytes.Add(-size)
		g.Clients.recordDroppedValue()
		return false
	}
	*held += size
	return true
}

// ReleaseValues frees the memory that HoldValue has reserved.
func (g *Gate) ReleaseValues(held int64) {
	if held > 0 {
		g.heldBytes.Add(-held)
	}
}

// maxUnboundedReads returns how many unbounded reads a lane may run at a time.
func (g *Gate) maxUnboundedReads() int64 { return g.readBytes/max(g.peakValueBytes.Load(), 1) + 1 }

func (g *Gate) estimateBytes(c cost) int64 { return c.writeBytes() + c.reads()*g.valueBytes.Load() }

// recordResults updates valueBytes after some reads.
func (g *Gate) recordResults(results []unkai.Result) {
	if old := g.valueBytes.Load(); old > 0 {
		g.valueBytes.CompareAndSwap(old, old*15/16>>(len(results)/8))
	}
	for i := range results {
		g.RecordValue(len(results[i].Item.Value))
	}
}

// RecordSmallRequest reports that this process serves a request that bulk writes would delay.
func (g *Gate) RecordSmallRequest() {
	if !g.sawSmall.Load() {
		g.sawSmall.Store(true)
	}
}

func (g *Gate) hasSmallRequests() bool {
	now := g.now()
	if g.sawSmall.Swap(false) {
		g.smallUntil.Store(int64(now + smallRequestMemory))
	}
	return int64(now) < g.smallUntil.Load()
}
