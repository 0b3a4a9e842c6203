package redis

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strings"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/security/auth"
	"unkai/internal/server/frontend"
)

const (
	// defaultUser is the user of a client that sends only a password, as in Redis.
	defaultUser = "default"
	// maxClientNameLen bounds the memory that a connection keeps for its name.
	maxClientNameLen = 1 << 10
)

// The modes that HELLO and INFO report.
const (
	modeStandalone = "standalone"
	modeSentinel   = "sentinel"
)

// Handshake serves the commands with which a client sets up its connection. The Sentinel port shares them.
// The caller checks each command's arity.
//
// The handshake also identifies client libraries that need a workaround. exchange.go describes that of
// phpredis.
type Handshake struct {
	*frontend.Conn
	guard *auth.Authenticator
	mode  string

	version      resp.Version
	db           int
	name         string // From CLIENT SETNAME
	isIntroduced bool   // The client has sent HELLO or CLIENT SETINFO, so it is not phpredis
	library      library
}

// NewSentinelHandshake returns the state of a new connection to the Sentinel port, which requires no login.
func NewSentinelHandshake(fc *frontend.Conn, guard *auth.Authenticator) Handshake {
	fc.LimitNotice = limitNotice
	return Handshake{Conn: fc, guard: guard, mode: modeSentinel, version: resp.RESP2}
}

// Version returns the protocol version that the client has selected.
func (c *Handshake) Version() resp.Version { return c.version }

// RunAuth handles AUTH.
func (c *Handshake) RunAuth(args [][]byte) resp.Value {
	switch len(args) {
	case 2:
		if !c.hasUsers() {
			// Libraries recognize the first sentence.
			return resp.Error("ERR AUTH <password> called without any password configured for the default user. " +
				"Remove the password, or run 'unkai user add'.")
		}
		return c.authenticate(defaultUser, string(args[1]))
	case 3:
		return c.authenticate(string(args[1]), string(args[2]))
	}
	return rediscmd.SyntaxError
}

// requestLogin returns the reply to a client that must authenticate first.
func (c *Handshake) requestLogin() resp.Value {
	return resp.Error(c.ExplainLogin("NOAUTH Authentication required."))
}

func (c *Handshake) hasUsers() bool { return c.guard != nil && c.guard.HasUsers() }

func (c *Handshake) authenticate(user, password string) resp.Value {
	if c.guard == nil || (!c.hasUsers() && user == defaultUser) {
		return resp.OK // As in Redis, a default user without a password accepts any
	}
	// Some libraries have no setting for a username, so the password may have the form NAME:PASSWORD. WasPassword
	// recognizes that form for a user who has since been removed.
	name, rest, ok := strings.Cut(password, ":")
	if ok && user == defaultUser && (c.guard.IsUser(name) || c.guard.WasPassword(name, rest)) {
		user, password = name, rest
	}
	err := c.Login(user, password)
	switch {
	case err == nil:
		return resp.OK
	case errors.Is(err, auth.ErrTooManyLogins):
		return resp.Error("ERR " + err.Error())
	}
	text := "WRONGPASS invalid username-password pair or user is disabled."
	if user == defaultUser {
		text += " If the library sends no username, use NAME:PASSWORD as the password."
	}
	return resp.Error(text)
}

// RunHello handles HELLO.
func (c *Handshake) RunHello(args [][]byte) resp.Value {
	version := int64(c.version)
	if len(args) > 1 {
		var ok bool
		version, ok = rediscmd.ParseInt(args[1])
		if !ok {
			return resp.Error("ERR Protocol version is not an integer or out of range")
		}
		if version != int64(resp.RESP2) && version != int64(resp.RESP3) {
			return resp.Error("NOPROTO unsupported protocol version")
		}
		if reply := c.applyHelloOptions(args[2:]); reply.IsError() {
			return reply
		}
	}
	if c.Client.NeedsLogin() && c.mode != modeSentinel {
		return c.requestLogin()
	}
	c.version = resp.Version(version)
	c.isIntroduced = true
	return resp.Map(
		resp.String("server"), resp.String("redis"),
		resp.String("version"), resp.String(rediscmd.Version),
		resp.String("proto"), resp.Int(version),
		resp.String("id"), resp.Int(c.ID),
		resp.String("mode"), resp.String(c.mode),
		resp.String("role"), resp.String("master"),
		resp.String("modules"), resp.Array(),
	)
}

func (c *Handshake) applyHelloOptions(options [][]byte) resp.Value {
	reply := resp.OK
	for len(options) > 0 && !reply.IsError() {
		switch name := rediscmd.Keyword(options[0]); {
		case name == "auth" && len(options) > 2:
			reply, options = c.authenticate(string(options[1]), string(options[2])), options[3:]
		case name == "setname" && len(options) > 1:
			reply, options = c.setName(options[1]), options[2:]
		default:
			reply = resp.Error(fmt.Sprintf("ERR Syntax error in HELLO option '%.128s'", options[0]))
		}
	}
	return reply
}

func (c *Handshake) setName(name []byte) resp.Value {
	switch {
	case len(name) > maxClientNameLen:
		return resp.Error(fmt.Sprintf("ERR the client name is longer than %d bytes", maxClientNameLen))
	case bytes.ContainsFunc(name, func(r rune) bool { return r < '!' || r > '~' }):
		return resp.Error("ERR Client names cannot contain spaces, newlines or special characters.")
	}
	c.name = string(name)
	return resp.OK
}

// RunQuit handles QUIT.
func (c *Handshake) RunQuit([][]byte) resp.Value {
	c.CloseAfterBatch()
	return resp.OK
}

var clientArities = map[string]int{"id": 2, "info": 2, "getname": 2, "setname": 3, "setinfo": 4}

// RunClient handles CLIENT.
func (c *Handshake) RunClient(args [][]byte) resp.Value {
	name := rediscmd.Keyword(args[1])
	if arity, ok := clientArities[name]; ok && len(args) != arity {
		return rediscmd.WrongArity("client|" + name)
	}
	switch name {
	case "id":
		return resp.Int(c.ID)
	case "info":
		return resp.Text(fmt.Appendf(nil, "id=%d addr=%s laddr=%s name=%s db=%d user=%s resp=%d\n",
			c.ID, c.NetConn().RemoteAddr(), c.NetConn().LocalAddr(), c.name, c.db,
			cmp.Or(c.Client.Username(), defaultUser), c.version))
	case "getname":
		if c.name == "" {
			return resp.Null
		}
		return resp.String(c.name)
	case "setname":
		return c.setName(args[2])
	case "setinfo": // The library's name and version, which no command shows
		c.isIntroduced = true
		if rediscmd.Keyword(args[2]) == "lib-name" {
			c.setLibrary(args[3])
		}
		return resp.OK
	}
	return unknownSubcommand(args[1])
}
