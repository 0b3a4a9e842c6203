package router

import (
	"context"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/distance"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
)

// Peer connections and the commit queue are FIFO, so a small request waits for all bytes in flight. While
// a node serves small requests, it therefore runs pipelined large writes in slices, a few at a time.
// The rest wait at the gate, where they delay no other request. See docs/decisions/fairness.md.

const (
	// largeValue is the smallest value that counts toward a slice.
	largeValue = 8 << 10
	// sliceBytes limits the large values of a slice, unless it has only one.
	sliceBytes = 128 << 10
	// maxGateDelay is the time after which a batch runs its remaining operations together. It is well
	// below the request timeout and startWindow.
	maxGateDelay = 200 * time.Millisecond
	// smallRequestMemory is how long a small request keeps the gate in use.
	smallRequestMemory = time.Second
)

// BulkGate limits the large writes that a node coordinates at a time. It is safe for concurrent use.
type BulkGate struct {
	slots       chan struct{}
	isDistant   func(*unkai.Op) bool
	sawSmall    atomic.Bool  // A flag spares small requests a clock read
	activeUntil atomic.Int64 // In coordinator.Uptime
}

// NewBulkGate returns a gate that admits the given number of slices at a time. It exempts keys with
// distant replicas, because each slice would cost them a long round trip.
func NewBulkGate(slots int, top func() *topology.Topology, roundTrip func(unkai.NodeID) time.Duration) *BulkGate {
	return &BulkGate{
		slots: make(chan struct{}, slots),
		isDistant: func(op *unkai.Op) bool {
			members := top().Locate(op).Route.Members
			return distance.Farthest(members, quorum.FirstN(len(members)), roundTrip) > maxGateDelay/20
		},
	}
}

// RecordSmallRequest records that this node serves a request that large writes would delay.
func (g *BulkGate) RecordSmallRequest() {
	if !g.sawSmall.Load() {
		g.sawSmall.Store(true)
	}
}

// HasSmallRequests reports whether this node has recently served a small request.
func (g *BulkGate) HasSmallRequests() bool {
	now := int64(coordinator.Uptime())
	if g.sawSmall.Swap(false) {
		g.activeUntil.Store(now + int64(smallRequestMemory))
	}
	until := g.activeUntil.Load()
	return until != 0 && now < until
}

// nextSlice returns the number of operations in the first slice of ops, and the size of their large
// values.
func nextSlice(ops []unkai.Op) (n, bytes int) {
	for ; n < len(ops); n++ {
		if size := len(ops[n].Value); size >= largeValue {
			if bytes > 0 && bytes+size > sliceBytes {
				break
			}
			bytes += size
		}
	}
	return n, bytes
}

// runBatch passes the pending operations of b to dispatch, in slices if necessary. g may be nil.
func (g *BulkGate) runBatch(b *unkai.Batch, dispatch func(*unkai.Batch)) {
	pending := b.Ops[len(b.Results):]
	switch n, bytes := nextSlice(pending); {
	case g == nil:
	case bytes == 0:
		g.RecordSmallRequest()
	case n < len(pending) && g.HasSmallRequests() && !g.isDistant(&pending[0]):
		g.runSlices(b, dispatch)
		return
	}
	dispatch(b)
}

func (g *BulkGate) runSlices(b *unkai.Batch, dispatch func(*unkai.Batch)) {
	ctx, cancel := context.WithTimeout(context.Background(), maxGateDelay)
	defer cancel()
	for all := b.Ops; len(b.Results) < len(all); {
		if ctx.Err() != nil {
			dispatch(b)
			return
		}
		select {
		case <-ctx.Done():
			continue
		case g.slots <- struct{}{}:
		}
		n, _ := nextSlice(all[len(b.Results):])
		b.Ops = all[:len(b.Results)+n]
		dispatch(b)
		b.Ops = all
		<-g.slots
		if b.Room > 0 && len(b.Values) >= b.Room {
			return
		}
	}
}
