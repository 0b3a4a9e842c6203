package membership

import (
	"context"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/wait"
)

// Flush makes everything stored so far absent, everywhere, at an instant in milliseconds
// since 1970, 0 for now: then it returns when no node can read or write under an earlier
// topology any more.
func (m *Membership) Flush(at int64) error {
	own := m.manager.Load()
	if own == nil { // a gateway may ask while this node starts
		return errNoMember
	}
	if err := own.Flush(at); err != nil {
		return err
	}
	top := own.Topology()
	ctx, cancel := context.WithTimeout(context.Background(), ChangeTimeout)
	defer cancel()
	for {
		if top.IsFenced(m.heardOf(ctx, top)) {
			return nil
		}
		if wait.Sleep(ctx, retryEvery/10) != nil {
			return fmt.Errorf("%w: the flush is committed, but too few replicas have acknowledged it so far", manager.ErrInDoubt)
		}
	}
}

// heardOf are the proposer ids of the nodes that know a topology, or a newer one.
func (m *Membership) heardOf(ctx context.Context, top *topology.Topology) (heard []unkai.Seat) {
	h := m.heartbeat() // a whole one: the others go by all that it says
	h.AddressBook = nil
	ids := make([]unkai.NodeID, len(top.Nodes))
	for i, n := range top.Nodes {
		ids[i] = n.ID
	}
	knows := peer.FanOut(ctx, ids, time.Second, func(ctx context.Context, id unkai.NodeID) bool {
		if id == m.cfg.Self.ID {
			return true
		}
		a, err := m.exchange(ctx, id, h)
		return err == nil && a.Epoch >= top.Epoch
	})
	for i, n := range top.Nodes {
		if knows[i] {
			heard = append(heard, n.Seat)
		}
	}
	return heard
}
