package integration_test

import "testing"

func TestGatewayHidesShutdown(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedClusterAt(t, 0, 0, 0)
		clients := startBusyClientsOn(t, 10, func(i int) *client { return dialAddr(t, c.gateways[i%numZones].ClientAddr()) })
		clients.awaitReplies(500)
		stop(t, c.nodes[0])
		clients.awaitReplies(500)
		if clients.stop(); len(clients.failures) > 0 {
			t.Errorf("failures among %d operations: %q", clients.replies.Load(), clients.failures)
		}
	})
}
