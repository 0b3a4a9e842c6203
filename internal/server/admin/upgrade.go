package admin

import (
	"context"
	"slices"

	"unkai/internal/api"
)

// These handlers serve /v1/upgrade. An operator finishes an upgrade by raising the feature level, once all nodes
// run the new release.

// handleUpgradeStatus reports the progress of a rolling upgrade, including the gateways that still need it.
func (s *Server) handleUpgradeStatus(ctx context.Context) (api.UpgradeStatus, error) {
	u, err := s.cfg.Operator.UpgradeStatus(ctx)
	if s.cfg.Processes != nil {
		// Remove the gateways that are up to date: they support the next level, and no node runs a later release. The
		// release of a gateway without a recent report is unknown, so it counts as old until the upgrade is finished.
		u.OldGateways = slices.DeleteFunc(s.cfg.Processes.ConnectedGateways(), func(g api.Gateway) bool {
			if g.Report == nil {
				return u.FeatureLevel == u.NextLevel
			}
			return g.Report.FeatureLevel >= u.NextLevel && !u.IsEarlier(g.Report.Version)
		})
	}
	return u, err
}
