package network

import (
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
)

// cartCluster is a cluster in which "cart:" is always-writable.
type cartCluster struct{ *harness.Cluster }

// newCartCluster starts each node in its own network namespace.
func newCartCluster(t *testing.T, nodes int) (cartCluster, *netns.Network) {
	c, network := &harness.Cluster{T: t, UseDefaultTimeout: true, Flags: []string{"--buckets", "64"}}, netns.New(t, nodes)
	network.StartNodes(c)
	c.ChangeCluster(c.Members[0], "namespace", "set", "cart:", "--r", "1", "--w", "2", "--yes")
	c.AwaitReady(c.Members[nodes-1])
	return cartCluster{c}, network
}

func (c cartCluster) clientOf(m *harness.Member) *memcache.Client {
	client := memcache.New(m.Addr)
	client.Timeout = harness.WaitTimeout
	c.T.Cleanup(func() { _ = client.Close() })
	return client
}

func (c cartCluster) check(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}
