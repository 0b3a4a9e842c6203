package admin

import "net/http"

// These handlers serve /v1/repair, which starts an anti-entropy repair on all nodes and reports its
// progress. newMux checks the permissions, and Config.Operator does the work.

func (s *Server) handleRepairProgress(w http.ResponseWriter, r *http.Request) {
	s.respondJSON(w, func() (any, error) { return s.cfg.Operator.RepairProgress(r.Context(), r.URL.Query().Get("id")) })
}
