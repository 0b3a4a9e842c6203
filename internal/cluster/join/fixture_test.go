package join

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"testing"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/test/managertest"
	"unkai/internal/test/peertest"
)

// member is the only manager of a cluster.
type member struct {
	*manager.Manager
	admitter *Admitter
}

func (*member) InServiceFunc(*topology.Topology) func(kv.NodeID) bool {
	return func(kv.NodeID) bool { return true }
}

func (m *member) incarnation(id kv.NodeID) kv.Incarnation {
	n, _ := m.Topology().Node(id)
	return n.Incarnation
}

// newSoleManager returns node 1 of a cluster with the given number of nodes.
func newSoleManager(t *testing.T, nodes kv.NodeID) *member {
	t.Helper()
	top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	for id := kv.NodeID(2); id <= nodes; id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	return openMember(t, top)
}

func openMember(t *testing.T, top topology.Topology) *member {
	t.Helper()
	mgr, err := managertest.Open(manager.Config{
		Self: 1, TopologyFile: slowFile{}, PaxosFile: slowFile{}, Now: func() int64 { return time.Now().UnixMilli() },
		Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {}, Timeout: time.Second, Call: failCall,
	}, func() (topology.Topology, error) { return top, nil })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mgr.Close() })
	m := &member{Manager: mgr}
	m.admitter = NewAdmitter(m)
	return m
}

type nonMember struct{ Cluster }

func (nonMember) Topology() *topology.Topology { return nil }

type slowFile struct{}

func (slowFile) Load() ([]byte, error) { return nil, fs.ErrNotExist }

func (slowFile) Save([]byte) error {
	time.Sleep(10 * time.Millisecond)
	return nil
}

func failCall(context.Context, kv.NodeID, []byte) ([]byte, error) {
	return nil, errors.New("no other nodes")
}

// controlRecorder is a network that records the handler of the RPCs.
type controlRecorder struct {
	*peertest.Network
	control peer.Handler
}

func (r *controlRecorder) Handle(_ peer.Kind, h peer.Handler) { r.control = h }
