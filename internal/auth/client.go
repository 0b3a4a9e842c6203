package auth

import (
	"bytes"
	"crypto/tls"

	"unkai/internal/core/access"
	"unkai/internal/core/topology"
)

// Client is the authentication state of one connection. It is anonymous until it logs in or presents
// a user's certificate. One goroutine uses it.
type Client struct {
	guard       *Authenticator
	from        string
	certificate string // common name of the verified client certificate
	name        string // the user it authenticated as, even if that user was removed since
	hash        string // of the password it logged in with; "": it used its certificate

	top   *topology.Topology // from which grant and known were computed
	grant *access.Grant
	known bool
}

// unready is what clients may do before the users are known.
var unready = access.Grant{Permissions: access.Monitor}

// NewClient returns the state of a new connection from an address. by is nil without TLS.
func (g *Authenticator) NewClient(from string, by *tls.ConnectionState) Client {
	c := Client{guard: g, from: addressOf(from)}
	if by != nil && len(by.VerifiedChains) > 0 {
		c.certificate = by.VerifiedChains[0][0].Subject.CommonName
	}
	c.refresh(g.cfg.Topology())
	return c
}

// Login authenticates the client with a password. It may take a second.
func (c *Client) Login(name, password string) error {
	hash, err := c.guard.login(c.from, name, password)
	if err != nil {
		return err
	}
	c.name, c.hash = name, hash
	c.refresh(c.guard.cfg.Topology())
	if !c.known { // the user was removed during the check
		return ErrInvalidCredentials
	}
	return nil
}

// GrantChanged reports whether the permissions may have changed since the last call of Grant.
func (c *Client) GrantChanged() bool { return c.guard.cfg.Topology() != c.top }

// Grant returns the client's current permissions. nil means unrestricted.
func (c *Client) Grant() *access.Grant {
	if c.GrantChanged() {
		c.refresh(c.guard.cfg.Topology())
	}
	return c.grant
}

// NeedsLogin reports whether the client must authenticate first, as of the last call of Grant.
func (c *Client) NeedsLogin() bool { return !c.known && c.grant != nil && c.grant.Permissions == 0 }

// Username returns the username, or "" if the client is not authenticated.
func (c *Client) Username() string {
	if !c.known {
		return ""
	}
	return c.name
}

// HasUsers reports whether the cluster has any user.
func (g *Authenticator) HasUsers() bool {
	top := g.cfg.Topology()
	return top != nil && len(top.Users) > 0
}

// IsUser reports whether a user exists.
func (g *Authenticator) IsUser(name string) bool {
	top := g.cfg.Topology()
	return top != nil && top.User(name) != nil
}

// refresh computes the client's permissions. If its user was removed or has a new password, it has
// none until it logs in again: as an anonymous client or by its certificate it could have more.
func (c *Client) refresh(top *topology.Topology) {
	c.top, c.known, c.grant = top, false, nil
	if c.name == LocalUsername {
		c.known = true
		return
	}
	if top == nil {
		c.grant = &unready
		return
	}
	if c.name == "" && top.User(c.certificate) != nil {
		c.name = c.certificate
	}
	switch u := top.User(c.name); {
	case u != nil && (c.hash == "" || c.hash == u.PasswordHash):
		c.known, c.grant = true, &u.Grant
		if p := c.guard.cfg.Prefix; p != "" {
			under := u.StripPrefix(p)
			c.grant = &under
		}
	case top.AuthRequired || c.name != "":
		c.grant = &access.Grant{}
	}
}

// AuthRequired reports whether clients must authenticate.
func (g *Authenticator) AuthRequired() bool {
	top := g.cfg.Topology()
	return top != nil && top.AuthRequired
}

// Ready reports whether the users are known.
func (g *Authenticator) Ready() bool { return g.cfg.Topology() != nil }

// LooksGenerated reports whether a password has the form of those that Unkai generates with rand.Text.
func LooksGenerated(password []byte) bool {
	return len(password) == 26 && len(bytes.Trim(password, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567")) == 0
}
