package admin

import (
	"net/http"
	"strconv"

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

// addClusterHeader lets a client recognize the cluster before it sends credentials or a change.
func (s *Server) addClusterHeader(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if a := s.cfg.Authenticator; a != nil && a.Ready() {
			w.Header().Set(api.ClusterHeader, strconv.FormatUint(a.ClusterFingerprint(), 10))
		}
		next.ServeHTTP(w, r)
	})
}
