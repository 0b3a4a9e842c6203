// Package admission decides when a process starts the operations of its clients. It limits the work and
// the memory in flight, so that admitted operations finish in time at any load. The rest wait before
// they cost anything. See docs/decisions/admission.md.
//
// A Gate has two limiters: one for the process's own clients, and one for operations that others forward.
// Forwarded work never waits for work that is itself waiting in another node's limiter, so gates cannot deadlock.
// Replica requests, heartbeats and background work pass no limiter.
//
// A limiter has a queue for each class of request, and serves the queues equally by cost. A long batch
// runs in slices, and queues again for each.
//
// # Terms
//
//   - A unit measures work. It is one operation, or largeValue bytes of a large written value (cost.go).
//   - The limit of a limiter is the number of units that may be in flight. It adapts to their latency (package
//     overload).
//   - A slice is the leading part of a batch's pending operations that a limiter admits at one time.
//   - A ticket is a request to run a slice. The limiter grants it, or rejects the batch (queue.go).
//   - A ticket is light for a few small operations, or streaming if its client also sends much data. Both are
//     short. It is heavy for a long batch, a very large value or a sender that expects no replies. It is bulk for
//     pipelined large writes while the process also serves small requests. Each of these classes has its own queue.
//   - A queue sheds load by serving its newest ticket first and rejecting old ones early.
//   - The account counts the bytes in the buffers of the process. Each Client is charged for its values.
//   - Operations reserve memory before they know their sizes ([Gate.FairShare]). [Gate.baseLatency] is the latency
//     without queueing. stats.go detects an overload ([pressure]), and connections.go paces the listeners.
//
// A point in time is a time.Duration since the start of the Gate (Gate.now).
//
// # Invariants
//
//   - An operation that a limiter rejects has not started.
//   - An idle limiter admits any request.
//   - The package starts no goroutine. Limiter.mu is not held while an operation runs, and a limiter below
//     half of its limit admits small requests without it.
package admission

import (
	"cmp"
	"errors"
	"sync/atomic"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/core/errcode"
	"unkai/internal/core/overload"
)

// ErrOverloaded is the error of a rejected operation.
var ErrOverloaded = errcode.New(errcode.Overloaded, "overloaded: too many operations at once; try again later")

// ErrNoMemory is the error of a request or reply for which the account has no space.
var ErrNoMemory = errors.New("not enough buffer memory for a value of this size")

// Config configures a Gate. The zero value is valid.
type Config struct {
	// Timeout is the request timeout.
	Timeout time.Duration
	// Memory is the account of the process.
	Memory *account.Account
	// MaxValue is the limit on the size of a value.
	MaxValue int
	// IsGateway is set if the process coordinates no writes.
	IsGateway bool
	// Distance returns the round trip to the farthest replica of a key. It may be nil.
	Distance func(key []byte) time.Duration
	// DiskLatency returns the usual time of a commit in the cluster. It may be nil.
	DiskLatency func() time.Duration
	// LacksCPU reports whether the goroutines of this process wait long for a CPU. It may be nil.
	LacksCPU func() bool
}

const (
	// defaultTimeout and defaultMaxValue replace the zero values in a Config.
	defaultTimeout  = 2 * time.Second
	defaultMaxValue = 1 << 20
	// maxWriteBytes keeps the writes of both limiters within the send queue of a peer connection.
	// Above it, further large writes wait in their limiter.
	maxWriteBytes = 4 << 20
	// forwardedScale makes the limits of the senders take effect first, where waiting costs least.
	forwardedScale = 2
	// smallRequestMemory is how long after a small request the limiters limit bulk writes.
	smallRequestMemory = time.Second
)

// Gate is the admission control of one process. It is safe for concurrent use.
type Gate struct {
	Clients   Limiter // For the process's own clients
	Forwarded Limiter // For the operations that other routers send
	Memory    *account.Account

	cfg        Config
	start      time.Time
	writeBytes int64 // Limits the values that a limiter writes at a time
	// There was a small request since smallUntil was updated. The flag spares requests a clock read.
	sawSmall   atomic.Bool
	smallUntil atomic.Int64 // Until this time, the process counts as serving small requests
}

// New returns a Gate. Call Tick once per second.
func New(cfg Config) *Gate {
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	cfg.MaxValue = cmp.Or(cfg.MaxValue, defaultMaxValue)
	if cfg.Distance == nil {
		cfg.Distance = func([]byte) time.Duration { return 0 }
	}
	if cfg.DiskLatency == nil {
		cfg.DiskLatency = func() time.Duration { return 0 }
	}
	if cfg.LacksCPU == nil {
		cfg.LacksCPU = func() bool { return false }
	}
	if cfg.Memory == nil {
		cfg.Memory = account.New(0)
	}
	g := &Gate{
		Memory:     cfg.Memory,
		cfg:        cfg,
		start:      time.Now(),
		writeBytes: min(cfg.Memory.Size()/16, maxWriteBytes), // A write has copies for each replica
	}
	maxUnits := cfg.Memory.Size() / largeValue // The state of an operation in flight is not charged
	g.Clients.init(g, overload.NewLimit(1, maxUnits))
	g.Forwarded.init(g, overload.NewLimit(forwardedScale, maxUnits))
	return g
}

func (g *Gate) now() time.Duration { return time.Since(g.start) }

// Timeout returns the request timeout.
func (g *Gate) Timeout() time.Duration { return g.cfg.Timeout }

// Tick lets the state of an earlier load expire.
func (g *Gate) Tick() {
	// The call converts a pending sawSmall into a deadline, which can then pass.
	g.hasSmallRequests()
	g.Clients.relax()
	g.Forwarded.relax()
}

// MaxValue returns the limit on the size of a value.
func (g *Gate) MaxValue() int { return g.cfg.MaxValue }

// MaxForwardedWait returns how long a forwarded batch may wait. Its sender must get a rejection before its
// own timeout.
func (g *Gate) MaxForwardedWait() time.Duration { return g.cfg.Timeout * 3 / 4 }

// baseLatency returns how long an operation can take without queueing. It is forwarded, prepared and
// accepted. Each phase waits for half of the running commit on average, and then for its own.
func (g *Gate) baseLatency(roundTrip time.Duration) time.Duration {
	const roundTrips, commits = 4, 3
	return roundTrips*roundTrip + min(commits*g.cfg.DiskLatency(), g.cfg.Timeout/2)
}

// RecordSmallRequest reports that this process serves a request that bulk writes would delay.
func (g *Gate) RecordSmallRequest() {
	if !g.sawSmall.Load() {
		g.sawSmall.Store(true)
	}
}

// hasSmallRequests reports whether the process has recently served a small request.
func (g *Gate) hasSmallRequests() bool {
	now := g.now()
	if g.sawSmall.Swap(false) {
		g.smallUntil.Store(int64(now + smallRequestMemory))
	}
	return int64(now) < g.smallUntil.Load()
}
