package admin

import (
	"net/http"

	"unkai/internal/api"
)

// These handlers serve /v1/indexes, which lists, adds and removes secondary indexes. newMux checks the
// permissions, and Config.Operator does the work.

func (s *Server) handleIndexes(w http.ResponseWriter, r *http.Request) {
	s.respondJSON(w, func() (any, error) { return s.cfg.Operator.Indexes(r.Context()) })
}

func (s *Server) handleChangeIndexes(w http.ResponseWriter, r *http.Request) {
	var req api.IndexRequest
	s.handleJSON(w, r, &req, func() (any, error) { return s.cfg.Operator.ChangeIndexes(r.Context(), req) })
}
