package memcache

import (
	"bytes"
	"container/list"
	"crypto/tls"
	"errors"
	"strings"
	"time"

	"unkai"
	"unkai/internal/auth"
	"unkai/internal/core/access"
)

// maxLogin is how long what says who a client is may be.
const maxLogin = 1 << 10

// door is how requests are looked at before they are carried out.
type door uint8

const (
	doorOpen   door = iota
	doorAsks        // the first one may say who the client is
	doorClosed      // nothing is done before the client has said so
)

// visitor is who a client is, and what it may do. Without a Guard it is not looked at.
type visitor struct {
	who     auth.Client
	grant   *access.Grant // for this batch; nil: everything
	door    door
	unknown bool // it is among those that have yet to say who they are
	dallies bool // it ends later; see dally
	// afterSASL lets the next request choose the protocol, so that text clients can log in with SASL.
	afterSASL bool
}

// meet finds out what the client may do in the next batch.
func (c *conn) meet() {
	if c.speaks != unheard {
		if c.who.GrantChanged() {
			c.settle()
		}
		return
	}
	var by *tls.ConnectionState
	if t, ok := c.nc.(interface{ ConnectionState() tls.ConnectionState }); ok {
		state := t.ConnectionState()
		by = &state
	}
	c.who = c.s.cfg.Guard.NewClient(c.nc.RemoteAddr().String(), by)
	c.door = doorAsks
	c.settle()
}

// settle has it be so from the next request on.
func (c *conn) settle() {
	c.grant = c.who.Grant()
	switch {
	case c.who.NeedsLogin():
		c.door = doorClosed
		return
	case c.who.Username() != "" || c.door == doorClosed:
		c.door = doorOpen
	}
	if c.unknown {
		c.unknown = false
		c.s.mu.Lock()
		c.s.unknown.remove(c)
		c.s.mu.Unlock()
	}
}

func (c *conn) hasUsers() bool { return c.s.cfg.Guard != nil && c.s.cfg.Guard.HasUsers() }

const (
	unauthenticated = "CLIENT_ERROR unauthenticated"
	badLogin        = "CLIENT_ERROR bad authentication token format"
	wrongLogin      = "CLIENT_ERROR authentication failure"
)

// introduce parses a request that may say who the client is: memcached's set of any key to NAME
// PASSWORD. Where authentication is optional, looksLikeLogin decides. It
// reports whether the request was its to parse.
func (c *conn) introduce(name, rest []byte, lineLen int) (special func(), complete, mine bool) {
	must := c.door == doorClosed
	loginKey := hasLoginKey(rest)
	if !must && !loginKey && !c.hasUsers() {
		c.door = doorOpen
		return nil, false, false
	}
	if value, is, complete := c.login(name, rest, lineLen); is {
		if !complete {
			return nil, false, true
		}
		user, password, found := bytes.Cut(value, []byte(" "))
		if must || found && c.looksLikeLogin(loginKey, user, password) {
			c.r += lineLen + len(value) + 2
			if !found {
				c.say(badLogin)
				return nil, true, true
			}
			user, password := string(user), string(password)
			return func() { c.line(c.enter(user, password, "STORED", wrongLogin)) }, true, true
		}
	}
	if !must {
		c.door = doorOpen
		return nil, false, false
	}
	c.r += lineLen
	text := unauthenticated
	switch string(name) {
	case "get", "gets", "gat", "gats", "mg", "me", "quit":
		text = "" // libraries take a line for a miss
	}
	return func() { c.turnAway(text) }, true, true
}

// hasLoginKey reports whether the arguments of a set have a key that clients commonly use for the
// text login. A login always gets a reply, so with noreply the key is an application's.
func hasLoginKey(args []byte) bool {
	var f [maxFields][]byte
	return fields(args, &f) == 4 && (string(f[0]) == "login" || string(f[0]) == "auth")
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

// login gives the value of a set, if it is short enough to say who somebody is.
func (c *conn) login(name, rest []byte, lineLen int) (value []byte, is, complete bool) {
	var f [maxFields][]byte
	if n := fields(rest, &f); string(name) != "set" || n != 4 && n != 5 {
		return nil, false, false
	}
	length, ok := parseUint(f[3])
	if !ok || length > maxLogin {
		return nil, false, false
	}
	value, ended, complete := c.body(lineLen, int(length), "")
	return value, ended || !complete, complete
}

// enter has the client be who it says, and gives the answer.
func (c *conn) enter(user, password, yes, no string) string {
	c.count[authCmds]++
	before := c.who.Username()
	err := c.who.Login(user, password)
	c.settle()
	if err == nil {
		return yes
	}
	c.count[authErrors]++
	c.quit = c.quit || before != "" // nobody goes on as who they were before
	if !c.s.cfg.Guard.IsUser(user) {
		user = "unknown" // it may be anything: the beginning of a value, or a password
	}
	c.s.strays.warn(c.s, c.nc, "client authentication failed", "user", user, "err", err,
		"hint", "check the client's username and password; 'unkai user list' shows the users")
	if errors.Is(err, auth.ErrTooManyLogins) {
		return "SERVER_ERROR " + err.Error()
	}
	return no
}

// turnAway ends the connection of a client that has not said who it is.
func (c *conn) turnAway(text string) {
	if text != "" {
		c.line(text)
	}
	c.failed, c.quit = true, true
}

// turnPacketAway is turnAway by the binary protocol, for requests whose refusal libraries would
// skip or take for a miss. The others are answered, and the connection stays: bmemcached takes its
// end for a miss.
func (c *conn) turnPacketAway(o *opcode) func() {
	return func() {
		c.dally(&request{format: o.format, quiet: o.quiet}, denial("unauthenticated"))
		c.turnAway("")
	}
}

// sasl answers the opcodes of SASL that say who a client is, by PLAIN: whom it acts for, its
// name and its password, with a zero byte between them.
func (c *conn) sasl(q *request, parts []byte) {
	login, plain := bytes.CutPrefix(parts, []byte("PLAIN"))
	part := bytes.Split(login, []byte{0})
	if q.opcode != opSASLStart || !plain || len(part) != 3 || len(part[0]) > 0 && !bytes.Equal(part[0], part[1]) {
		c.textPacket(q, authFailure, "")
		return
	}
	if text := c.enter(string(part[1]), string(part[2]), "Authenticated", ""); text == "Authenticated" {
		c.afterSASL = true
		c.textPacket(q, success, text)
	} else {
		c.textPacket(q, authFailure, text)
	}
}

// doGranted has the next operations done that the client may ask for, or refuses one.
func (c *conn) doGranted() {
	b := &c.batch
	all, first := b.Ops, len(b.Results)
	last := first
	for last < len(all) && c.grant.AllowsOp(&all[last]) {
		last++
	}
	if last == first {
		needs := strings.Join(access.RequiredPermissions(&all[first]).Names(), " and ")
		b.Results = append(b.Results, *c.denied(needs + " this key"))
		return
	}
	b.Ops = all[:last]
	c.s.cfg.Handler.Do(b)
	b.Ops = all
}

// denied is the result of what the client may not do.
func (c *conn) denied(what string) *unkai.Result {
	who := "an unauthenticated client"
	if name := c.who.Username(); name != "" {
		who = "user " + name
	}
	return &unkai.Result{Status: unkai.Failed, Err: denial(who + " may not " + what)}
}

// denial is the error of what a client may not do.
type denial string

func (d denial) Error() string { return string(d) }

// dally has the connection end later, if many have just ended for what clients may not read. Dalli
// asks for many keys again as soon as the connection has ended that it opened for them, for ever.
func (c *conn) dally(q *request, err error) {
	var no denial
	if !q.quiet || !q.format.reads() || !errors.As(err, &no) {
		return
	}
	now := time.Now().UnixNano()
	free := max(c.s.denials.Load(), now) + int64(dallyFor/4)
	c.s.denials.Store(free) // one more or less does no harm
	c.dallies = free-now > int64(dallyFor)
}

// dallyFor is longer than Dalli waits by default. Then it gives up.
const dallyFor = 2 * time.Second

// mayStats is an error if the client may not see a section of stats. What a server says of itself
// without being asked for more, every user may see, as libraries ask for it to know it is there.
func (c *conn) mayStats(section string) error {
	needs := access.Monitor
	switch {
	case c.grant == nil, section == "":
		return nil
	case section == "reset":
		needs = access.Operate
	}
	if c.grant.Has(needs) {
		return nil
	}
	return c.denied(needs.String()).Err
}

// unknown are clients that have yet to say who they are, the first for longest.
type unknown struct {
	order list.List
	at    map[*conn]*list.Element
}

func (u *unknown) remove(c *conn) {
	if e := u.at[c]; e != nil {
		u.order.Remove(e)
		delete(u.at, c)
	}
}

// expectName puts a new connection among those that have to say who they are, if that is
// required. The lock is held.
func (s *Server) expectName(c *conn) {
	if s.cfg.Guard == nil || !s.cfg.Guard.AuthRequired() {
		return
	}
	c.unknown = true
	if s.unknown.at == nil {
		s.unknown.at = map[*conn]*list.Element{}
	}
	s.unknown.at[c] = s.unknown.order.PushBack(c)
}

// dropUnknown makes room for a new connection by ending the one that has not said for longest who
// it is. It reports false if all have. The lock is held.
func (s *Server) dropUnknown() bool {
	first := s.unknown.order.Front()
	if first == nil {
		return false
	}
	c := first.Value.(*conn)
	s.unknown.remove(c)
	delete(s.conns, c)
	s.total.rejected.Add(1)
	c.cut() // its goroutine learns of it by its read
	return true
}
