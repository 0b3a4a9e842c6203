package redis

import (
	"fmt"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// The comparisons in internal/server/redis have no other replica to wait for, and forward no request. This one
// sends the same kinds of request to each node of a cluster and to a gateway.
func TestRepliesOfClusterMatchRedis(t *testing.T) {
	t.Parallel()
	for name, isGrouped := range map[string]bool{"plain": false, "hash-tags": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			reference := redistest.Dial(t, testenv.StartRedis(t))
			nonAtomic := fmt.Sprint("--redis-non-atomic=", !isGrouped)
			c, addrs := startRedisCluster(t, "--buckets", "16", nonAtomic)
			if isGrouped {
				c.MustRunCLI(c.Members[0], "namespace", "set", "", "--hash-tags")
			}
			gatewayAddr := harness.FreeAddr(t)
			gateway := c.StartGateway(c.Members[0].Peer, "--redis", gatewayAddr, nonAtomic)
			gateway.AwaitLog(t, `"msg":"serving"`)
			comparison := redistest.Comparison{Seed: harness.Seed(t), IsGrouped: isGrouped, OmitsCollections: !testenv.IsThorough()}
			for _, addr := range append(addrs, gatewayAddr) {
				comparison.Run(t, redistest.Dial(t, addr), reference)
				comparison.Seed++
			}
		})
	}
}
