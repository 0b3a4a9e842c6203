package admin

import (
	"net/http"

	"unkai/internal/api"
)

func (s *Server) indexes(w http.ResponseWriter, r *http.Request) {
	s.answer(w, func() (any, error) { return s.cfg.Operator.Indexes(r.Context()) })
}

func (s *Server) changeIndexes(w http.ResponseWriter, r *http.Request) {
	var wish api.IndexRequest
	s.told(w, r, &wish, func() (any, error) { return s.cfg.Operator.ChangeIndexes(r.Context(), wish) })
}
