package memcache

import (
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/access"
	"unkai/internal/core/topology"
)

func (p *testUsers) remove(name string) {
	p.t.Helper()
	p.update(func(t *topology.Topology) (topology.Topology, error) { return t.RemoveUser(name) })
}

// An anonymous client may do everything while authentication is optional. A client whose login was
// revoked must not become one.
func TestRevokedLoginGainsNoPermission(t *testing.T) {
	for name, revoke := range map[string]func(*testUsers){
		"user removed":      func(p *testUsers) { p.remove("app") },
		"all users removed": func(p *testUsers) { p.remove("app"); p.remove("ops") },
		"new password":      func(p *testUsers) { p.setUser("app", "new", access.Read, "cart:") },
	} {
		t.Run(name, func(t *testing.T) {
			h, p := startAuthServer(t, nil)
			p.setAuthRequired(false)
			text, binary := h.dial(t), h.dial(t)
			text.send(login("app", "word"))
			text.want("STORED\r\n")
			binary.send(encodeRequests(sasl("app", "word")))
			binary.want(encodeReplies(frame{op: opSASLStart, value: "Authenticated"}))
			revoke(p)
			text.send("flush_all\r\nquit\r\n")
			text.wantThenEOF("CLIENT_ERROR unauthenticated\r\n")
			binary.send(encodeRequests(frame{op: opFlush}, frame{op: opQuit}))
			binary.wantThenEOF(encodeReplies(frame{op: opFlush, status: authFailure, value: "Auth failure."}, frame{op: opQuit}))
		})
	}
}

func TestTextCommandsAfterSASL(t *testing.T) {
	h, _ := startAuthServer(t, nil)
	c := h.dial(t)
	c.send(encodeRequests(sasl("app", "word")) + "delete cart:1\r\ndelete other\r\nquit\r\n")
	c.wantThenEOF(encodeReplies(frame{op: opSASLStart, value: "Authenticated"}) + "NOT_FOUND\r\nSERVER_ERROR not applied: user app may not write this key\r\n")
}

func TestTextLoginOfUnknownUserIsNotStored(t *testing.T) {
	generated := strings.Repeat("A7", 13)
	for _, test := range []struct {
		users      bool
		key, value string
		stored     bool
	}{
		{true, "login", "gone secret", false},
		{true, "any", "gone " + generated, false},
		{true, "any", "app " + generated, false},
		{true, "auth", "app wrong", false},
		{true, "event", "app logged in", true},
		{false, "login", "gone " + generated, false},
		{true, "greeting", "hello world", true},
		{true, "login", "enabled", true},
		{false, "login", "hello world", true},
		{false, "token", "Bearer " + generated, true},
	} {
		h, p := startAuthServer(t, nil)
		p.setAuthRequired(false)
		if !test.users {
			p.remove("app")
			p.remove("ops")
		}
		want := "CLIENT_ERROR authentication failure\r\nNOT_FOUND\r\n"
		if test.stored {
			want = "STORED\r\nDELETED\r\n"
		}
		c := h.dial(t)
		c.send(fmt.Sprintf("set %s 0 0 %d\r\n%s\r\ndelete %[1]s\r\nquit\r\n", test.key, len(test.value), test.value))
		c.wantThenEOF(want)
	}
}

// A client that sends noreply would not notice that its write was rejected.
func TestNoreplySetOfLoginKeyIsStored(t *testing.T) {
	h, p := startAuthServer(t, nil)
	p.setAuthRequired(false)
	c := h.dial(t)
	c.send("set login 0 0 8 noreply\r\nJane Doe\r\ndelete login\r\nquit\r\n")
	c.wantThenEOF("DELETED\r\n")
}

// Such values must not count as failed logins, which would lock the application's host out.
func TestValuesThatStartWithUsernameAreStored(t *testing.T) {
	h, p := startAuthServer(t, nil)
	p.setAuthRequired(false)
	for i := range 100 {
		c := h.dial(t)
		value := fmt.Sprintf("app viewed page %02d", i)
		c.send("set event 0 0 18 noreply\r\n" + value + "\r\nget event\r\nquit\r\n")
		c.wantThenEOF("VALUE event 0 18\r\n" + value + "\r\nEND\r\n")
	}
	c := h.dial(t)
	c.send("set any 0 0 8\r\napp word\r\ndelete any\r\nquit\r\n")
	c.wantThenEOF("STORED\r\nSERVER_ERROR not applied: user app may not write this key\r\n")
}
