package integration_test

import (
	"testing"

	"unkai/internal/node"
)

// A graceful shutdown does not affect the clients of other nodes: no operation fails or is in
// doubt.
func TestGracefulShutdownFailsNoRequests(t *testing.T) {
	runVirtualSmoke(t, func(t *testing.T) {
		dir, addr := t.TempDir(), stableAddr()
		disk := func(c *node.Config) { c.Store, c.Sync = node.StoreDisk, "off" }
		all := startCluster(t, 3, disk)
		for range 3 {
			last := startWith(t, func(c *node.Config) { disk(c); c.DataDir, c.Peer = dir, addr }, all[0].PeerAddr())
			addr = last.PeerAddr() // Restart at the address that the peers know
			awaitSettled(t, 4, append(all, last)...)
			clients := startBusyClients(t, all...)
			clients.awaitReplies(1000)
			stop(t, last)
			clients.awaitReplies(1000)
			clients.stop()
			if len(clients.failures) > 0 {
				t.Fatalf("failures among %d operations: %q", clients.replies.Load(), clients.failures)
			}
		}
	})
}
