package membership

import (
	"context"
	"errors"

	"unkai/internal/core/topology"
)

// RenewEpochs starts a new epoch for buckets in which this node has lost records to corruption. A corrupt
// record also held Paxos promises. The replicas reject proposals of earlier epochs, so nothing depends on
// those promises afterwards, and repair.Restorer may overwrite the record. See docs/decisions/recovery.md.
func (s *topologySource) RenewEpochs(ctx context.Context, renewals []topology.EpochRenewal) error {
	next, err := s.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		next, ok := t.RenewEpochs(renewals)
		if !ok {
			return topology.Topology{}, topology.ErrNoChange
		}
		return next, nil
	})
	if errors.Is(err, topology.ErrNoChange) {
		return nil
	}
	if err == nil {
		s.cfg.Log.Warn("renewed the epoch of buckets with corrupt records; restoring them from other replicas",
			"buckets", len(renewals), "epoch", next.Epoch)
	}
	return err
}
