package cluster

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
)

// A gateway hides node restarts, joins and removals from its clients. Only requests in flight at a
// killed node may be in doubt.
func TestGatewayHidesNodeChanges(t *testing.T) {
	harness.RequireIdleMachine(t)
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	g := c.StartGateway(c.Members[1].Peer)
	endpoints := []string{g.Addr}
	c.AwaitCLIOutput(c.Members[0], "gateways: 1", "nodes")
	expectHidden := func(name string, maxInDoubt int64, injectFaults func()) {
		if r := c.CheckLinearizable(0, endpoints, injectFaults); r.NotApplied > 0 || r.InDoubt > maxInDoubt {
			t.Errorf("%s: %+v, last error: %v", name, r.Counts, r.LastErr)
		}
	}
	expectHidden("a node is stopped and started", 0, func() {
		c.Members[1].SendSignal(t, syscall.SIGTERM)
		c.Members[1].AwaitExit(t)
		c.StartNode(1, "")
		c.AwaitStable(3)
	})
	expectHidden("a node is killed", 12, func() {
		c.Members[2].Kill(t)
		c.StartNode(2, "")
		c.AwaitStable(3)
	})
	expectHidden("a node joins", 0, func() { c.GrowTo(4) })
	expectHidden("a node leaves", 0, func() { c.ChangeCluster(c.Members[0], "detach", c.Members[1].Peer, "--yes", "--wait") })
	g.SendSignal(t, syscall.SIGTERM)
	if code := g.AwaitExit(t); code != 0 {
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
	c := &harness.Cluster{T: t}
	out, err := exec.Command(harness.BinaryPath(t), "gateway", "key", "--peer-key", secret).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := os.WriteFile(key, out, 0o600); err != nil {
		t.Fatal(err)
	}
	peer := harness.FreeAddr(t)
	node := harness.NewServerConfig(t, "memory", "--peer-key", secret, "--peer", peer).Start(t)
	shop, other := c.StartGateway(peer, "--key", key, "--prefix", "shop:"), c.StartGateway(peer, "--key", key)
	harness.Connect(t, shop.Process).ExpectServed(t, "set k 0 0 1\r\n1\r\n", "STORED")
	harness.Connect(t, other.Process).ExpectServed(t, "get k shop:k\r\n", "VALUE shop:k 0 1\n1\nEND")
	harness.Connect(t, node).ExpectServed(t, "get shop:k\r\n", "VALUE shop:k 0 1\n1\nEND")
	conn := harness.Connect(t, shop.Process)
	conn.ExpectServed(t, "mg k v k\r\n", "VA 1 kk\n1")
	conn.ExpectServed(t, "get "+strings.Repeat("x", 246)+"\r\n", "CLIENT_ERROR bad command line format")
	binary := harness.Connect(t, shop.Process)
	request := harness.Packet{Op: 0x0c, Key: "k"}.AppendTo(nil) // GetK, whose reply includes the key
	if _, err := binary.Write(harness.Packet{Op: 0x1d, Extras: harness.EncodeExtras(0), Key: strings.Repeat("x", 246)}.AppendTo(request)); err != nil {
		t.Fatal(err)
	}
	for _, want := range []harness.Packet{{Op: 0x0c, Extras: harness.EncodeExtras(0), Key: "k", Value: "1"}, {Op: 0x1d, Status: 4, Value: "Invalid arguments"}} {
		got, err := harness.ReadPacket(binary.Reader)
		if got.CAS = 0; got != want || err != nil {
			t.Errorf("%+v and %v, want %+v", got, err, want)
		}
	}
	checkGatewayAuth(t, c, &harness.Member{Process: node}, shop)
}

// checkGatewayAuth checks that a gateway with the prefix "shop:" requires authentication, and
// applies permissions to keys that include the prefix.
func checkGatewayAuth(t *testing.T, c *harness.Cluster, node, shop *harness.Member) {
	t.Helper()
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("word\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{"add ops --can operate", "add app --prefix shop:cart: --password-file " + password, "require --yes"} {
		if out, err := c.RunCLI(node, append([]string{"user"}, strings.Fields(command)...)...); err != nil {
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
		harness.Eventually(t, "the gateway enforces permissions", func() error {
			conn, err := harness.Dial(shop.Process)
			if err != nil {
				return err
			}
			defer conn.Close()
			if _, err := io.WriteString(conn, step.request+"quit\r\n"); err != nil {
				return err
			}
			if got, err := io.ReadAll(conn.Reader); string(got) != step.want {
				return fmt.Errorf("%q, %w", got, err)
			}
			return nil
		})
	}
}
