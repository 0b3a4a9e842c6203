package bucketrpc

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// A request to a distant node takes longer, so a sender needs more of them in flight to reach the same
// throughput. This file computes that factor for migration, repair and listings. It also limits the bytes
// in flight to each receiver. See docs/decisions/replication.md#bucket-migration.

const (
	// distanceUnit is about what a bucket RPC takes in one data center, including its fsync.
	distanceUnit = 10 * time.Millisecond
	// MaxDistanceFactor is the highest result of DistanceFactor. Callers multiply their requests in flight by
	// the factor, so it also bounds their memory.
	MaxDistanceFactor = 8
	// TCP needs several round trips to open a connection and grow its window to a few megabytes.
	// maxDistanceDelay keeps a call that times out from passing as merely distant.
	slowStartRoundTrips = 8
	maxDistanceDelay    = 3 * time.Second
)

// RoundTripTo returns the network round trip to a node, or 0 if it is unknown.
func (c *Client) RoundTripTo(id kv.NodeID) time.Duration {
	if c.RoundTrip == nil || id == 0 {
		return 0
	}
	return c.RoundTrip(id)
}

// DistanceFactor returns how many times more requests must be in flight to keep the farthest
// reachable node among ids as busy as a node in the same data center.
func (c *Client) DistanceFactor(ids []kv.NodeID) int {
	var farthest time.Duration
	for _, id := range ids {
		if d := c.RoundTripTo(id); d > farthest && c.Peers.Load().Responds(id) {
			farthest = d
		}
	}
	return min(1+int(farthest/distanceUnit), MaxDistanceFactor)
}

// RecordResponse reports a response to a message with records to the throttle. It subtracts the
// delay that distance explains, so that a distant node does not count as slow. It ignores a node that
// is down, because a lower rate would only delay the rebuild.
func (c *Client) RecordResponse(from kv.NodeID, latency time.Duration, rejected bool) {
	if c.Throttle != nil && c.Peers.Load().Responds(from) {
		distanceDelay := min(slowStartRoundTrips*c.RoundTripTo(from), maxDistanceDelay)
		c.Throttle.RecordResponse(latency-distanceDelay, rejected)
	}
}

const (
	// receiveWindow is the bytes that all senders together may have in flight to one node. The node
	// serves peer.MaxConcurrent requests of fullMessageBytes at a time, and queues another 4 MiB. Smaller requests
	// count four times, because most of them must fit into that queue.
	receiveWindow    = peer.MaxConcurrent * fullMessageBytes
	fullMessageBytes = 256 << 10
)

// sendWindows limits the bytes in flight to each node. The zero value is ready to use.
type sendWindows struct {
	mu     sync.Mutex
	byNode map[kv.NodeID]*semaphore.Weighted
}

// ReserveWindow blocks until a request of the given size fits into this node's share of a
// receiver's window. Two requests always fit. The caller must call release after the response.
func (c *Client) ReserveWindow(ctx context.Context, to kv.NodeID, bytes int) (release func(), err error) {
	w := &c.windows
	w.mu.Lock()
	window := w.byNode[to]
	if window == nil {
		if w.byNode == nil {
			w.byNode = map[kv.NodeID]*semaphore.Weighted{}
		}
		window = semaphore.NewWeighted(receiveWindow)
		w.byNode[to] = window
	}
	w.mu.Unlock()
	senders := max(1, len(c.View().Nodes)-1)
	// Each sender has an equal share of the window, so a request counts once per sender.
	countedBytes := max(bytes, min(4*bytes, fullMessageBytes))
	weight := min(int64(countedBytes)*int64(senders), receiveWindow/2)
	if err := window.Acquire(ctx, weight); err != nil {
		return nil, err
	}
	return func() { window.Release(weight) }, nil
}
