package admin

import (
	"net/http"

	"unkai/internal/api"
)

func (s *Server) upgrade(w http.ResponseWriter, r *http.Request) {
	s.answer(w, func() (any, error) { return s.cfg.Operator.UpgradeStatus(r.Context()) })
}

func (s *Server) finish(w http.ResponseWriter, r *http.Request) {
	var f api.FinishUpgradeRequest
	s.told(w, r, &f, func() (any, error) { return s.cfg.Operator.FinishUpgrade(r.Context(), f) })
}
