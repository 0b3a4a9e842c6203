package bucketrpc

import (
	"testing"
	"time"

	"unkai"
	"unkai/internal/core/peers"
	"unkai/internal/test/peertest"
)

type responseCounter struct {
	noThrottle
	responses int
}

func (r *responseCounter) RecordResponse(time.Duration, bool) { r.responses++ }

func TestUnreachableNodeIsNotSlowReceiver(t *testing.T) {
	for reachable, want := range map[bool]int{false: 0, true: 1} {
		counter := new(responseCounter)
		isDown := func(unkai.NodeID) bool { return !reachable }
		c := &Client{Throttle: counter, Peers: peertest.PeersWith(2, peers.Down, isDown)}
		if c.RecordResponse(2, time.Minute, false); counter.responses != want {
			t.Errorf("reachable %v: recorded %d responses, want %d", reachable, counter.responses, want)
		}
	}
}
