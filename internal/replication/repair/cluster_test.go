package repair_test

import (
	"testing"

	"unkai/internal/store"
	"unkai/internal/test/nodetest"
)

// cluster adds repair helpers to nodetest.Cluster.
type cluster struct{ *nodetest.Cluster }

func newCluster(t testing.TB, size, buckets int, wrap ...func(store.Engine) store.Engine) *cluster {
	t.Helper()
	return &cluster{nodetest.New(t, size, buckets, wrap...)}
}

func (c *cluster) runPass(t testing.TB) {
	t.Helper()
	for _, n := range c.Nodes {
		if !n.Unreachable.Load() {
			n.Pass(t.Context())
		}
	}
}
