package peer_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// Hedged reads depend on Silence, so it must also be accurate if the last input was a ping.
func TestSilenceCountsFromLastInput(t *testing.T) {
	const frozenFor, resolution = 100 * time.Millisecond, 20 * time.Millisecond
	const maxIdle = 500 * time.Millisecond // Twice the ping interval
	for round := range 60 {                // Each node is frozen at every phase of the ping interval
		synctest.Test(t, func(t *testing.T) {
			n := newPipeNetwork()
			hosts := []*pipeHost{n.addHost("a"), n.addHost("b")}
			transports := []*peer.Transport{startOnHost(t, hosts[0], 1, nil), startOnHost(t, hosts[1], 2, nil)}
			transports[0].SetAddr(2, "b")
			transports[1].SetAddr(1, "a")
			time.Sleep(5*time.Second + time.Duration(round/2)*10*time.Millisecond)
			frozen := round % 2
			hosts[frozen].freeze()
			defer hosts[frozen].thaw()
			time.Sleep(frozenFor)
			if d, connected := transports[1-frozen].Silence(kv.NodeID(frozen + 1)); !connected || d < frozenFor-resolution || d > frozenFor+maxIdle {
				t.Errorf("round %d: got silence %v (connected: %t) after a freeze of %v", round, d, connected, frozenFor)
			}
		})
	}
}
