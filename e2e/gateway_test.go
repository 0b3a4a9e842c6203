package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// gateway starts one that is told of some nodes, with a key if there is one, and waits until
// it serves.
func (c *cluster) gateway(join string, args ...string) *member {
	c.t.Helper()
	m := &member{}
	addr, web := freeAddr(c.t), freeAddr(c.t)
	m.process = launch(c.t, "gateway", built(c.t), append([]string{"gateway", "--join", join, "--listen", addr, "--http", web, unhurriedly}, args...)...)
	m.addr, m.http = addr, web
	m.awaitServing(c.t)
	return m
}

// Clients of a gateway do not notice that nodes stop, start, join and leave; when one is
// killed, what was under way there may be in doubt, and nothing else.
func TestAGatewayHidesWhatNodesDo(t *testing.T) {
	timed(t)
	c := &cluster{t: t}
	c.grow(3)
	g := c.gateway(c.members[1].peer)
	at := []string{g.addr}
	c.tells(c.members[0], "gateways: 1", "nodes")
	// Each client has one operation under way when the coordinator of its key changes, or when
	// a machine that stands still has nodes take each other for dead.
	hidden := func(name string, doubts int64, disturb func()) {
		if r := c.judged(0, at, disturb); r.NotApplied > 0 || r.InDoubt > doubts {
			missedDeadline(t, "%s: %+v, the last: %v", name, r.Counts, r.LastErr)
		}
	}
	hidden("a node is stopped and started", 12, func() {
		c.members[1].signal(t, syscall.SIGTERM)
		c.members[1].awaitExit(t)
		c.run(1, "")
		c.settled(3)
	})
	hidden("a node is killed", 12, func() {
		c.members[2].kill(t)
		c.run(2, "")
		c.settled(3)
	})
	hidden("a node joins", 12, func() { c.grow(4) })
	hidden("a node leaves", 12, func() { c.does(c.members[0], "detach", c.members[1].peer, "--yes", "--wait") })
	g.signal(t, syscall.SIGTERM)
	if code := g.awaitExit(t); code != 0 {
		t.Errorf("the gateway ended with %d", code)
	}
}

// A gateway needs the key that is made for it, and a prefix parts applications.
func TestAGatewayHasAKeyAndAPrefix(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	secret, key := filepath.Join(dir, "peer.key"), filepath.Join(dir, "gateway.key")
	if err := os.WriteFile(secret, []byte("a secret of sixteen bytes or more\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t}
	out, err := exec.Command(built(t), "gateway", "key", "--peer-key", secret).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := os.WriteFile(key, out, 0o600); err != nil {
		t.Fatal(err)
	}
	peer := freeAddr(t)
	node := newServe(t, "memory", "--peer-key", secret, "--peer", peer).start(t)
	shop, other := c.gateway(peer, "--key", key, "--prefix", "shop:"), c.gateway(peer, "--key", key)
	connect(t, shop.process).served(t, "set k 0 0 1\r\n1\r\n", "STORED")
	connect(t, other.process).served(t, "get k shop:k\r\n", "VALUE shop:k 0 1\n1\nEND")
	connect(t, node).served(t, "get shop:k\r\n", "VALUE shop:k 0 1\n1\nEND")
	w := connect(t, shop.process)
	w.served(t, "mg k v k\r\n", "VA 1 kk\n1")
	w.served(t, "get "+strings.Repeat("x", 246)+"\r\n", "CLIENT_ERROR bad command line format")
	binary := connect(t, shop.process)
	request := packet{op: 0x0c, key: "k"}.append(nil) // with the key
	if _, err := binary.Write(packet{op: 0x1d, extras: uint32s(0), key: strings.Repeat("x", 246)}.append(request)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []packet{{op: 0x0c, extras: uint32s(0), key: "k", value: "1"}, {op: 0x1d, status: 4, value: "Invalid arguments"}} {
		got, err := readPacket(binary.r)
		if got.cas = 0; got != want || err != nil {
			t.Errorf("%+v and %v, want %+v", got, err, want)
		}
	}
	asksForNames(t, c, &member{process: node}, shop)
}

// asksForNames checks that a gateway with the prefix shop: hears who may do what with whole keys.
func asksForNames(t *testing.T, c *cluster, node, shop *member) {
	t.Helper()
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("word\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{"add ops --can operate", "add app --prefix shop:cart: --password-file " + password, "require --yes"} {
		if out, err := c.unkai(node, append([]string{"user"}, strings.Fields(command)...)...); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
	for _, ask := range []struct{ request, want string }{
		{"mn\r\n", "CLIENT_ERROR unauthenticated\r\n"},
		{
			"set any 0 0 8\r\napp word\r\nset cart:1 0 0 1\r\n1\r\ndelete k\r\n",
			"STORED\r\nSTORED\r\nSERVER_ERROR not applied: user app may not write this key\r\n",
		},
	} {
		eventually(t, "the gateway heeds users", func() error {
			w, err := dial(shop.process)
			if err != nil {
				return err
			}
			defer w.Close()
			if _, err := io.WriteString(w, ask.request+"quit\r\n"); err != nil {
				return err
			}
			if got, err := io.ReadAll(w.r); string(got) != ask.want {
				return fmt.Errorf("%q, %w", got, err)
			}
			return nil
		})
	}
}
