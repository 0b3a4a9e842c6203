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

// A gateway hides node restarts, joins and removals from its clients. Only requests in flight at a
// killed node may be in doubt.
func TestGatewayHidesNodeChanges(t *testing.T) {
	requireIdleMachine(t)
	c := &cluster{t: t}
	c.growTo(3)
	g := c.startGateway(c.members[1].peer)
	endpoints := []string{g.addr}
	c.awaitCLIOutput(c.members[0], "gateways: 1", "nodes")
	expectHidden := func(name string, maxInDoubt int64, injectFaults func()) {
		if r := c.checkLinearizable(0, endpoints, injectFaults); r.NotApplied > 0 || r.InDoubt > maxInDoubt {
			t.Errorf("%s: %+v, last error: %v", name, r.Counts, r.LastErr)
		}
	}
	expectHidden("a node is stopped and started", 0, func() {
		c.members[1].sendSignal(t, syscall.SIGTERM)
		c.members[1].awaitExit(t)
		c.startNode(1, "")
		c.awaitStable(3)
	})
	expectHidden("a node is killed", 12, func() {
		c.members[2].kill(t)
		c.startNode(2, "")
		c.awaitStable(3)
	})
	expectHidden("a node joins", 0, func() { c.growTo(4) })
	expectHidden("a node leaves", 0, func() { c.changeCluster(c.members[0], "detach", c.members[1].peer, "--yes", "--wait") })
	g.sendSignal(t, syscall.SIGTERM)
	if code := g.awaitExit(t); code != 0 {
		t.Errorf("the gateway exited with code %d", code)
	}
}

// A gateway authenticates with a key derived from the peer key, and its prefix isolates
// applications.
func TestGatewayKeyAndPrefix(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	secret, key := filepath.Join(dir, "peer.key"), filepath.Join(dir, "gateway.key")
	if err := os.WriteFile(secret, []byte("a secret of sixteen bytes or more\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t}
	out, err := exec.Command(binaryPath(t), "gateway", "key", "--peer-key", secret).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := os.WriteFile(key, out, 0o600); err != nil {
		t.Fatal(err)
	}
	peer := freeAddr(t)
	node := newServerConfig(t, "memory", "--peer-key", secret, "--peer", peer).start(t)
	shop, other := c.startGateway(peer, "--key", key, "--prefix", "shop:"), c.startGateway(peer, "--key", key)
	connect(t, shop.process).expectServed(t, "set k 0 0 1\r\n1\r\n", "STORED")
	connect(t, other.process).expectServed(t, "get k shop:k\r\n", "VALUE shop:k 0 1\n1\nEND")
	connect(t, node).expectServed(t, "get shop:k\r\n", "VALUE shop:k 0 1\n1\nEND")
	conn := connect(t, shop.process)
	conn.expectServed(t, "mg k v k\r\n", "VA 1 kk\n1")
	conn.expectServed(t, "get "+strings.Repeat("x", 246)+"\r\n", "CLIENT_ERROR bad command line format")
	binary := connect(t, shop.process)
	request := packet{op: 0x0c, key: "k"}.appendTo(nil) // GetK, whose reply includes the key
	if _, err := binary.Write(packet{op: 0x1d, extras: encodeExtras(0), key: strings.Repeat("x", 246)}.appendTo(request)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []packet{{op: 0x0c, extras: encodeExtras(0), key: "k", value: "1"}, {op: 0x1d, status: 4, value: "Invalid arguments"}} {
		got, err := readPacket(binary.r)
		if got.cas = 0; got != want || err != nil {
			t.Errorf("%+v and %v, want %+v", got, err, want)
		}
	}
	checkGatewayAuth(t, c, &member{process: node}, shop)
}

// checkGatewayAuth checks that a gateway with the prefix "shop:" requires authentication, and
// applies permissions to keys that include the prefix.
func checkGatewayAuth(t *testing.T, c *cluster, node, shop *member) {
	t.Helper()
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("word\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{"add ops --can operate", "add app --prefix shop:cart: --password-file " + password, "require --yes"} {
		if out, err := c.runCLI(node, append([]string{"user"}, strings.Fields(command)...)...); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
	for _, step := range []struct{ request, want string }{
		{"mn\r\n", "CLIENT_ERROR unauthenticated\r\n"},
		{
			"set any 0 0 8\r\napp word\r\nset cart:1 0 0 1\r\n1\r\ndelete k\r\n",
			"STORED\r\nSTORED\r\nSERVER_ERROR not applied: user app may not write this key\r\n",
		},
	} {
		eventually(t, "the gateway enforces permissions", func() error {
			conn, err := dial(shop.process)
			if err != nil {
				return err
			}
			defer conn.Close()
			if _, err := io.WriteString(conn, step.request+"quit\r\n"); err != nil {
				return err
			}
			if got, err := io.ReadAll(conn.r); string(got) != step.want {
				return fmt.Errorf("%q, %w", got, err)
			}
			return nil
		})
	}
}
