package admin

import "net/http"

// Profiles serves /debug/pprof/. The unkai command sets it at initialization. It is nil in a program
// that embeds a node, because importing net/http/pprof here would publish that program's profiles
// on its http.DefaultServeMux.
var Profiles http.Handler

func (s *Server) handleProfile(w http.ResponseWriter, r *http.Request) {
	if Profiles == nil {
		s.writeText(w, http.StatusNotFound, "an embedded node serves no profiles; use net/http/pprof in its program\n")
		return
	}
	Profiles.ServeHTTP(w, r)
}
