package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// Before the upgrade is finished, a flush deletes the keys, so that a rollback cannot reveal them.
func TestFlushPrefixWithEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.All[4:5], func(t *testing.T, old string) {
		c, node := startSingleNode(t, old)
		c.StoreKeys(node, "cache:1 session:1")
		conn := harness.Connect(t, c.StartGateway(node.Peer, "--flush-prefix", "cache:").Process)
		conn.ExpectServed(t, "flush_all\r\n", "OK")
		if got := conn.MustRequest(t, "flush_all 5\r\n"); !strings.Contains(got, "not applied") {
			t.Errorf("a delayed flush got %s", got)
		}
		c.ExpectListing(node, "session:1")
	})
}

// A node of the previous release cannot delete a key on all replicas, so another replica does.
func TestDeletePrefixBesideEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.All[4:5], func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		c.GrowTo(4)
		node := c.Members[3]
		c.ChangeCluster(node, "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
		var keys strings.Builder
		for i := range 100 {
			fmt.Fprint(&keys, " cart:", i)
		}
		c.StoreKeys(node, "session:1"+keys.String())
		c.MustRunCLI(node, "delete", "--prefix", "cart:", "--yes")
		c.ExpectListing(node, "session:1")
	})
}
