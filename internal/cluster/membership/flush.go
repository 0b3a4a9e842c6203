package membership

import (
	"context"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// Flusher commits flushes, and waits until they are in effect. A node that has not seen a flush would still return
// the flushed records, so the Flusher sends heartbeats until enough nodes report the new epoch.
type Flusher struct {
	*env
	live       *liveness
	source     *topologySource
	heartbeats *Heartbeater
}

// Flush invalidates all items in the cluster at the given time, in milliseconds since 1970. For an
// immediate flush, at is 0, and Flush returns once no quorum can use an earlier topology.
func (f *Flusher) Flush(at int64) error {
	return f.commitFlush(nil, at, func(mgr *manager.Manager) error { return mgr.Flush(at) })
}

// FlushPrefix is Flush for the keys with a prefix.
func (f *Flusher) FlushPrefix(prefix []byte, at int64) error {
	return f.commitFlush(prefix, at, func(mgr *manager.Manager) error { return mgr.FlushPrefix(prefix, at) })
}

// stragglerTimeout is how long a flush waits for reachable nodes that no quorum needs. Such a node can serve
// always-writable keys without other nodes. The timeout is well below the one second for which many clients
// wait.
const stragglerTimeout = 400 * time.Millisecond

// commitFlush runs commit, and then waits until every quorum includes a replica that knows the flush.
// For always-writable keys, it also protects the later writes of the other nodes; see late_writes.go.
func (f *Flusher) commitFlush(prefix []byte, at int64, commit func(*manager.Manager) error) error {
	mgr := f.source.manager.Load()
	if mgr == nil { // a gateway may send a flush while this node is starting
		return errNotMember
	}
	start := time.Now()
	if err := commit(mgr); err != nil {
		return err
	}
	top := mgr.Topology()
	ctx, cancel := context.WithTimeout(context.Background(), ChangeTimeout)
	defer cancel()
	informed := f.awaitEpoch(ctx, &top.View, stragglerTimeout, 0 /* skip */)
	for !top.IsFenced(informed) {
		if wait.Sleep(ctx, joinRetryDelay/10) != nil {
			return fmt.Errorf("%w: the flush is committed, but too few replicas have acknowledged it so far",
				manager.ErrInDoubt)
		}
		informed = f.awaitEpoch(ctx, &top.View, time.Second, 0 /* skip */)
	}
	// A delayed flush is not in effect yet. The manager that runs it will protect its late writes.
	if at > f.cfg.Clock.Earliest() || !top.KeepsLateWrites(prefix) {
		return nil
	}
	if err := f.protectLateWrites(ctx, &top.View, prefix, informed, start); err != nil {
		return fmt.Errorf("%w: the flush is committed, but may also remove the later writes of unreachable nodes: %w",
			manager.ErrInDoubt, err)
	}
	return nil
}

// awaitEpoch waits until the nodes that respond know top or a newer topology. It returns the seats of those that do
// within the timeout. It does not contact the nodes in skip. A slow node counts as unreachable, except in a retry.
func (f *Flusher) awaitEpoch(
	ctx context.Context, top *topology.View, timeout time.Duration, skip causal.SeatFilter,
) (seats []unkai.Seat) {
	h := f.heartbeats.fullHeartbeat() // receivers use every field, so only the addresses may be omitted
	h.AddressBook = nil
	upToDate := peer.FanOut(ctx, top.NodeIDs(), timeout, func(ctx context.Context, id unkai.NodeID) bool {
		if id == f.cfg.Self.ID {
			return true
		}
		n, _ := top.Node(id)
		isRetry := timeout != stragglerTimeout
		if skip.Has(n.Seat) || (!isRetry && f.cfg.Peers.Load().CanSkip(id)) {
			return false
		}
		for delay := 2 * time.Millisecond; ; delay *= 2 {
			resp, err := f.heartbeats.exchangeHeartbeats(ctx, id, h)
			if err == nil && resp.Epoch >= top.Epoch {
				return true
			}
			if err != nil || wait.Sleep(ctx, delay) != nil {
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
