package frontend

import (
	"container/list"
	"crypto/tls"
	"errors"
	"net"
	"strings"

	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/security/auth"
)

// identity is the part of a Conn that holds its client's user and permissions. It is unused if the server has no
// authenticator (Config.Guard).
type identity struct {
	Client     auth.Client
	Grant      *access.Grant // Permissions for the current batch; nil allows everything
	user       string        // Client.Username, for other goroutines; written under Server.mu
	identified bool          // Client is initialized
	// loginEntry is set if the connection has joined the login queue, and has not logged in since. The server may
	// have removed it from the queue. It is written under Server.mu.
	loginEntry *list.Element
}

// identify initializes id.Client from a connection's address and TLS certificate.
func (id *identity) identify(guard *auth.Authenticator, nc net.Conn) {
	var tlsState *tls.ConnectionState
	if t, ok := nc.(interface{ ConnectionState() tls.ConnectionState }); ok {
		tlsState = new(t.ConnectionState())
	}
	id.Client = guard.NewClient(nc.RemoteAddr().String(), tlsState)
	id.identified = true
}

// UpdateGrant loads the client's permissions before a batch, and reports whether they may have
// changed. On a new connection it first identifies the client by its address and TLS certificate.
func (c *Conn) UpdateGrant() bool {
	if c.s.cfg.Guard == nil {
		return false
	}
	if c.identified && !c.Client.GrantChanged() {
		return false
	}
	if !c.identified {
		c.identify(c.s.cfg.Guard, c.nc)
	}
	c.refreshGrant()
	return true
}

// refreshGrant loads the permissions. A client that has logged in can no longer lose its slot; see login_queue.go.
func (c *Conn) refreshGrant() {
	c.Grant = c.Client.Grant()
	c.recordUser()
	if c.loginEntry != nil && !c.Client.NeedsLogin() {
		c.s.mu.Lock()
		c.leaveLoginQueue()
		c.loginEntry = nil
		c.s.mu.Unlock()
	}
}

// Login authenticates the client with a password. It requires Config.Guard.
func (c *Conn) Login(user, password string) error {
	c.Counts[AuthCmds]++
	hadLoggedIn := c.Client.HasLoggedIn()
	err := c.Client.Login(user, password)
	c.refreshGrant()
	if err == nil {
		return nil
	}
	c.Counts[AuthErrors]++
	if hadLoggedIn { // A failed login must not keep the previous identity
		c.Quit = true
	}
	if errors.Is(err, auth.ErrRevokedLogin) {
		c.reportLockout(user)
		return err
	}
	if !c.s.cfg.Guard.IsUser(user) {
		user = "unknown" // Do not log it: it may be the start of a value, or a password
	}
	c.s.LogWarning(c.nc, "client authentication failed", "user", user, "err", err,
		"hint", "check the client's username and password; 'unkai user list' shows the users")
	return err
}

// reportLockout counts a failure of a client whose user was removed or has a new password.
func (c *Conn) reportLockout(user string) {
	c.s.total.failures.Add(1)
	c.s.LogWarning(c.nc, "rejected a client whose login was changed or removed", "user", user,
		"hint", "give the client a valid login, or stop it")
}

// ExplainLogin returns the text that rejects a client which needs a login. If the cause is not obvious, it appends
// the reason to text. It logs the reason too, because some replies cannot carry it. A caller with such a reply passes
// an empty text, which stays empty.
func (c *Conn) ExplainLogin(text string) string {
	if user := c.Client.RecordRejection(); user != "" {
		c.reportLockout(user)
	}
	reason := c.Client.LoginReason()
	if reason == nil {
		return text
	}
	if errors.Is(reason, auth.ErrNoDefaultUser) {
		c.s.LogWarning(c.nc, "rejected a client because the default user does not exist", "err", reason,
			"hint", "add the user, or correct --default-user")
	} else {
		c.s.LogWarning(c.nc, "rejected an anonymous client on another host",
			"hint", "give the client a login from 'unkai user add', or set --trusted-network")
	}
	if text == "" {
		return ""
	}
	return strings.TrimSuffix(text, ".") + ": " + reason.Error()
}

// Logout gives the client the permissions of a new connection.
func (c *Conn) Logout() {
	c.identified = false
	c.UpdateGrant()
}

// executePermitted runs the pending operations up to the first one that the client may not perform.
// If that is the next one, it fails that operation instead.
func (id *identity) executePermitted(handler Handler, b *kv.Batch) {
	all, first := b.Ops, len(b.Results)
	last := first
	for last < len(all) && id.Grant.AllowsOp(&all[last]) {
		last++
	}
	if last == first {
		required := strings.Join(access.RequiredPermissions(&all[first]).Names(), " and ")
		b.Results = append(b.Results, *id.DeniedResult(required + " this key"))
		return
	}
	b.WithPrefix(last, handler.Do)
}

// DeniedResult returns the result for an action that the client has no permission for.
func (id *identity) DeniedResult(action string) *kv.Result {
	subject := "an unauthenticated client"
	if name := id.Client.Username(); name != "" {
		subject = "user " + name
	}
	return &kv.Result{Status: kv.Failed, Err: PermissionError(subject + " may not " + action)}
}

// PermissionError reports that the client lacks a permission.
type PermissionError string

func (d PermissionError) Error() string { return string(d) }
