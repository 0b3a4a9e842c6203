package memcache

import (
	"bytes"
	"errors"
	"time"

	"unkai/internal/core/access"
	"unkai/internal/security/auth"
	"unkai/internal/server/frontend"
)

// A client logs in with SASL in the binary protocol, or with a set in the text protocol. Package frontend checks
// the credentials and the permissions for each operation. Dalli and bmemcached are client libraries.

// maxLoginLen is the maximum length of a client's credentials in bytes.
// It fits any valid username and password, and bounds what is buffered before authentication.
const maxLoginLen = 1 << 10

// loginState determines whether the parser checks a request for a login.
type loginState uint8

const (
	loginDone     loginState = iota // The parser no longer looks for a text login
	loginOptional                   // The first request may be a login
	loginRequired                   // No operation runs before a login succeeds
)

// updateLoginState follows a change of the client's identity or permissions.
func (c *conn) updateLoginState() {
	switch {
	case c.Client.NeedsLogin():
		c.login = loginRequired
	case c.Client.HasLoggedIn() || c.login == loginRequired: // In the second case, a login is no longer required
		c.login = loginDone
	}
}

func (c *conn) hasUsers() bool { return c.s.cfg.Guard != nil && c.s.cfg.Guard.HasUsers() }

const (
	unauthenticated = "CLIENT_ERROR unauthenticated"
	badLogin        = "CLIENT_ERROR bad authentication token format"
	loginFailed     = "CLIENT_ERROR authentication failure"
)

// loginOutcome is what parseTextLogin has done with a request.
type loginOutcome uint8

const (
	notLogin        loginOutcome = iota // The caller must parse it as a normal command
	loginNeedsInput                     // Its data block is incomplete
	loginHandled                        // It was consumed as a login, or rejected for lack of one
)

// parseTextLogin parses a request that may be a login: in memcached, a set of any key to "USER
// PASSWORD". If authentication is optional, looksLikeLogin decides. If it is required, any other
// request closes the connection.
func (c *conn) parseTextLogin(name, rest []byte, lineLen int) (deferred func(), _ loginOutcome) {
	required := c.login == loginRequired
	loginKey := hasLoginKey(rest)
	if !required && !loginKey && !c.hasUsers() {
		c.login = loginDone
		return nil, notLogin
	}
	if value, isLogin, complete := c.peekLoginValue(name, rest, lineLen); isLogin {
		if !complete {
			return nil, loginNeedsInput
		}
		user, password, found := bytes.Cut(value, []byte(" "))
		if required || (found && c.looksLikeLogin(loginKey, user, password)) {
			c.Consume(lineLen + len(value) + 2)
			if !found {
				c.addLineReply(c.ExplainLogin(badLogin))
				return nil, loginHandled
			}
			user, password := string(user), string(password)
			return func() { c.appendLine(c.authenticate(user, password, "STORED", loginFailed)) }, loginHandled
		}
	}
	if !required {
		c.login = loginDone
		return nil, notLogin
	}
	c.Consume(lineLen)
	text := unauthenticated
	switch string(name) {
	case "get", "gets", "gat", "gats", "mg", "me", "quit":
		if !c.extended {
			text = "" // Client libraries treat an error line as a miss
		}
	case "flush_all":
		c.auditUnauthenticatedFlush()
	}
	return func() { c.rejectUnauthenticated(text) }, loginHandled
}

// hasLoginKey reports whether the arguments of a set have a key that clients commonly use for the
// text login. A login always gets a reply, so with noreply the key is an application's.
func hasLoginKey(args []byte) bool {
	f, n := splitFields(args)
	return n == 4 && (string(f[0]) == "login" || string(f[0]) == "auth")
}

// looksLikeLogin reports whether the first set of a connection is a login, where authentication is
// optional. It is one if it has a user's password. A login with other credentials must fail and not store them,
// but it has the syntax of an ordinary set. It is recognized by two of three signs: the cluster has users, the key
// is one that clients use to log in, and the password has the form that Unkai generates.
func (c *conn) looksLikeLogin(loginKey bool, user, password []byte) bool {
	hasUsers := c.hasUsers()
	hasTwoSigns := hasUsers && loginKey
	if auth.LooksGenerated(password) {
		hasTwoSigns = hasUsers || loginKey
	}
	if hasTwoSigns {
		return true
	}
	isUser := string(user) == auth.LocalUsername || c.s.cfg.Guard.IsUser(string(user))
	return isUser && c.Client.MayBePassword(string(user), string(password))
}

// peekLoginValue returns, without consuming it, the value of a set short enough to be a login.
func (c *conn) peekLoginValue(name, rest []byte, lineLen int) (value []byte, isLogin, complete bool) {
	f, n := splitFields(rest)
	isSet := string(name) == "set" && (n == 4 || n == 5) // The fifth argument is noreply
	if !isSet {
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
	err := c.Login(user, password)
	c.updateLoginState()
	switch {
	case err == nil:
		return successReply
	case errors.Is(err, auth.ErrTooManyLogins):
		return "SERVER_ERROR " + err.Error()
	}
	return c.ExplainLogin(failureReply)
}

// rejectUnauthenticated sends text, unless it is empty, and closes the connection.
func (c *conn) rejectUnauthenticated(text string) {
	text = c.ExplainLogin(text)
	if text != "" {
		c.appendLine(text)
	}
	c.Abort()
}

// rejectUnauthenticatedPacket returns a deferred command that closes the connection. It is for
// binary requests whose error reply client libraries would ignore or treat as a miss. Other
// requests get an error and the connection stays open, because bmemcached treats a close as a miss.
func (c *conn) rejectUnauthenticatedPacket(o *opcodeSpec) func() {
	return func() {
		c.throttleDeniedReads(&request{format: o.format, quiet: o.quiet}, frontend.PermissionError("unauthenticated"))
		c.rejectUnauthenticated("")
	}
}

// handleSASLList lists the mechanisms. The CAS field, which other clients ignore, lets a
// cluster-aware client recognize the cluster before it sends its password.
func (c *conn) handleSASLList(req *request) {
	const mechanisms = "PLAIN"
	c.appendPacketHeader(req, success, 0, 0, len(mechanisms), c.clusterFingerprint())
	c.Out = append(c.Out, mechanisms...)
	c.FlushIfFull()
}

func (c *conn) clusterFingerprint() uint64 {
	if c.s.cfg.Guard == nil {
		return 0
	}
	return c.s.cfg.Guard.ClusterFingerprint()
}

// parseSASLPlain parses the name of the PLAIN mechanism and its message: authorization identity, username
// and password, separated by zero bytes. A user cannot act under another identity.
func parseSASLPlain(body []byte) (user, password []byte, ok bool) {
	message, isPlain := bytes.CutPrefix(body, []byte("PLAIN"))
	parts := bytes.Split(message, []byte{0})
	if !isPlain || len(parts) != 3 {
		return nil, nil, false
	}
	identity, user, password := parts[0], parts[1], parts[2]
	return user, password, len(identity) == 0 || bytes.Equal(identity, user)
}

// handleSASL handles the SASL start and step opcodes. Only the PLAIN mechanism is supported, and it has
// no further steps.
func (c *conn) handleSASL(req *request, body []byte) {
	user, password, ok := parseSASLPlain(body)
	if req.opcode != opSASLStart || !ok {
		c.appendTextPacket(req, authFailure, "")
		return
	}
	text := c.authenticate(string(user), string(password), "Authenticated", "")
	if text == "Authenticated" {
		c.afterSASL = true // The next request chooses the protocol again, so that text clients can use SASL too
		c.appendTextPacket(req, success, text)
	} else {
		c.appendTextPacket(req, authFailure, text)
	}
}

// throttleDeniedReads delays closing the connection if many quiet reads were denied recently. Dalli
// reconnects and retries a multi-get as soon as its connection closes, without limit.
//
// The rate is measured with a leaky bucket. Each denial adds a quarter of deniedCloseDelay to a backlog that
// shrinks in real time, so a burst of up to four denials is not delayed.
func (c *conn) throttleDeniedReads(req *request, err error) {
	_, isDenied := errors.AsType[frontend.PermissionError](err)
	if !req.quiet || !req.format.isRead() || !isDenied {
		return
	}
	now := time.Now().UnixNano()
	backlogEnd := max(c.s.deniedBacklogEnd.Load(), now) + int64(deniedCloseDelay/4)
	c.s.deniedBacklogEnd.Store(backlogEnd) // A lost concurrent update is harmless
	if backlogEnd-now > int64(deniedCloseDelay) {
		c.CloseDelay = deniedCloseDelay
	}
}

// deniedCloseDelay exceeds Dalli's default timeout, after which Dalli stops retrying.
const deniedCloseDelay = 2 * time.Second

// checkStatsPermission returns an error if the client may not read a stats section. Every user may
// run plain "stats", because client libraries use it as a health check.
func (c *conn) checkStatsPermission(section string, args []string) error {
	togglesDetail := section == "detail" && len(args) > 0 && args[0] != "dump"
	required := access.Monitor
	switch {
	case c.Grant == nil, section == "", section == "namespaces":
		return nil
	case section == "reset", togglesDetail: // Both change the counters that all clients see
		required = access.Operate
	}
	if c.Grant.Has(required) {
		return nil
	}
	return c.DeniedResult(required.String()).Err
}
