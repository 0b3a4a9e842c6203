package admin

import (
	"net/http"

	"unkai/internal/api"
)

// These handlers serve routes below /v1/recover. newMux requires the operate permission for all of them.

func (s *Server) handleAcknowledgeLoss(w http.ResponseWriter, r *http.Request) {
	s.handleJSON(w, r, new(struct{}), func() (any, error) { return s.cfg.Recoverer.AcknowledgeLoss(r.Context()) })
}

func (s *Server) handleCancelRecovery(w http.ResponseWriter, r *http.Request) {
	s.handleJSON(w, r, new(struct{}), func() (any, error) {
		return struct{}{}, s.cfg.Recoverer.CancelRecovery(r.Context())
	})
}

func (s *Server) handleBackupMerged(w http.ResponseWriter, r *http.Request) {
	var req api.MergeProgress
	s.handleJSON(w, r, &req, func() (any, error) {
		return struct{}{}, s.cfg.Recoverer.RecordBackupMerged(r.Context(), req)
	})
}
