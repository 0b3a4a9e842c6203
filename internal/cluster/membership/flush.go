package membership

import (
	"context"
	"fmt"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// Flusher commits flushes, and waits until they are in effect. A node that has not seen a flush would still return
// the flushed records, so the Flusher sends heartbeats until enough nodes report the new epoch.
type Flusher struct{ *Heartbeater }

// stragglerTimeout is how long a flush waits for reachable nodes that no quorum needs. Such a node can serve
// always-writable keys without other nodes. The timeout is well below the one second for which many clients
// wait.
const stragglerTimeout = 400 * time.Millisecond

// fenceRetryDelay is the pause before a flush again contacts the nodes that have not acknowledged it.
const fenceRetryDelay = 50 * time.Millisecond

// Flush invalidates the items in a scope at the given time, in milliseconds since 1970, or immediately if at is 0.
// It returns once every quorum includes a replica that knows the flush.
// For always-writable keys, it also protects the later writes of the other nodes; see late_writes.go.
func (f *Flusher) Flush(scope topology.FlushScope, at int64) error {
	mgr := f.source.votingManager.Load()
	if mgr == nil { // a gateway may send a flush while this node is starting
		return errNotMember
	}
	start := time.Now()
	if err := mgr.Flush(scope, at); err != nil {
		return err
	}
	top := mgr.Topology()
	ctx, cancel := context.WithTimeout(context.Background(), ChangeTimeout)
	defer cancel()
	informed := f.awaitEpoch(ctx, &top.View, stragglerTimeout, 0 /* skip */, true /* skipsSlow */)
	// IsFenced holds once the informed replicas keep every bucket from reaching a quorum under an earlier topology.
	for !top.IsFenced(informed) {
		if wait.Sleep(ctx, fenceRetryDelay) != nil {
			return fmt.Errorf("%w: the flush is committed, but too few replicas have acknowledged it so far",
				manager.ErrInDoubt)
		}
		informed = f.awaitEpoch(ctx, &top.View, time.Second, 0 /* skip */, false /* skipsSlow */)
	}
	// All prefixes of one flush have the same late writes, so the first that can have any stands for all.
	prefixes := scope.CoveredPrefixes()
	first := slices.IndexFunc(prefixes, top.KeepsLateWrites)
	// A delayed flush is not in effect yet. The manager that runs it will protect its late writes.
	if at > f.cfg.Clock.Earliest() || first < 0 {
		return nil
	}
	if err := f.protectLateWrites(ctx, &top.View, prefixes[first], informed, start); err != nil {
		return fmt.Errorf("%w: the flush is committed, but may also remove the later writes of unreachable nodes: %w",
			manager.ErrInDoubt, err)
	}
	return nil
}

// awaitEpoch waits until the nodes that respond know top or a newer topology. It returns the seats of those that do
// within the timeout. It does not contact the nodes in skip. With skipsSlow, a slow node counts as unreachable.
func (f *Flusher) awaitEpoch(
	ctx context.Context, top *topology.View, timeout time.Duration, skip causal.SeatFilter, skipsSlow bool,
) (seats []kv.Seat) {
	h := f.fullHeartbeat() // receivers use every field, so only the addresses may be omitted
	h.AddressBook = nil
	upToDate := peer.FanOut(ctx, top.NodeIDs(), timeout, func(ctx context.Context, id kv.NodeID) bool {
		if id == f.cfg.Self.ID {
			return true
		}
		n, _ := top.Node(id)
		if skip.Has(n.Seat) || (skipsSlow && f.cfg.Peers.Load().CanSkip(id)) {
			return false
		}
		backoff := wait.Backoff{Min: 2 * time.Millisecond, Max: timeout}
		for {
			resp, err := f.exchangeHeartbeats(ctx, id, h)
			if err == nil && resp.Epoch >= top.Epoch {
				return true
			}
			if err != nil || wait.Sleep(ctx, backoff.Next()) != nil {
				return false
			}
		}
	})
	for i, n := range top.Nodes {
		if upToDate[i] {
			seats = append(seats, n.Seat)
		}
	}
	return seats
}
