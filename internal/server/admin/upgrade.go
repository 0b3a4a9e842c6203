package admin

import (
	"net/http"
	"slices"

	"unkai/internal/api"
)

// These handlers serve /v1/upgrade. An operator finishes an upgrade by raising the feature level, once all nodes
// run the new release.

// handleUpgradeStatus reports the progress of a rolling upgrade. Until it is finished, the report also lists
// the gateways that are not known to support the next feature level.
func (s *Server) handleUpgradeStatus(w http.ResponseWriter, r *http.Request) {
	s.respondJSON(w, func() (any, error) {
		u, err := s.cfg.Operator.UpgradeStatus(r.Context())
		if s.cfg.Processes != nil && u.FeatureLevel < u.NextLevel {
			isCurrent := func(g api.Gateway) bool { return g.Report != nil && g.Report.FeatureLevel >= u.NextLevel }
			u.OldGateways = slices.DeleteFunc(s.cfg.Processes.ConnectedGateways(), isCurrent)
		}
		return u, err
	})
}

func (s *Server) handleFinishUpgrade(w http.ResponseWriter, r *http.Request) {
	var req api.FinishUpgradeRequest
	s.handleJSON(w, r, &req, func() (any, error) { return s.cfg.Operator.FinishUpgrade(r.Context(), req) })
}
