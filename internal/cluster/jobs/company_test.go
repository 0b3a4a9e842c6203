package jobs

import (
	"testing"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// company are nodes of which some are there, and some full. They have no clients.
type company struct {
	here, full map[unkai.NodeID]bool
	peers      map[unkai.NodeID]string
}

func (c company) IsReachable(id unkai.NodeID) bool { return c.here[id] }

func (c company) PeerAddr(id unkai.NodeID) string { return c.peers[id] }

func (c company) IsFull(id unkai.NodeID) bool { return c.full[id] }

func (company) ClientCount(unkai.NodeID) int64 { return 0 }

// offline is a network on which every call fails.
type offline struct{ peer.Network }

func (offline) Handle(peer.Kind, peer.Handler) {}

func (offline) Call(_ unkai.NodeID, c *peer.Call) {
	c.Err = peer.ErrUnreachable
	c.Done.CallDone(c)
}

// becoming is what makes a topology the next one, sealed, if there is no error.
func becoming(t *testing.T, top *topology.Topology) func(topology.Topology, error) {
	return func(next topology.Topology, err error) {
		t.Helper()
		if err == nil {
			err = next.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		*top = next
	}
}
