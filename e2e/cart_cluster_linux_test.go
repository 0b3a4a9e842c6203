package e2e

import (
	"testing"

	"github.com/bradfitz/gomemcache/memcache"
)

// cartCluster is a cluster in which "cart:" is always-writable.
type cartCluster struct{ *cluster }

// newCartCluster starts each node in its own network namespace.
func newCartCluster(t *testing.T, nodes int) (cartCluster, *network) {
	c, network := &cluster{t: t, useDefaultTimeout: true, flags: []string{"--buckets", "64"}}, newNetwork(t, nodes)
	network.startNodes(c)
	c.changeCluster(c.members[0], "namespace", "set", "cart:", "--r", "1", "--w", "2", "--yes")
	c.awaitReady(c.members[nodes-1])
	return cartCluster{c}, network
}

func (c cartCluster) clientOf(m *member) *memcache.Client {
	client := memcache.New(m.addr)
	client.Timeout = waitTimeout
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

func (c cartCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
