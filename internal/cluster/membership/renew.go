package membership

import (
	"context"
	"errors"

	"unkai/internal/core/topology"
)

// RenewEpochs has buckets get a new epoch, in which this node has forgotten something.
func (m *Membership) RenewEpochs(ctx context.Context, renewals []topology.EpochRenewal) error {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	next, err := m.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		next, ok := t.RenewEpochs(renewals)
		if !ok {
			return topology.Topology{}, errNothing
		}
		return next, nil
	})
	if errors.Is(err, errNothing) {
		return nil
	}
	if err == nil {
		m.cfg.Log.Warn("renewed the epoch of buckets with corrupt records; restoring them from other replicas", "buckets", len(renewals), "epoch", next.Epoch)
	}
	return err
}
