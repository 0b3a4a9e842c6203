package frontend

import (
	"container/list"
	"crypto/tls"
	"strings"

	"unkai"
	"unkai/internal/core/access"
	"unkai/internal/security/auth"
)

// identity is a client's user and permissions. It is unused if Config.Guard is nil.
type identity struct {
	Client        auth.Client
	Grant         *access.Grant // Permissions for the current batch; nil allows everything
	identified    bool          // Client is initialized
	awaitingLogin bool          // The connection is in Server.unauthenticated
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
		var tlsState *tls.ConnectionState
		if t, ok := c.nc.(interface{ ConnectionState() tls.ConnectionState }); ok {
			tlsState = new(t.ConnectionState())
		}
		c.Client, c.identified = c.s.cfg.Guard.NewClient(c.nc.RemoteAddr().String(), tlsState), true
	}
	c.refreshGrant()
	return true
}

func (c *Conn) refreshGrant() {
	c.Grant = c.Client.Grant()
	if c.awaitingLogin && !c.Client.NeedsLogin() {
		c.awaitingLogin = false
		c.s.mu.Lock()
		c.s.unauthenticated.remove(c)
		c.s.mu.Unlock()
	}
}

// Login authenticates the client with a password. It requires Config.Guard.
func (c *Conn) Login(user, password string) error {
	c.Counts[AuthCmds]++
	previousUser := c.Client.Username()
	err := c.Client.Login(user, password)
	c.refreshGrant()
	if err == nil {
		return nil
	}
	c.Counts[AuthErrors]++
	c.Quit = c.Quit || previousUser != "" // A failed login must not keep the previous identity
	if !c.s.cfg.Guard.IsUser(user) {
		user = "unknown" // Do not log it: it may be the start of a value, or a password
	}
	c.s.LogWarning(c.nc, "client authentication failed", "user", user, "err", err,
		"hint", "check the client's username and password; 'unkai user list' shows the users")
	return err
}

// executePermitted runs the pending operations up to the first one that the client may not perform.
// If that is the next one, it fails that operation instead.
func (c *Conn) executePermitted() {
	b := &c.Batch
	all, first := b.Ops, len(b.Results)
	last := first
	for last < len(all) && c.Grant.AllowsOp(&all[last]) {
		last++
	}
	if last == first {
		required := strings.Join(access.RequiredPermissions(&all[first]).Names(), " and ")
		b.Results = append(b.Results, *c.DeniedResult(required + " this key"))
		return
	}
	b.Ops = all[:last]
	c.s.cfg.Handler.Do(b)
	b.Ops = all
}

// DeniedResult returns the result for an action that the client has no permission for.
func (c *Conn) DeniedResult(action string) *unkai.Result {
	subject := "an unauthenticated client"
	if name := c.Client.Username(); name != "" {
		subject = "user " + name
	}
	return &unkai.Result{Status: unkai.Failed, Err: PermissionError(subject + " may not " + action)}
}

// PermissionError reports that the client lacks a permission.
type PermissionError string

func (d PermissionError) Error() string { return string(d) }

// loginQueue holds the connections that have not logged in yet, oldest first.
type loginQueue struct {
	order    list.List
	elements map[*Conn]*list.Element
}

func (q *loginQueue) remove(c *Conn) {
	if e := q.elements[c]; e != nil {
		q.order.Remove(e)
		delete(q.elements, c)
	}
}

// trackUnauthenticated adds a new connection to s.unauthenticated if authentication is required.
// s.mu must be held.
func (s *Server) trackUnauthenticated(c *Conn) {
	if s.cfg.Guard == nil || !s.cfg.Guard.AuthRequired() {
		return
	}
	c.awaitingLogin = true
	if s.unauthenticated.elements == nil {
		s.unauthenticated.elements = map[*Conn]*list.Element{}
	}
	s.unauthenticated.elements[c] = s.unauthenticated.order.PushBack(c)
}

// evictUnauthenticated frees a connection slot by closing the oldest connection that has not logged
// in. It returns false if there is none. s.mu must be held.
func (s *Server) evictUnauthenticated() bool {
	first := s.unauthenticated.order.Front()
	if first == nil {
		return false
	}
	c := first.Value.(*Conn)
	s.unauthenticated.remove(c)
	delete(s.conns, c)
	s.total.rejected.Add(1)
	c.forceClose() // The connection's goroutine notices when its read fails
	return true
}
