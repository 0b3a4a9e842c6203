package auth

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"net/http"

	"unkai/internal/api/clusterid"
	"unkai/internal/core/access"
	"unkai/internal/core/topology"
)

// A Client supplies the permissions (the grant) for the requests of a memcached, Redis or Sentinel connection. The
// HTTP server creates one for each request that it authenticates. The users are part of the topology, so a change
// to a user also applies to open connections.

// Client is the authentication state of one connection. It is anonymous until it logs in or presents
// a user's certificate. One goroutine uses it.
// An anonymous client on a trusted host (network.go) is unrestricted unless the topology requires authentication, even
// if users exist. With Config.DefaultUser, an anonymous client on the process's own host acts as that user instead,
// and has no permission while the user does not exist. Until the process has a topology, an anonymous client has only
// startupGrant.
type Client struct {
	auth        *Authenticator
	source      string
	distrust    error  // Why it counts as remote; nil if it is local or has a verified certificate
	certificate string // common name of the verified client certificate
	defaultUser string // Config.DefaultUser, or "" if the client is not on the process's own host
	name        string // the user it authenticated as, even if that user was removed since
	hash        string // Hash of the password it logged in with, or "" if it used its certificate

	top           *topology.Topology // The topology from which grant and authenticated were computed
	grant         *access.Grant      // nil means unrestricted
	authenticated bool
}

// startupGrant applies while the process has no topology, and so does not know the users.
var startupGrant = access.Grant{Permissions: access.Monitor}

// NewClient returns the state of a new connection. tlsState is nil without TLS.
func (a *Authenticator) NewClient(remoteAddr string, tlsState *tls.ConnectionState) Client {
	return a.newClient(remoteAddr, tlsState, false /* isForwarded */)
}

// NewHTTPClient returns the state of one request.
func (a *Authenticator) NewHTTPClient(r *http.Request) Client {
	return a.newClient(r.RemoteAddr, r.TLS, isForwarded(r.Header))
}

func (a *Authenticator) newClient(remoteAddr string, tlsState *tls.ConnectionState, isForwarded bool) Client {
	c := Client{auth: a, source: rateLimitSource(remoteAddr)}
	switch {
	case IsRemote(remoteAddr):
		c.distrust = ErrUntrustedHost
	case isForwarded:
		c.distrust = errForwarded
		c.source += " forwarded" // The failed logins of the proxy's clients must not lock out the local ones
	default:
		c.defaultUser = a.cfg.DefaultUser
	}
	if tlsState != nil && len(tlsState.VerifiedChains) > 0 {
		c.certificate = tlsState.VerifiedChains[0][0].Subject.CommonName
		c.distrust = nil
	}
	c.refreshGrant(a.cfg.Topology())
	return c
}

// Login authenticates the client with a password. It may take a second.
func (c *Client) Login(name, password string) error {
	hash, err := c.auth.checkPassword(c.source, name, password)
	switch {
	case err == nil:
		c.auth.recordAccepted(name, byPassword, password)
	case errors.Is(err, ErrInvalidCredentials) && c.auth.WasPassword(name, password):
		c.auth.recordLockout(name)
		return ErrRevokedLogin
	default:
		return err
	}
	c.name, c.hash = name, hash
	c.refreshGrant(c.auth.cfg.Topology())
	if !c.authenticated { // the user was removed during the check
		return ErrInvalidCredentials
	}
	return nil
}

// MayBePassword returns false if password is certainly not that of a user. memcached's text login has the syntax of a
// set, so the server calls it to tell whether the value of a connection's first set is a login.
//
// A client could use these checks to guess a password, so a mismatch counts as a failed login unless the client has all
// permissions anyway. A client that already acts as a user, such as the default user, has a separate limit for them.
func (c *Client) MayBePassword(name, password string) bool {
	source := c.source
	if c.grant == nil {
		source = unlimitedSource
	} else if c.authenticated { // Its ordinary sets must not use up the attempts of real logins
		source += " values"
	}
	_, err := c.auth.checkPassword(source, name, password)
	return !errors.Is(err, ErrInvalidCredentials)
}

// GrantChanged reports whether the permissions may have changed since the last call of Grant.
func (c *Client) GrantChanged() bool { return c.auth.cfg.Topology() != c.top }

// Grant returns the client's current permissions. nil means unrestricted.
func (c *Client) Grant() *access.Grant {
	if c.GrantChanged() {
		c.refreshGrant(c.auth.cfg.Topology())
	}
	return c.grant
}

// NeedsLogin reports whether the client must authenticate first, as of the last call of Grant.
func (c *Client) NeedsLogin() bool {
	return !c.authenticated && c.grant != nil && c.grant.Permissions == 0
}

// HasLoggedIn reports whether the client acts as a user because of its password or certificate.
func (c *Client) HasLoggedIn() bool { return c.authenticated && c.name != "" }

// Username returns the user as which the client acts, or "" if there is none.
func (c *Client) Username() string {
	if !c.authenticated {
		return ""
	}
	return cmp.Or(c.name, c.defaultUser)
}

// HasUsers reports whether the cluster has any user.
func (a *Authenticator) HasUsers() bool {
	top := a.cfg.Topology()
	return top != nil && len(top.Users) > 0
}

// ClusterFingerprint returns the value that a client checks before it sends a password, or 0 if the
// cluster is not known yet.
func (a *Authenticator) ClusterFingerprint() uint64 {
	if top := a.cfg.Topology(); top != nil {
		return clusterid.Fingerprint(top.PublicID())
	}
	return 0
}

// IsUser reports whether a user exists.
func (a *Authenticator) IsUser(name string) bool {
	top := a.cfg.Topology()
	return top != nil && top.User(name) != nil
}

// refreshGrant computes the client's permissions. If its user was removed or has a new password, it
// has none until it logs in again, because as an anonymous client or by its certificate it could
// have more.
// LocalUsername is unrestricted, because its password is in the node's data directory.
func (c *Client) refreshGrant(top *topology.Topology) {
	c.top = top
	c.authenticated = false
	c.grant = nil
	if c.name == LocalUsername {
		c.authenticated = true
		return
	}
	if top == nil {
		c.grant = &startupGrant
		return
	}
	if c.name == "" && top.User(c.certificate) != nil {
		c.name = c.certificate
		c.auth.recordAccepted(c.name, byCertificate, "")
	}
	// If neither case applies, the client is anonymous on a trusted host, and the nil grant leaves it unrestricted.
	name := cmp.Or(c.name, c.defaultUser)
	switch u := top.User(name); {
	case u != nil && (c.hash == "" || c.hash == u.PasswordHash):
		c.authenticated, c.grant = true, &u.Grant
		if p := c.auth.cfg.Prefix; p != "" { // A gateway prepends this prefix to its clients' keys
			stripped := u.StripPrefix(p)
			c.grant = &stripped
		}
	case c.auth.requiresAuth(top), name != "", c.distrust != nil && !c.auth.TrustsNetwork():
		c.grant = &access.Grant{}
	}
}

func (a *Authenticator) requiresAuth(top *topology.Topology) bool {
	return top.AuthRequired || a.cfg.RequireLogin
}

// Ready reports whether the users are known.
func (a *Authenticator) Ready() bool { return a.cfg.Topology() != nil }

// LooksGenerated reports whether a password has the form of those that Unkai generates with rand.Text.
func LooksGenerated(password []byte) bool {
	return len(password) == 26 && len(bytes.Trim(password, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567")) == 0
}
