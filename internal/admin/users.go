package admin

import (
	"net/http"

	"unkai/internal/api"
)

func (s *Server) users(w http.ResponseWriter, r *http.Request) {
	withHashes := r.URL.Query().Get("password_hashes") == "1"
	if withHashes && notFromPages(r) != nil {
		s.fail(w, refusal{api.CodeBrowserRequest, "web pages may not read password hashes"})
		return
	}
	s.answer(w, func() (any, error) {
		all, err := s.cfg.Operator.Users(r.Context())
		all.OpenPeerPort = s.cfg.OpenPeerPort
		if withHashes {
			return api.UserExport{Users: all, PasswordHashes: all.Hashes}, err
		}
		return all, err
	})
}

func (s *Server) changeUsers(w http.ResponseWriter, r *http.Request) {
	var wish api.UserRequest
	s.told(w, r, &wish, func() (any, error) {
		all, err := s.cfg.Operator.ChangeUsers(r.Context(), wish)
		all.OpenPeerPort = s.cfg.OpenPeerPort
		return all, err
	})
}
