package jobs

import (
	"context"
	"errors"
	"testing"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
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

func (company) FetchLoads(_ context.Context, top *topology.Topology) []topology.NodeLoad {
	return make([]topology.NodeLoad, len(top.Nodes))
}

func (company) ThrottledNodes(context.Context, *topology.Topology) []api.ThrottledNode { return nil }

func (company) Call(context.Context, unkai.NodeID, string, any, any) error {
	return errors.New("nobody is asked")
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
