package admin

import (
	"errors"
	"net/http"
	"strings"

	"unkai/internal/api"
	"unkai/internal/auth"
	"unkai/internal/core/access"
)

// anybody may ask for a page that needs no right.
const anybody access.Permission = 0

// mayAsk says why somebody may not ask for a page; nil: they may.
func (s *Server) mayAsk(w http.ResponseWriter, r *http.Request, needs access.Permission) *refusal {
	if needs == anybody {
		return nil
	}
	grant, no := s.grant(w, r)
	switch {
	case no != nil:
		return no
	case grant == nil || grant.Has(needs) && (s.cfg.Authenticator.Ready() || !strings.HasPrefix(r.URL.Path, "/debug/pprof/")):
		return nil // before the users are known whoever comes may see what the node waits for, but no profile
	case !s.cfg.Authenticator.Ready():
		return new(s.notReady())
	}
	return &refusal{api.CodePermissionDenied, "permission denied: you may not " + needs.String()}
}

// grant is what whoever asks may do; nil: everything. They say who they are by Basic or Bearer
// authentication, whose token is NAME:PASSWORD, or by a certificate.
func (s *Server) grant(w http.ResponseWriter, r *http.Request) (*access.Grant, *refusal) {
	if s.cfg.Authenticator == nil {
		return nil, nil
	}
	who := s.cfg.Authenticator.NewClient(r.RemoteAddr, r.TLS)
	if name, password, given := credentials(r); given && (s.cfg.Authenticator.HasUsers() || name == auth.LocalUsername) {
		switch err := who.Login(name, password); {
		case errors.Is(err, auth.ErrTooManyLogins):
			w.Header().Set("Retry-After", "1")
			return nil, &refusal{api.CodeTooManyLogins, err.Error()}
		case err != nil:
			return nil, unauthorized(w, err.Error())
		}
	}
	grant := who.Grant()
	if revoked(r, &who) {
		return nil, unauthorized(w, "the user was removed: log in again")
	}
	if who.NeedsLogin() {
		return nil, unauthorized(w, "authentication required: send a username and password")
	}
	return grant, nil
}

func unauthorized(w http.ResponseWriter, text string) *refusal {
	w.Header().Set("WWW-Authenticate", `Basic realm="unkai", charset="UTF-8"`)
	return &refusal{api.CodeUnauthenticated, text}
}

func credentials(r *http.Request) (name, password string, given bool) {
	if name, password, given = r.BasicAuth(); given {
		return name, password, true
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return "", "", false
	}
	name, password, _ = strings.Cut(strings.TrimSpace(token), ":")
	return name, password, true
}
