package memcache

import (
	"bytes"
	"container/list"
	"crypto/tls"
	"errors"
	"strings"
	"time"

	"unkai"
	"unkai/internal/core/access"
	"unkai/internal/security/auth"
)

// maxLoginLen is the maximum length of a client's credentials in bytes.
const maxLoginLen = 1 << 10

// loginState determines whether the parser checks a request for a login.
type loginState uint8

const (
	loginDone     loginState = iota
	loginOptional            // The first request may be a login
	loginRequired            // No operation runs before a login succeeds
)

// authState is a client's identity and permissions. It is unused if Config.Guard is nil.
type authState struct {
	client        auth.Client
	grant         *access.Grant // Permissions for the current batch; nil allows everything
	login         loginState
	awaitingLogin bool // The connection is in Server.unauthenticated
	delayClose    bool // See throttleDeniedReads
	// afterSASL lets the next request choose the protocol, so that text clients can log in with SASL.
	afterSASL bool
}

// updateAuth loads the client's permissions before a batch. On a new connection it first identifies
// the client by its address and TLS certificate.
func (c *conn) updateAuth() {
	if c.protocol != unknownProtocol {
		if c.client.GrantChanged() {
			c.refreshGrant()
		}
		return
	}
	var tlsState *tls.ConnectionState
	if t, ok := c.nc.(interface{ ConnectionState() tls.ConnectionState }); ok {
		state := t.ConnectionState()
		tlsState = &state
	}
	c.client = c.s.cfg.Guard.NewClient(c.nc.RemoteAddr().String(), tlsState)
	c.login = loginOptional
	c.refreshGrant()
}

// refreshGrant applies the client's current permissions and login state from the next request on.
func (c *conn) refreshGrant() {
	c.grant = c.client.Grant()
	switch {
	case c.client.NeedsLogin():
		c.login = loginRequired
		return
	case c.client.Username() != "" || c.login == loginRequired:
		c.login = loginDone
	}
	if c.awaitingLogin {
		c.awaitingLogin = false
		c.s.mu.Lock()
		c.s.unauthenticated.remove(c)
		c.s.mu.Unlock()
	}
}

func (c *conn) hasUsers() bool { return c.s.cfg.Guard != nil && c.s.cfg.Guard.HasUsers() }

const (
	unauthenticated = "CLIENT_ERROR unauthenticated"
	badLogin        = "CLIENT_ERROR bad authentication token format"
	loginFailed     = "CLIENT_ERROR authentication failure"
)

// parseTextLogin parses a request that may be a login: in memcached, a set of any key to "USER
// PASSWORD". If authentication is optional, looksLikeLogin decides. If it is required, any other
// request closes the connection. handled is false if the caller must parse the request as a normal
// command.
func (c *conn) parseTextLogin(name, rest []byte, lineLen int) (deferred func(), complete, handled bool) {
	required := c.login == loginRequired
	loginKey := hasLoginKey(rest)
	if !required && !loginKey && !c.hasUsers() {
		c.login = loginDone
		return nil, false, false
	}
	if value, isLogin, complete := c.peekLoginValue(name, rest, lineLen); isLogin {
		if !complete {
			return nil, false, true
		}
		user, password, found := bytes.Cut(value, []byte(" "))
		if required || found && c.looksLikeLogin(loginKey, user, password) {
			c.r += lineLen + len(value) + 2
			if !found {
				c.addLineReply(badLogin)
				return nil, true, true
			}
			user, password := string(user), string(password)
			return func() { c.appendLine(c.authenticate(user, password, "STORED", loginFailed)) }, true, true
		}
	}
	if !required {
		c.login = loginDone
		return nil, false, false
	}
	c.r += lineLen
	text := unauthenticated
	switch string(name) {
	case "get", "gets", "gat", "gats", "mg", "me", "quit":
		if !c.extended {
			text = "" // Client libraries treat an error line as a miss
		}
	case "flush_all":
		c.auditUnauthenticatedFlush()
	}
	return func() { c.rejectUnauthenticated(text) }, true, true
}

// hasLoginKey reports whether the arguments of a set have a key that clients commonly use for the
// text login. A login always gets a reply, so with noreply the key is an application's.
func hasLoginKey(args []byte) bool {
	var f [maxFields][]byte
	return splitFields(args, &f) == 4 && (string(f[0]) == "login" || string(f[0]) == "auth")
}

// looksLikeLogin reports whether the first set of a connection is a login, where authentication is
// optional. A login of an unknown user must fail, not store the password, but it has the syntax of
// an ordinary set. It is recognized by two of three signs: the cluster has users, the key is one that
// clients use to log in, and the password has the form that Unkai generates.
func (c *conn) looksLikeLogin(loginKey bool, user, password []byte) bool {
	if string(user) == auth.LocalUsername || c.s.cfg.Guard.IsUser(string(user)) {
		return true
	}
	hasUsers, generated := c.hasUsers(), auth.LooksGenerated(password)
	return hasUsers && loginKey || generated && (hasUsers || loginKey)
}

// peekLoginValue returns, without consuming it, the value of a set short enough to be a login.
func (c *conn) peekLoginValue(name, rest []byte, lineLen int) (value []byte, isLogin, complete bool) {
	var f [maxFields][]byte
	if n := splitFields(rest, &f); string(name) != "set" || n != 4 && n != 5 {
		return nil, false, false
	}
	length, ok := parseUint(f[3])
	if !ok || length > maxLoginLen {
		return nil, false, false
	}
	value, terminated, complete := c.peekDataBlock(lineLen, int(length), "")
	return value, terminated || !complete, complete
}

// authenticate logs the client in and returns the reply text.
func (c *conn) authenticate(user, password, successReply, failureReply string) string {
	c.counts[authCmds]++
	previousUser := c.client.Username()
	err := c.client.Login(user, password)
	c.refreshGrant()
	if err == nil {
		return successReply
	}
	c.counts[authErrors]++
	c.quit = c.quit || previousUser != "" // A failed login must not keep the previous identity
	if !c.s.cfg.Guard.IsUser(user) {
		user = "unknown" // Do not log it: it may be the start of a value, or a password
	}
	c.s.authFailureLog.warn(c.s, c.nc, "client authentication failed", "user", user, "err", err,
		"hint", "check the client's username and password; 'unkai user list' shows the users")
	if errors.Is(err, auth.ErrTooManyLogins) {
		return "SERVER_ERROR " + err.Error()
	}
	return failureReply
}

// rejectUnauthenticated sends text, unless it is empty, and closes the connection.
func (c *conn) rejectUnauthenticated(text string) {
	if text != "" {
		c.appendLine(text)
	}
	c.failed, c.quit = true, true
}

// rejectUnauthenticatedPacket returns a deferred command that closes the connection. It is for
// binary requests whose error reply client libraries would ignore or treat as a miss. Other
// requests get an error and the connection stays open, because bmemcached treats a close as a miss.
func (c *conn) rejectUnauthenticatedPacket(o *opcodeSpec) func() {
	return func() {
		c.throttleDeniedReads(&request{format: o.format, quiet: o.quiet}, permissionError("unauthenticated"))
		c.rejectUnauthenticated("")
	}
}

// handleSASLList lists the mechanisms. The CAS field, which other clients ignore, lets a
// cluster-aware client recognize the cluster before it sends its password.
func (c *conn) handleSASLList(req *request) {
	const mechanisms = "PLAIN"
	c.appendPacketHeader(req, success, 0, 0, len(mechanisms), c.clusterFingerprint())
	c.out = append(c.out, mechanisms...)
	if c.shouldFlush() && !c.flush() {
		c.quit = true
	}
}

func (c *conn) clusterFingerprint() uint64 {
	if c.s.cfg.Guard == nil {
		return 0
	}
	return c.s.cfg.Guard.ClusterFingerprint()
}

// handleSASL handles the SASL start and step opcodes. Only the PLAIN mechanism is supported:
// authorization identity, username and password, separated by zero bytes.
func (c *conn) handleSASL(req *request, body []byte) {
	login, isPlain := bytes.CutPrefix(body, []byte("PLAIN"))
	part := bytes.Split(login, []byte{0})
	if req.opcode != opSASLStart || !isPlain || len(part) != 3 || len(part[0]) > 0 && !bytes.Equal(part[0], part[1]) {
		c.appendTextPacket(req, authFailure, "")
		return
	}
	if text := c.authenticate(string(part[1]), string(part[2]), "Authenticated", ""); text == "Authenticated" {
		c.afterSASL = true
		c.appendTextPacket(req, success, text)
	} else {
		c.appendTextPacket(req, authFailure, text)
	}
}

// executePermitted runs the pending operations up to the first one that the client may not perform.
// If that is the next one, it fails that operation instead.
func (c *conn) executePermitted() {
	b := &c.batch
	all, first := b.Ops, len(b.Results)
	last := first
	for last < len(all) && c.grant.AllowsOp(&all[last]) {
		last++
	}
	if last == first {
		required := strings.Join(access.RequiredPermissions(&all[first]).Names(), " and ")
		b.Results = append(b.Results, *c.deniedResult(required + " this key"))
		return
	}
	b.Ops = all[:last]
	c.s.cfg.Handler.Do(b)
	b.Ops = all
}

// deniedResult returns the result for an action that the client has no permission for.
func (c *conn) deniedResult(action string) *unkai.Result {
	subject := "an unauthenticated client"
	if name := c.client.Username(); name != "" {
		subject = "user " + name
	}
	return &unkai.Result{Status: unkai.Failed, Err: permissionError(subject + " may not " + action)}
}

type permissionError string

func (d permissionError) Error() string { return string(d) }

// throttleDeniedReads delays closing the connection if many quiet reads were denied recently. Dalli
// reconnects and retries a multi-get as soon as its connection closes, without limit.
func (c *conn) throttleDeniedReads(req *request, err error) {
	var denied permissionError
	if !req.quiet || !req.format.isRead() || !errors.As(err, &denied) {
		return
	}
	now := time.Now().UnixNano()
	backlogEnd := max(c.s.deniedBacklogEnd.Load(), now) + int64(deniedCloseDelay/4)
	c.s.deniedBacklogEnd.Store(backlogEnd) // A lost concurrent update is harmless
	c.delayClose = backlogEnd-now > int64(deniedCloseDelay)
}

// deniedCloseDelay exceeds Dalli's default timeout, after which Dalli stops retrying.
const deniedCloseDelay = 2 * time.Second

// checkStatsPermission returns an error if the client may not read a stats section. Every user may
// run plain "stats", because client libraries use it as a health check.
func (c *conn) checkStatsPermission(section string) error {
	required := access.Monitor
	switch {
	case c.grant == nil, section == "":
		return nil
	case section == "reset":
		required = access.Operate
	}
	if c.grant.Has(required) {
		return nil
	}
	return c.deniedResult(required.String()).Err
}

// loginQueue holds the connections that have not logged in yet, oldest first.
type loginQueue struct {
	order    list.List
	elements map[*conn]*list.Element
}

func (q *loginQueue) remove(c *conn) {
	if e := q.elements[c]; e != nil {
		q.order.Remove(e)
		delete(q.elements, c)
	}
}

// trackUnauthenticated adds a new connection to s.unauthenticated if authentication is required.
// s.mu must be held.
func (s *Server) trackUnauthenticated(c *conn) {
	if s.cfg.Guard == nil || !s.cfg.Guard.AuthRequired() {
		return
	}
	c.awaitingLogin = true
	if s.unauthenticated.elements == nil {
		s.unauthenticated.elements = map[*conn]*list.Element{}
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
	c := first.Value.(*conn)
	s.unauthenticated.remove(c)
	delete(s.conns, c)
	s.total.rejected.Add(1)
	c.forceClose() // The connection's goroutine notices when its read fails
	return true
}
