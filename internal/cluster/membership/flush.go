package membership

import (
	"context"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// Flush invalidates all items in the cluster at the given time, in milliseconds since 1970. For an
// immediate flush, at is 0, and Flush returns once no quorum can use an earlier topology.
func (m *Membership) Flush(at int64) error {
	mgr := m.manager.Load()
	if mgr == nil { // a gateway may send a flush while this node is starting
		return errNotMember
	}
	if err := mgr.Flush(at); err != nil {
		return err
	}
	top := mgr.Topology()
	ctx, cancel := context.WithTimeout(context.Background(), ChangeTimeout)
	defer cancel()
	for {
		if top.IsFenced(m.seatsAtEpoch(ctx, top)) {
			return nil
		}
		if wait.Sleep(ctx, joinRetryDelay/10) != nil {
			return fmt.Errorf("%w: the flush is committed, but too few replicas have acknowledged it so far", manager.ErrInDoubt)
		}
	}
}

// seatsAtEpoch returns the seats of the nodes that know top or a newer topology.
func (m *Membership) seatsAtEpoch(ctx context.Context, top *topology.Topology) (seats []unkai.Seat) {
	h := m.fullHeartbeat() // receivers use every field, so only the addresses may be omitted
	h.AddressBook = nil
	ids := make([]unkai.NodeID, len(top.Nodes))
	for i, n := range top.Nodes {
		ids[i] = n.ID
	}
	upToDate := peer.FanOut(ctx, ids, time.Second, func(ctx context.Context, id unkai.NodeID) bool {
		if id == m.cfg.Self.ID {
			return true
		}
		resp, err := m.exchangeHeartbeats(ctx, id, h)
		return err == nil && resp.Epoch >= top.Epoch
	})
	for i, n := range top.Nodes {
		if upToDate[i] {
			seats = append(seats, n.Seat)
		}
	}
	return seats
}
