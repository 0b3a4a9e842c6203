package memcache

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/api/clusterid"
	"unkai/internal/core/access"
	"unkai/internal/core/topology"
	"unkai/internal/security/auth"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
	"unkai/internal/test/topologytest"
)

// testUsers manages the users in a test server's topology.
type testUsers struct {
	t   testing.TB
	top atomic.Pointer[topology.Topology]
}

func (p *testUsers) update(f func(*topology.Topology) (topology.Topology, error)) {
	p.t.Helper()
	next, err := f(p.top.Load())
	if err != nil {
		p.t.Fatal(err)
	}
	p.top.Store(&next)
}

func (p *testUsers) setUser(name, password string, permissions access.Permission, prefixes ...string) {
	p.t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		p.t.Fatal(err)
	}
	u := topology.User{Name: name, Permissions: permissions, PasswordHash: string(hash)}
	for _, prefix := range prefixes {
		u.Prefixes = append(u.Prefixes, []byte(prefix))
	}
	p.update(func(t *topology.Topology) (topology.Topology, error) { return t.SetUser(u) })
}

func (p *testUsers) setAuthRequired(required bool) {
	p.t.Helper()
	p.update(func(t *topology.Topology) (topology.Topology, error) { return t.SetAuthRequired(required) })
}

// startAuthServer starts a server that requires authentication. The user ops may do everything. The
// user app may only read and write keys with the prefix "cart:".
func startAuthServer(t testing.TB, configure func(*frontend.Config)) (*testServer, *testUsers) {
	t.Helper()
	p := &testUsers{t: t}
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	p.top.Store(topologytest.Seal(top, nil))
	h := startServer(t, func(c *frontend.Config) {
		c.Guard = auth.New(auth.Config{Topology: p.top.Load})
		if configure != nil {
			configure(c)
		}
	})
	p.setUser("ops", "secret", access.Read|access.Write|access.Monitor|access.Operate)
	p.setUser("app", "word", access.Read|access.Write, "cart:")
	p.setAuthRequired(true)
	return h, p
}

func login(name, password string) string {
	return fmt.Sprintf("set any 0 0 %d\r\n%s %s\r\n", len(name)+1+len(password), name, password)
}

// The replies match memcached -Y, with two exceptions: the first rejected command closes the
// connection, and a rejected read gets no error line.
func TestLoginByText(t *testing.T) {
	h, _ := startAuthServer(t, nil)
	for request, want := range map[string]string{
		"get a\r\n":                            "",
		"gets a\r\nversion\r\n":                "",
		"mg a v\r\n":                           "",
		"quit\r\n":                             "",
		"version\r\n":                          "CLIENT_ERROR unauthenticated\r\n",
		"delete a\r\n":                         "CLIENT_ERROR unauthenticated\r\n",
		"add a 0 0 10\r\napp word\r\n":         "CLIENT_ERROR unauthenticated\r\n",
		"ms a 2\r\nab\r\nget a\r\n":            "CLIENT_ERROR unauthenticated\r\n",
		"set a 0 0 2000\r\n":                   "CLIENT_ERROR unauthenticated\r\n",
		"set a 0 0\r\n":                        "CLIENT_ERROR unauthenticated\r\n",
		"flush_all\r\n":                        "CLIENT_ERROR unauthenticated\r\n",
		"stats\r\n":                            "CLIENT_ERROR unauthenticated\r\n",
		"set a 0 0 3\r\nabc\r\nquit\r\n":       "CLIENT_ERROR bad authentication token format\r\n",
		login("app", "secret") + "quit\r\n":    "CLIENT_ERROR authentication failure\r\n",
		login("nobody", "secret") + "quit\r\n": "CLIENT_ERROR authentication failure\r\n",
		login("app", "secret") + login("app", "word") + "get cart:1\r\nquit\r\n":                                                "CLIENT_ERROR authentication failure\r\nSTORED\r\nEND\r\n",
		"set a 0 0 8 noreply\r\napp word\r\nversion\r\nquit\r\n":                                                                "STORED\r\nVERSION 1.6.18\r\n",
		login("app", "word") + "set cart:1 0 0 8\r\nops word\r\nget cart:1\r\ndelete cart:1\r\nquit\r\n":                        "STORED\r\nSTORED\r\nVALUE cart:1 0 8\r\nops word\r\nEND\r\nDELETED\r\n",
		login("app", "word") + "set cart:2 0 0 1\r\nx\r\nset stock:1 0 0 1\r\nx\r\nincr stock:1 1\r\ndelete cart:2\r\nquit\r\n": "STORED\r\nSTORED\r\nSERVER_ERROR not applied: user app may not write this key\r\nSERVER_ERROR not applied: user app may not read and write this key\r\nDELETED\r\n",
		login("app", "word") + "get cart:1\r\nget cart:1 stock:1\r\nget cart:1\r\n":                                             "STORED\r\nEND\r\n",
		login("app", "word") + "flush_all\r\nstats reset\r\nstats items\r\nquit\r\n":                                            "STORED\r\nSERVER_ERROR not applied: user app may not write all keys\r\nCLIENT_ERROR user app may not operate\r\nCLIENT_ERROR user app may not monitor\r\n",
		login("ops", "secret") + "set stock:1 0 0 1\r\nx\r\nflush_all\r\nget stock:1\r\nquit\r\n":                               "STORED\r\nSTORED\r\nOK\r\nEND\r\n",
	} {
		c := h.dial(t)
		c.send(request)
		c.wantThenEOF(want)
	}
	s := frontendtest.ReadStats(h.Server).Commands
	if s["auth_cmds"] == 0 || s["auth_errors"] == 0 || len(h.handler.items) != 0 {
		t.Errorf("%v, %v", s, h.handler.items)
	}
}

func TestLoginByteByByte(t *testing.T) {
	h, _ := startAuthServer(t, nil)
	c := h.dial(t)
	for _, b := range []byte(login("app", "word") + "mn\r\n") {
		c.send(string(b))
	}
	c.want("STORED\r\nMN\r\n")
}

func sasl(name, password string) frame {
	return frame{op: opSASLStart, key: "PLAIN", value: "\x00" + name + "\x00" + password}
}

// The replies match memcached -S, except that the connection closes only for requests whose error
// reply client libraries would skip or treat as a miss. Those get no reply.
func TestLoginBySASL(t *testing.T) {
	h, _ := startAuthServer(t, nil)
	const opNoopQ, opGetK = 0x0a, 0x0c
	failure := frame{status: authFailure, value: "Auth failure."}
	accepted := frame{op: opSASLStart, value: "Authenticated"}
	withOp := func(op byte, f frame) frame { f.op = op; return f }
	get := frame{op: opGet, key: "cart:1"}
	for _, test := range []struct {
		name string
		send []frame
		want []frame
	}{
		{"a get", []frame{get, get, {op: opQuit}}, []frame{withOp(opGet, failure), withOp(opGet, failure), {op: opQuit}}},
		{"a get that returns the key", []frame{{op: opGetK, key: "a"}}, nil},
		{"a quiet set", []frame{{op: opSetQ, extras: noExtras, key: "a", value: "b"}}, nil},
		{"a long set", []frame{{op: opSet, extras: noExtras, key: "a", value: strings.Repeat("b", 1<<20)}, {op: opQuit}}, []frame{withOp(opSet, failure), {op: opQuit}}},
		{"a noop", []frame{{op: opNoop}, {op: opQuit}}, []frame{withOp(opNoop, failure), {op: opQuit}}},
		{"commands allowed before login", []frame{{op: opVersion}, {op: opSASLList}, {op: opQuit}}, []frame{{op: opVersion, value: protocolVersion}, {op: opSASLList, value: "PLAIN", cas: clusterid.Fingerprint(1)}, {op: opQuit}}},
		{
			"a wrong password, and the right one", []frame{sasl("app", "secret"), sasl("app", "word"), get, {op: opQuit}},
			[]frame{withOp(opSASLStart, failure), accepted, {op: opGet, status: keyNotFound, value: "Not found"}, {op: opQuit}},
		},
		{"a wrong password after login", []frame{sasl("app", "word"), sasl("app", "secret"), get}, []frame{accepted, withOp(opSASLStart, failure)}},
		{"another mechanism", []frame{{op: opSASLStart, key: "LOGIN", value: "\x00app\x00word"}, {op: opQuit}}, []frame{withOp(opSASLStart, failure), {op: opQuit}}},
		{"another authorization identity", []frame{{op: opSASLStart, key: "PLAIN", value: "ops\x00app\x00word"}, {op: opQuit}}, []frame{withOp(opSASLStart, failure), {op: opQuit}}},
		{"a step without a start", []frame{{op: opSASLStep, key: "PLAIN", value: "\x00app\x00word"}, {op: opQuit}}, []frame{withOp(opSASLStep, failure), {op: opQuit}}},
		{"a forbidden key", []frame{sasl("app", "word"), {op: opGet, key: "a"}, {op: opFlush}, {op: opQuit}}, []frame{
			accepted, {op: opGet, status: internalError, value: "not applied: user app may not read this key"},
			{op: opFlush, status: internalError, value: "not applied: user app may not write all keys"}, {op: opQuit},
		}},
		{"a forbidden key with getk", []frame{sasl("app", "word"), {op: opGetK, key: "a"}, get}, []frame{accepted}},
		{"overlong credentials", []frame{sasl("app", strings.Repeat("b", 2000)), {op: opQuit}}, []frame{withOp(opSASLStart, failure), {op: opQuit}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := h.dial(t)
			c.send(encodeRequests(test.send...))
			c.wantThenEOF(encodeReplies(test.want...))
		})
	}
}

// While authentication is optional, anonymous clients may do everything, and a client that logs in
// is limited to its permissions. Without users, SASL is unavailable.
func TestOptionalLogin(t *testing.T) {
	h, p := startAuthServer(t, nil)
	p.setAuthRequired(false)
	for request, want := range map[string]string{
		"get a\r\nflush_all\r\nquit\r\n": "END\r\nOK\r\n",
		"set a 0 0 8\r\nabc word\r\nget a\r\ndelete a\r\nset a 0 0 8\r\napp word\r\nget a\r\ndelete a\r\nquit\r\n": "STORED\r\nVALUE a 0 8\r\nabc word\r\nEND\r\nDELETED\r\nSTORED\r\nVALUE a 0 8\r\napp word\r\nEND\r\nDELETED\r\n",
		login("app", "word") + "delete a\r\nquit\r\n":                                                              "STORED\r\nSERVER_ERROR not applied: user app may not write this key\r\n",
		"set login 0 0 10\r\napp secret\r\n" +
			"delete login\r\nquit\r\n": "CLIENT_ERROR authentication failure\r\nNOT_FOUND\r\n",
		encodeRequests(sasl("app", "word"), frame{op: opDelete, key: "a"}, frame{op: opQuit}): encodeReplies(
			frame{op: opSASLStart, value: "Authenticated"}, frame{op: opDelete, status: internalError, value: "not applied: user app may not write this key"}, frame{op: opQuit}),
	} {
		c := h.dial(t)
		c.send(request)
		c.wantThenEOF(want)
	}
	p.update(func(t *topology.Topology) (topology.Topology, error) { return t.RemoveUser("app") })
	p.update(func(t *topology.Topology) (topology.Topology, error) { return t.RemoveUser("ops") })
	c := h.dial(t)
	c.send(encodeRequests(sasl("app", "word"), frame{op: opSASLList}, frame{op: opQuit}))
	c.wantThenEOF(encodeReplies(frame{op: opSASLStart, status: unknownOpcode, value: "Unknown command"}, frame{op: opSASLList, status: unknownOpcode, value: "Unknown command"}, frame{op: opQuit}))
}

func TestPermissionChangesApplyToOpenConnections(t *testing.T) {
	h, p := startAuthServer(t, nil)
	p.setAuthRequired(false)
	anonymous, app := h.dial(t), h.dial(t)
	anonymous.send("mn\r\n")
	anonymous.want("MN\r\n")
	app.send(login("app", "word") + "delete a\r\n")
	app.want("STORED\r\nSERVER_ERROR not applied: user app may not write this key\r\n")
	p.update(func(t *topology.Topology) (topology.Topology, error) {
		u := *t.User("app")
		u.Grant = access.Grant{Permissions: access.Write}
		return t.SetUser(u)
	})
	app.send("delete a\r\n")
	app.want("NOT_FOUND\r\n")
	p.setAuthRequired(true)
	anonymous.send("delete a\r\n")
	anonymous.wantThenEOF("CLIENT_ERROR unauthenticated\r\n")
	p.setUser("app", "new", access.Write)
	app.send("delete a\r\n")
	app.wantThenEOF("CLIENT_ERROR unauthenticated\r\n")
}

// At the connection limit, a new connection replaces one that has not logged in.
func TestUnauthenticatedConnectionsAreEvicted(t *testing.T) {
	h, _ := startAuthServer(t, func(c *frontend.Config) { c.MaxConns = 10 })
	var loggedIn, unauthenticated []*client
	for range 5 {
		c := h.dial(t)
		c.send(login("app", "word"))
		c.want("STORED\r\n")
		loggedIn = append(loggedIn, c)
	}
	for range 30 {
		c := h.dial(t)
		c.send("set any 0 0 1000\r\nhalf a name")
		unauthenticated = append(unauthenticated, c)
	}
	for _, c := range unauthenticated[:20] {
		c.wantThenEOF("")
	}
	late := h.dial(t)
	late.send(login("app", "word"))
	late.want("STORED\r\n")
	for _, c := range append(loggedIn, late) {
		c.send("get cart:1\r\n")
		c.want("END\r\n")
	}
	if s := frontendtest.ReadStats(h.Server); s.OpenConnections > 10 || s.BufferBytes != 0 {
		t.Errorf("%d connections, %d bytes in large buffers", s.OpenConnections, s.BufferBytes)
	}
	for range 4 {
		c := h.dial(t)
		c.send(login("app", "word"))
		c.want("STORED\r\n")
	}
	h.dial(t).wantThenEOF("") // All connections are now authenticated
}

func TestRepeatedDeniedReadsAreThrottled(t *testing.T) {
	h, _ := startAuthServer(t, nil)
	denied := encodeRequests(sasl("app", "word"), frame{op: opGetKQ, key: "stock:1"})
	start := time.Now()
	for range 8 { // The last close is delayed unless deniedCloseDelay has already passed
		c := h.dial(t)
		c.send(denied)
		c.wantThenEOF(encodeReplies(frame{op: opSASLStart, value: "Authenticated"}))
	}
	if elapsed := time.Since(start); elapsed < deniedCloseDelay {
		t.Errorf("8 denied reads took %v, want at least %v", elapsed, deniedCloseDelay)
	}
}
