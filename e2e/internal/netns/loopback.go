package netns

import (
	"io"
	"net"
	"path/filepath"
	"testing"

	"unkai/e2e/internal/harness"
)

// NewDefaultMember is like NewMember, but the node does not trust the network, and serves clients only on the loopback
// address of its host. The test reaches those ports through tunnels from its own loopback address.
func (n *Network) NewDefaultMember(t testing.TB, i int) *harness.Member {
	return &harness.Member{
		Process:       &harness.Process{Addr: n.openTunnel(t, i), HTTPAddr: n.openTunnel(t, i)},
		Dir:           filepath.Join(t.TempDir(), "data"),
		Peer:          n.HostIP(i) + ":21011",
		CommandPrefix: []string{"ip", "netns", "exec", n.HostName(i)},
	}
}

// openTunnel returns a loopback address whose connections lead to the same address on host i.
func (n *Network) openTunnel(t testing.TB, i int) string {
	addr := harness.FreeAddr(t)
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go relay(client, n.HostName(i), addr)
		}
	}()
	return addr
}

// relay passes any failure on by closing the client's connection.
func relay(client net.Conn, host, addr string) {
	defer client.Close()
	server, err := dialOn(host, addr)
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	}()
	_, _ = io.Copy(client, server)
}
