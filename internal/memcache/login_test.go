package memcache

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"unkai/internal/auth"
	"unkai/internal/core/access"
	"unkai/internal/core/topology"
)

// people are the users of a server, whose passwords are their names and "pw".
type people struct {
	t   testing.TB
	top atomic.Pointer[topology.Topology]
}

func (p *people) change(f func(*topology.Topology) (topology.Topology, error)) {
	p.t.Helper()
	next, err := f(p.top.Load())
	if err != nil {
		p.t.Fatal(err)
	}
	p.top.Store(&next)
}

func (p *people) user(name, password string, can access.Permission, prefixes ...string) {
	p.t.Helper()
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		p.t.Fatal(err)
	}
	u := topology.User{Name: name, Grant: access.Grant{Permissions: can}, PasswordHash: string(hash)}
	for _, prefix := range prefixes {
		u.Prefixes = append(u.Prefixes, []byte(prefix))
	}
	p.change(func(t *topology.Topology) (topology.Topology, error) { return t.SetUser(u) })
}

func (p *people) require(only bool) {
	p.t.Helper()
	p.change(func(t *topology.Topology) (topology.Topology, error) { return t.SetAuthRequired(only) })
}

// guarded is a server with the users ops, who may do everything, and app, who may read and write
// cart: and nothing else. Names are required.
func guarded(t testing.TB, change func(*Config)) (*house, *people) {
	t.Helper()
	p := &people{t: t}
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	p.top.Store(&top)
	p.change(func(t *topology.Topology) (topology.Topology, error) {
		return t.RaiseFeatureLevel(topology.MaxFeatureLevel)
	})
	h := open(t, func(c *Config) {
		c.Guard = auth.New(auth.Config{Topology: p.top.Load})
		if change != nil {
			change(c)
		}
	})
	p.user("ops", "secret", access.Read|access.Write|access.Monitor|access.Operate)
	p.user("app", "word", access.Read|access.Write, "cart:")
	p.require(true)
	return h, p
}

func login(name, password string) string {
	return fmt.Sprintf("set any 0 0 %d\r\n%s %s\r\n", len(name)+1+len(password), name, password)
}

// As memcached -Y answers, but for reads, whose connection ends without a line, and that a
// connection ends with the first command that is not let in.
func TestLoginByText(t *testing.T) {
	h, _ := guarded(t, nil)
	for ask, want := range map[string]string{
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
		"set a 0 0 8 noreply\r\napp word\r\nversion\r\nquit\r\n":                                                                "STORED\r\nVERSION test\r\n",
		login("app", "word") + "set cart:1 0 0 8\r\nops word\r\nget cart:1\r\ndelete cart:1\r\nquit\r\n":                        "STORED\r\nSTORED\r\nVALUE cart:1 0 8\r\nops word\r\nEND\r\nDELETED\r\n",
		login("app", "word") + "set cart:2 0 0 1\r\nx\r\nset stock:1 0 0 1\r\nx\r\nincr stock:1 1\r\ndelete cart:2\r\nquit\r\n": "STORED\r\nSTORED\r\nSERVER_ERROR not applied: user app may not write this key\r\nSERVER_ERROR not applied: user app may not read and write this key\r\nDELETED\r\n",
		login("app", "word") + "get cart:1\r\nget cart:1 stock:1\r\nget cart:1\r\n":                                             "STORED\r\nEND\r\n",
		login("app", "word") + "flush_all\r\nstats reset\r\nstats items\r\nquit\r\n":                                            "STORED\r\nSERVER_ERROR not applied: user app may not write all keys\r\nCLIENT_ERROR user app may not operate\r\nCLIENT_ERROR user app may not monitor\r\n",
		login("ops", "secret") + "set stock:1 0 0 1\r\nx\r\nflush_all\r\nget stock:1\r\nquit\r\n":                               "STORED\r\nSTORED\r\nOK\r\nEND\r\n",
	} {
		c := h.dial(t)
		c.send(ask)
		c.wantEnd(want)
	}
	if s := h.Stats().Commands; s["auth_cmds"] == 0 || s["auth_errors"] == 0 || len(h.shelf.items) != 0 {
		t.Errorf("%v, %v", s, h.shelf.items)
	}
}

// What is said of a client reaches it byte by byte, too.
func TestLoginByteByByte(t *testing.T) {
	h, _ := guarded(t, nil)
	c := h.dial(t)
	for _, b := range []byte(login("app", "word") + "mn\r\n") {
		c.send(string(b))
	}
	c.want("STORED\r\nMN\r\n")
}

func sasl(name, password string) frame {
	return frame{op: opSASLStart, key: "PLAIN", value: "\x00" + name + "\x00" + password}
}

// As memcached -S answers, but that only a request whose refusal libraries would skip, or take for
// a miss, ends the connection: without an answer.
func TestLoginBySASL(t *testing.T) {
	h, _ := guarded(t, nil)
	const opNoopQ, opGetK = 0x0a, 0x0c
	no := frame{status: authFailure, value: "Auth failure."}
	yes := frame{op: opSASLStart, value: "Authenticated"}
	answer := func(op byte, f frame) frame { f.op = op; return f }
	get := frame{op: opGet, key: "cart:1"}
	for _, test := range []struct {
		what string
		ask  []frame
		want []frame
	}{
		{"a get", []frame{get, get, {op: opQuit}}, []frame{answer(opGet, no), answer(opGet, no), {op: opQuit}}},
		{"a get that tells the key", []frame{{op: opGetK, key: "a"}}, nil},
		{"a quiet set", []frame{{op: opSetQ, extras: noExtras, key: "a", value: "b"}}, nil},
		{"a long set", []frame{{op: opSet, extras: noExtras, key: "a", value: strings.Repeat("b", 1<<20)}, {op: opQuit}}, []frame{answer(opSet, no), {op: opQuit}}},
		{"a noop", []frame{{op: opNoop}, {op: opQuit}}, []frame{answer(opNoop, no), {op: opQuit}}},
		{"what is let in", []frame{{op: opVersion}, {op: opSASLList}, {op: opQuit}}, []frame{{op: opVersion, value: "test"}, {op: opSASLList, value: "PLAIN"}, {op: opQuit}}},
		{
			"a wrong password, and the right one", []frame{sasl("app", "secret"), sasl("app", "word"), get, {op: opQuit}},
			[]frame{answer(opSASLStart, no), yes, {op: opGet, status: keyNotFound, value: "Not found"}, {op: opQuit}},
		},
		{"a wrong password of who is in", []frame{sasl("app", "word"), sasl("app", "secret"), get}, []frame{yes, answer(opSASLStart, no)}},
		{"another mechanism", []frame{{op: opSASLStart, key: "LOGIN", value: "\x00app\x00word"}, {op: opQuit}}, []frame{answer(opSASLStart, no), {op: opQuit}}},
		{"in the name of another", []frame{{op: opSASLStart, key: "PLAIN", value: "ops\x00app\x00word"}, {op: opQuit}}, []frame{answer(opSASLStart, no), {op: opQuit}}},
		{"a step without a start", []frame{{op: opSASLStep, key: "PLAIN", value: "\x00app\x00word"}, {op: opQuit}}, []frame{answer(opSASLStep, no), {op: opQuit}}},
		{"another's key", []frame{sasl("app", "word"), {op: opGet, key: "a"}, {op: opFlush}, {op: opQuit}}, []frame{
			yes, {op: opGet, status: internalError, value: "not applied: user app may not read this key"},
			{op: opFlush, status: internalError, value: "not applied: user app may not write all keys"}, {op: opQuit},
		}},
		{"another's key, told", []frame{sasl("app", "word"), {op: opGetK, key: "a"}, get}, []frame{yes}},
		{"more than a name", []frame{sasl("app", strings.Repeat("b", 2000)), {op: opQuit}}, []frame{answer(opSASLStart, no), {op: opQuit}}},
	} {
		t.Run(test.what, func(t *testing.T) {
			c := h.dial(t)
			c.send(ask(test.ask...))
			c.wantEnd(answers(test.want...))
		})
	}
}

// While names are not required everybody is served as without users, and who says a name is held
// to it. Without users nothing is a name.
func TestLoginWhereNobodyMust(t *testing.T) {
	h, p := guarded(t, nil)
	p.require(false)
	for ask, want := range map[string]string{
		"get a\r\nflush_all\r\nquit\r\n": "END\r\nOK\r\n",
		"set a 0 0 8\r\nabc word\r\nget a\r\ndelete a\r\nset a 0 0 8\r\napp word\r\nget a\r\ndelete a\r\nquit\r\n": "STORED\r\nVALUE a 0 8\r\nabc word\r\nEND\r\nDELETED\r\nSTORED\r\nVALUE a 0 8\r\napp word\r\nEND\r\nDELETED\r\n",
		login("app", "word") + "delete a\r\nquit\r\n":                                                              "STORED\r\nSERVER_ERROR not applied: user app may not write this key\r\n",
		login("app", "secret") + "delete a\r\nquit\r\n":                                                            "CLIENT_ERROR authentication failure\r\nNOT_FOUND\r\n",
		ask(sasl("app", "word"), frame{op: opDelete, key: "a"}, frame{op: opQuit}): answers(
			frame{op: opSASLStart, value: "Authenticated"}, frame{op: opDelete, status: internalError, value: "not applied: user app may not write this key"}, frame{op: opQuit}),
	} {
		c := h.dial(t)
		c.send(ask)
		c.wantEnd(want)
	}
	p.change(func(t *topology.Topology) (topology.Topology, error) { return t.RemoveUser("app") })
	p.change(func(t *topology.Topology) (topology.Topology, error) { return t.RemoveUser("ops") })
	c := h.dial(t)
	c.send(ask(sasl("app", "word"), frame{op: opSASLList}, frame{op: opQuit}))
	c.wantEnd(answers(frame{op: opSASLStart, status: unknownOpcode, value: "Unknown command"}, frame{op: opSASLList, status: unknownOpcode, value: "Unknown command"}, frame{op: opQuit}))
}

// What an operator changes counts for those who are connected, from their next request on.
func TestRightsChangeUnderAConnection(t *testing.T) {
	h, p := guarded(t, nil)
	p.require(false)
	nobody, app := h.dial(t), h.dial(t)
	nobody.send("mn\r\n")
	nobody.want("MN\r\n")
	app.send(login("app", "word") + "delete a\r\n")
	app.want("STORED\r\nSERVER_ERROR not applied: user app may not write this key\r\n")
	p.change(func(t *topology.Topology) (topology.Topology, error) {
		u := *t.User("app")
		u.Grant = access.Grant{Permissions: access.Write}
		return t.SetUser(u)
	})
	app.send("delete a\r\n")
	app.want("NOT_FOUND\r\n")
	p.require(true)
	nobody.send("delete a\r\n")
	nobody.wantEnd("CLIENT_ERROR unauthenticated\r\n")
	p.user("app", "new", access.Write)
	app.send("delete a\r\n")
	app.wantEnd("CLIENT_ERROR unauthenticated\r\n")
}

// Whoever does not say a name takes no place from those who have: the next one who comes gets it.
func TestStrangersMakeRoom(t *testing.T) {
	h, _ := guarded(t, func(c *Config) { c.MaxConns = 10 })
	var known, strangers []*client
	for range 5 {
		c := h.dial(t)
		c.send(login("app", "word"))
		c.want("STORED\r\n")
		known = append(known, c)
	}
	for range 30 {
		c := h.dial(t)
		c.send("set any 0 0 1000\r\nhalf a name")
		strangers = append(strangers, c)
	}
	for _, c := range strangers[:20] {
		c.wantEnd("")
	}
	late := h.dial(t)
	late.send(login("app", "word"))
	late.want("STORED\r\n")
	for _, c := range append(known, late) {
		c.send("get cart:1\r\n")
		c.want("END\r\n")
	}
	if s := h.Stats(); s.OpenConnections > 10 || s.BufferBytes != 0 {
		t.Errorf("%d connections, %d bytes in large buffers", s.OpenConnections, s.BufferBytes)
	}
	for range 4 {
		c := h.dial(t)
		c.send(login("app", "word"))
		c.want("STORED\r\n")
	}
	h.dial(t).wantEnd("") // all have a name now
}

// A client that asks again and again for what it may not read waits longer each time after a
// while, and others do not.
func TestWhoIsDeniedAgainAndAgainWaits(t *testing.T) {
	h, _ := guarded(t, nil)
	denied := ask(sasl("app", "word"), frame{op: opGetKQ, key: "stock:1"})
	began := time.Now()
	for range 6 {
		c := h.dial(t)
		c.send(denied)
		c.wantEnd(answers(frame{op: opSASLStart, value: "Authenticated"}))
	}
	if took := time.Since(began); took < dallyFor {
		t.Errorf("6 times took %v", took)
	}
}
