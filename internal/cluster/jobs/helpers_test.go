package jobs

import (
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// fakeNodes implements Nodes. Its nodes have no clients.
type fakeNodes struct {
	names           map[kv.NodeID]string
	reachable, full map[kv.NodeID]bool
	peers           map[kv.NodeID]string
}

func (c fakeNodes) IsReachable(id kv.NodeID) bool { return c.reachable[id] }

func (c fakeNodes) HostName(id kv.NodeID) string { return c.names[id] }
func (c fakeNodes) PeerAddr(id kv.NodeID) string { return c.peers[id] }

func (c fakeNodes) IsFull(id kv.NodeID) bool { return c.full[id] }

func (fakeNodes) StoreFaults() api.ClusterFaults { return nil }

func (fakeNodes) ClientCount(kv.NodeID) int64 { return 0 }

// newApplier returns a function that seals a topology and stores it in top, or fails the test.
func newApplier(t *testing.T, top *topology.Topology) func(topology.Topology, error) {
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
