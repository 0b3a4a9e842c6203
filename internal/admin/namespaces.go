package admin

import (
	"net/http"
	"slices"

	"unkai/internal/api"
	"unkai/internal/core/access"
)

// namespaces are told to who may monitor, and to others as far as they may read the keys.
func (s *Server) namespaces(w http.ResponseWriter, r *http.Request) {
	grant, no := s.grant(w, r)
	if no != nil {
		s.fail(w, *no)
		return
	}
	s.answer(w, func() (any, error) {
		all, err := s.cfg.Operator.Namespaces(r.Context())
		if grant != nil && !grant.Has(access.Monitor) {
			all.Namespaces = slices.DeleteFunc(all.Namespaces, func(ns api.Namespace) bool { return !grant.AllowsKey(access.Read, []byte(ns.Prefix)) })
		}
		return all, err
	})
}

func (s *Server) setNamespace(w http.ResponseWriter, r *http.Request) {
	var wish api.NamespaceRequest
	s.told(w, r, &wish, func() (any, error) { return s.cfg.Operator.SetNamespace(r.Context(), wish) })
}
