package e2e

import (
	"fmt"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// Before the upgrade is finished, a flush deletes the keys, so that a rollback cannot reveal them.
func TestFlushPrefixWithEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	forEachRelease(t, releases[4:5], func(t *testing.T, old string) {
		c, node := startSingleNode(t, old)
		c.storeKeys(node, "cache:1 session:1")
		conn := connect(t, c.startGateway(node.peer, "--flush-prefix", "cache:").process)
		conn.expectServed(t, "flush_all\r\n", "OK")
		if got := conn.mustRequest(t, "flush_all 5\r\n"); !strings.Contains(got, "not applied") {
			t.Errorf("a delayed flush got %s", got)
		}
		c.expectListing(node, "session:1")
	})
}

// A node of the previous release cannot delete a key on all replicas, so another replica does.
func TestDeletePrefixBesideEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	forEachRelease(t, releases[4:5], func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		c.growTo(4)
		node := c.members[3]
		c.changeCluster(node, "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
		var keys strings.Builder
		for i := range 100 {
			fmt.Fprint(&keys, " cart:", i)
		}
		c.storeKeys(node, "session:1"+keys.String())
		c.mustRunCLI(node, "delete", "--prefix", "cart:", "--yes")
		c.expectListing(node, "session:1")
	})
}
