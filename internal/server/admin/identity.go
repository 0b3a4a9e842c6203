package admin

import (
	"context"
	"net/http"
	"strconv"

	"unkai/internal/api"
)

// handleIdentity returns the ID and addresses of this process to any user.
func (s *Server) handleIdentity(context.Context) (api.Identity, error) {
	status := s.cfg.Status()
	return api.Identity{Node: status.Node, Gateway: status.Gateway, Addresses: status.Addresses}, nil
}

// addClusterHeader lets a client recognize the cluster before it sends credentials or a change. It is absent until
// the process has a topology. Responses for /v1/keys/KEY never have it.
func (s *Server) addClusterHeader(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if a := s.cfg.Authenticator; a != nil && a.Ready() {
			w.Header().Set(api.ClusterHeader, strconv.FormatUint(a.ClusterFingerprint(), 10))
		}
		next.ServeHTTP(w, r)
	})
}
