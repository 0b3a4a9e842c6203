package admin

import (
	"net/http"

	"unkai/internal/api"
)

// handleIdentity returns the ID and addresses of this process to any user.
func (s *Server) handleIdentity(w http.ResponseWriter, r *http.Request) {
	if _, httpErr := s.authenticate(w, r); httpErr != nil {
		s.writeError(w, *httpErr)
		return
	}
	s.respondJSON(w, func() (any, error) {
		status := s.cfg.Status()
		return api.Identity{Node: status.Node, Gateway: status.Gateway, Addresses: status.Addresses}, nil
	})
}
