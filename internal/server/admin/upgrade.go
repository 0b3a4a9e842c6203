package admin

import (
	"net/http"

	"unkai/internal/api"
)

func (s *Server) handleUpgradeStatus(w http.ResponseWriter, r *http.Request) {
	s.respondJSON(w, func() (any, error) { return s.cfg.Operator.UpgradeStatus(r.Context()) })
}

func (s *Server) handleFinishUpgrade(w http.ResponseWriter, r *http.Request) {
	var req api.FinishUpgradeRequest
	s.handleJSON(w, r, &req, func() (any, error) { return s.cfg.Operator.FinishUpgrade(r.Context(), req) })
}
