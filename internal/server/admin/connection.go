package admin

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"

	"unkai/internal/security/auth"
)

// The server authenticates each HTTP request separately. If authentication is optional, an anonymous client
// has all permissions. The certificate of a removed user counts as anonymous, and so does any user's password
// once the cluster has no users. This file lets Server.authenticate reject such a request on a connection that
// the user had used.

// lastUserKey is the context key of the name of the last user that authenticated on a connection.
type lastUserKey struct{}

// trackAuthentication lets a connection remember the last user that authenticated on it.
func trackAuthentication(ctx context.Context, _ net.Conn) context.Context {
	return context.WithValue(ctx, lastUserKey{}, new(atomic.Pointer[string]))
}

// isRevoked reports whether a request presents the credentials of a user that was removed while its
// connection was open. As an anonymous client it would gain permissions.
func isRevoked(r *http.Request, client *auth.Client) bool {
	lastUser, ok := r.Context().Value(lastUserKey{}).(*atomic.Pointer[string])
	if !ok {
		return false
	}
	name, _, hasPassword := parseCredentials(r)
	if !hasPassword && r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		name = r.TLS.VerifiedChains[0][0].Subject.CommonName
	}
	previous := lastUser.Load()
	if client.Username() == "" {
		return previous != nil && *previous == name
	}
	lastUser.Store(&name)
	return false
}
