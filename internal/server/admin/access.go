package admin

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"unkai/internal/core/access"
	"unkai/internal/core/errcode"
	"unkai/internal/security/auth"
)

// This file authenticates HTTP clients and checks the permission that a route requires. The local user is any
// process that can read the login file in the node's data directory.

// noPermission marks a route that is public or whose handler checks permissions itself.
const noPermission access.Permission = 0

// anyUser marks a route that requires authentication, but no permission. No grant has this bit.
const anyUser access.Permission = 1 << 7

// monitorOrBackup marks a route that describes the cluster, and that a backup reads too.
const monitorOrBackup = access.Monitor | access.Backup

// grantKey is the context key of the *access.Grant of a request that authorize has accepted.
type grantKey struct{}

// grantOf returns the permissions of a request's client. It panics on a route that has not authenticated the client,
// so it cannot allow too much.
func grantOf(ctx context.Context) *access.Grant { return ctx.Value(grantKey{}).(*access.Grant) }

// authorize returns an error unless the client has one of the required permissions. Otherwise it returns the
// request for the route's handler. That request carries the client's grant, so the client authenticates once.
func (s *Server) authorize(
	w http.ResponseWriter, r *http.Request, required access.Permission,
) (*http.Request, *httpError) {
	if required == noPermission {
		return r, nil
	}
	grant, httpErr := s.authenticate(w, r)
	if httpErr != nil {
		return nil, httpErr
	}
	describeGrantToPage(w, r, grant)
	if httpErr := s.checkGrant(r, grant, required); httpErr != nil {
		return nil, httpErr
	}
	return r.WithContext(context.WithValue(r.Context(), grantKey{}, grant)), nil
}

// checkGrant returns an error unless grant has one of the required permissions.
func (s *Server) checkGrant(r *http.Request, grant *access.Grant, required access.Permission) *httpError {
	isProfile := strings.HasPrefix(r.URL.Path, "/debug/pprof/")
	switch {
	case grant == nil || required == anyUser:
		return nil
	case grant.HasAny(required) && (s.cfg.Authenticator.Ready() || !isProfile):
		return nil // Before the users are known, any client may see the status, but not profiles.
	case !s.cfg.Authenticator.Ready():
		return new(s.notReadyError())
	}
	return &httpError{errcode.PermissionDenied, "permission denied: you may not " + describeAction(required)}
}

// keyRoutes are the routes whose responses to a GET can hold keys, values or password hashes.
var keyRoutes = []string{"/v1/keys", "/v1/explain", "/v1/hot", "/v1/slow", "/v1/events", "/v1/users"}

func mayRevealKeys(r *http.Request) bool {
	return slices.ContainsFunc(keyRoutes, func(route string) bool { return strings.HasPrefix(r.URL.Path, route) })
}

// refuseKeys implements Config.KeysRefusal.
func (s *Server) refuseKeys(next http.Handler) http.Handler {
	if s.cfg.KeysRefusal == "" {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if mayRevealKeys(r) {
			s.rejectRequest(w, r, httpError{errcode.PermissionDenied, "permission denied: " + s.cfg.KeysRefusal})
			return
		}
		next.ServeHTTP(w, r)
	})
}

// describeAction returns a verb for the first of the permissions.
func describeAction(required access.Permission) string {
	if required == access.Backup {
		return "take backups, which requires the backup or operate permission"
	}
	return required.Names()[0]
}

// authenticate returns the client's permissions; a nil grant allows everything. A client
// authenticates with Basic credentials, a Bearer token of the form NAME:PASSWORD, or a certificate.
func (s *Server) authenticate(w http.ResponseWriter, r *http.Request) (*access.Grant, *httpError) {
	if s.cfg.Authenticator == nil {
		return nil, nil
	}
	client := s.cfg.Authenticator.NewHTTPClient(r)
	name, password, hasCredentials := parseCredentials(r)
	// A cluster without users ignores credentials, except those of the local user.
	if hasCredentials && (s.cfg.Authenticator.HasUsers() || name == auth.LocalUsername) {
		err := client.Login(name, password)
		switch {
		case errors.Is(err, auth.ErrTooManyLogins):
			w.Header().Set("Retry-After", "1")
			return nil, &httpError{errcode.TooManyLogins, err.Error()}
		case errors.Is(err, auth.ErrRevokedLogin):
			s.logLockout(r, name)
			return nil, requestCredentials(w, err.Error())
		case err != nil:
			return nil, requestCredentials(w, err.Error())
		}
	}
	grant := client.Grant()
	auditEventOf(r).User = client.Username()
	// A user that was removed while its connection was open would gain permissions as an anonymous client.
	wasRemoved := isRevoked(r, &client)
	if wasRemoved || client.NeedsLogin() {
		s.logLockout(r, client.RecordRejection())
	}
	if wasRemoved {
		return nil, requestCredentials(w, "the user was removed: log in again")
	}
	if reason := client.LoginReason(); reason != nil {
		return nil, requestCredentials(w, "authentication required: "+reason.Error())
	}
	if client.NeedsLogin() {
		return nil, requestCredentials(w, "authentication required: send a username and password")
	}
	return grant, nil
}

// logLockout logs the rejection of a locked-out client. user is "" for any other client.
func (s *Server) logLockout(r *http.Request, user string) {
	if user == "" {
		return
	}
	if suppressed, ok := s.lockoutLog.Allow(user, time.Minute); ok {
		s.cfg.Log.Warn("rejected an HTTP client whose login was changed or removed", "user", user,
			"client", r.RemoteAddr, "times", suppressed+1, "hint", "give the client a valid login, or stop it")
	}
}

func requestCredentials(w http.ResponseWriter, text string) *httpError {
	w.Header().Set("WWW-Authenticate", `Basic realm="unkai", charset="UTF-8"`)
	return &httpError{errcode.Unauthenticated, text}
}

func parseCredentials(r *http.Request) (name, password string, hasCredentials bool) {
	name, password, hasCredentials = r.BasicAuth()
	if hasCredentials {
		return name, password, true
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return "", "", false
	}
	name, password, _ = strings.Cut(strings.TrimSpace(token), ":")
	return name, password, true
}
