package admin

import (
	"net/http"
	"unkai/internal/api"
)

func (s *Server) repair(w http.ResponseWriter, r *http.Request) {
	var wish api.RepairRequest
	s.told(w, r, &wish, func() (any, error) { return s.cfg.Operator.StartRepair(r.Context(), wish) })
}

func (s *Server) repaired(w http.ResponseWriter, r *http.Request) {
	s.answer(w, func() (any, error) { return s.cfg.Operator.RepairProgress(r.Context(), r.URL.Query().Get("id")) })
}
