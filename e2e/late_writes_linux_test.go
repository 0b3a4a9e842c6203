package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// A prefix is deleted while a node is partitioned. That node's earlier writes disappear, and its later
// ones survive, also across its crash.
func TestWritesAfterMissedPrefixDeleteSurvive(t *testing.T) {
	requireFullTier(t)
	const nodes = 3
	c, network := &cluster{t: t, useDefaultTimeout: true}, newNetwork(t, nodes)
	for i := range nodes {
		ip := network.hostIP(i)
		c.members = append(c.members, &member{
			process:       &process{addr: ip + ":21211", httpAddr: ip + ":21080"},
			dir:           t.TempDir() + "/data",
			peer:          ip + ":21011",
			commandPrefix: network.execPrefix(i),
		})
		c.startNode(i, c.members[0].peer)
	}
	c.awaitStable(nodes)
	first, isolated := c.members[0], c.members[2]
	c.changeCluster(first, "namespace", "set", "cart:", "--r", "1", "--w", "2", "--yes")
	c.awaitReady(isolated)
	storeKeys := func(keys string) { // A rawConn also reads a strong key, which the isolated node cannot
		for key := range strings.FieldsSeq(keys) {
			c.mustRunCLI(isolated, "set", key, "1")
		}
	}
	storeKeys("cart:1 cart:2 cart:replicated")
	network.setPartition(t, linksBetween([]int{2}, []int{0, 1})...)
	storeKeys("cart:3 cart:unreplicated")
	c.mustRunCLI(first, "delete", "--prefix", "cart:", "--yes")
	const later = "cart:1 cart:2 cart:3 cart:4"
	storeKeys(later)
	isolated.kill(t)
	network.setPartition(t)
	c.startNode(2, "")
	c.awaitStable(nodes)
	c.awaitReplicasEqual()
	c.expectListing(first, later)
	eventually(t, "only the later writes use space", func() error {
		if items := connect(t, isolated.process).readStat(t, "curr_items"); items != "4" {
			return fmt.Errorf("%s items", items)
		}
		return nil
	})
}
