package membership

import (
	"context"
	"errors"

	"unkai/internal/core/topology"
)

// Renew has buckets get a new epoch, in which this node has forgotten something.
func (m *Membership) Renew(ctx context.Context, renewals []topology.Renewal) error {
	ctx, cancel := context.WithTimeout(ctx, ChangeLimit)
	defer cancel()
	next, err := m.Change(ctx, func(t *topology.Topology) (topology.Topology, error) {
		next, ok := t.Renew(renewals)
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
