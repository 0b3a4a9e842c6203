package membership

import (
	"context"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A node that has missed a flush still writes always-writable keys in the old epoch, and these late writes must
// survive. The flush therefore lists the seats of such nodes, and a time after which their writes stay visible.
//
// The first list comes from predictLateWrites. After an immediate flush, Flusher.Flush waits for the nodes and calls
// protectLateWrites. A second topology change then adds the nodes that have missed the flush unexpectedly.
//
// That change also records which nodes have confirmed the flush. Suppose that a
// node writes at 10:05, confirms a flush, and misses another after the cluster time has stepped back to 10:00. By
// its time, the flushed value now looks late. It stays hidden because its epoch precedes the confirmed flush.
// See docs/decisions/deletes-and-expiration.md#late-writes.

const (
	// flushMargin separates LateWrites.After from the request and from the response, in milliseconds. It
	// covers the error of the clocks.
	flushMargin = 200
	// maxClockSpread limits how much longer a flush waits while the clocks disagree.
	// The client waits for the flush, and a wrong clock can be off by any amount.
	maxClockSpread = 1000
)

// readFlushClock returns a lower and an upper bound on the cluster time. If they are more than maxClockSpread apart, it
// lowers the upper one. LateWrites.After is then earlier, so the flush errs toward keeping writes.
func (f *Flusher) readFlushClock() (earliest, latest int64) {
	r := f.cfg.Clock.Read()
	if r.Earliest == 0 { // The clock has no lower bound
		return r.Latest, r.Latest
	}
	return r.Earliest, min(r.Latest, r.Earliest+maxClockSpread)
}

// predictLateWrites expects the unreachable nodes to miss a flush.
func (f *Flusher) predictLateWrites(top *topology.Topology) causal.LateWrites {
	_, now := f.readFlushClock()
	return causal.LateWrites{
		Seats: selectSeats(&top.View, func(n topology.Node) bool { return !f.live.IsReachable(n.ID) }),
		After: now + flushMargin,
	}
}

func selectSeats(top *topology.View, include func(topology.Node) bool) (seats causal.SeatFilter) {
	for _, n := range top.Nodes {
		if include(n) {
			seats = seats.With(n.Seat)
		}
	}
	return seats
}

// protectLateWrites returns when every new write survives the flush of prefix in top, which was
// requested at start. informed lists the nodes that are known to have the flush.
func (f *Flusher) protectLateWrites(
	ctx context.Context, top *topology.View, prefix []byte, informed []kv.Seat, start time.Time,
) error {
	missed := selectSeats(top, func(n topology.Node) bool { return !slices.Contains(informed, n.Seat) })
	// Seats can share a bit of a SeatFilter. A bit is confirmed if none of its nodes has missed the flush.
	confirmed := selectSeats(top, func(n topology.Node) bool { return !missed.Has(n.Seat) })
	flush := top.FlushOf(prefix)
	mustAmend := missed&^flush.Late.Seats != 0 // A node that predictLateWrites did not list has missed the flush
	amended, err := f.source.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		var late causal.LateWrites
		if mustAmend {
			_, now := f.readFlushClock()
			late = causal.LateWrites{
				Seats: missed,
				After: now + max(flushMargin-time.Since(start).Milliseconds(), 0),
			}
		}
		return t.ConfirmFlush(flush.Epoch, confirmed, late), nil
	})
	if err != nil {
		return err
	}
	if mustAmend {
		// Wait for the nodes outside missed, so that the managers among them have the amendment. A sweeper
		// fetches their topology (RefreshTopology) before it drops flushed always-writable values.
		f.awaitEpoch(ctx, &amended.View, stragglerTimeout, missed, true /* skipsSlow */)
		flush = amended.FlushOf(prefix)
	}
	if missed == 0 {
		return nil
	}
	// Delay the response until Late.After has passed, so that the client's next write survives on a node that
	// has missed the flush.
	now, _ := f.readFlushClock()
	left := min(flush.Late.After+flushMargin-now, 2*flushMargin+maxClockSpread)
	return wait.Sleep(ctx, time.Duration(max(left, 0))*time.Millisecond)
}
