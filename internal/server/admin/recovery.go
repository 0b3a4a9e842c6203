package admin

import (
	"net/http"

	"unkai/internal/api"
)

// These handlers serve the routes below /v1/recover. handleCompareKeys and handleBackupMerged support merging a
// backup into the recovered cluster. newMux requires the operate permission for all these routes.

func (s *Server) handlePlanRecovery(w http.ResponseWriter, r *http.Request) {
	var req api.RecoveryRequest
	s.handleJSON(w, r, &req, func() (any, error) { return s.cfg.Recoverer.PlanRecovery(r.Context(), req) })
}

func (s *Server) handleStartRecovery(w http.ResponseWriter, r *http.Request) {
	var req api.RecoveryRequest
	s.handleJSON(w, r, &req, func() (any, error) { return s.cfg.Recoverer.StartRecovery(r.Context(), req) })
}

func (s *Server) handleAcknowledgeLoss(w http.ResponseWriter, r *http.Request) {
	s.handleJSON(w, r, new(struct{}), func() (any, error) { return s.cfg.Recoverer.AcknowledgeLoss(r.Context()) })
}

func (s *Server) handleCancelRecovery(w http.ResponseWriter, r *http.Request) {
	s.handleJSON(w, r, new(struct{}), func() (any, error) {
		return struct{}{}, s.cfg.Recoverer.CancelRecovery(r.Context())
	})
}

func (s *Server) handleCompareKeys(w http.ResponseWriter, r *http.Request) {
	var req api.CompareRequest
	s.handleJSON(w, r, &req, func() (any, error) { return s.cfg.Recoverer.CompareKeys(r.Context(), req) })
}

func (s *Server) handleBackupMerged(w http.ResponseWriter, r *http.Request) {
	var req api.MergeProgress
	s.handleJSON(w, r, &req, func() (any, error) {
		return struct{}{}, s.cfg.Recoverer.RecordBackupMerged(r.Context(), req)
	})
}
