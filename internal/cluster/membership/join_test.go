package membership

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// A node that joins is not let in with a zone that would break a line, should it not have
// looked at that itself.
func TestAdmitLooksAtTheZone(t *testing.T) {
	var m Membership
	if _, err := m.admit(&joinQuestion{Node: topology.Node{ID: 1, Weight: 1, Zone: "a\nb"}}); err == nil || !strings.Contains(err.Error(), `invalid zone name "a\nb"`) {
		t.Error(err)
	}
}

// slow is a disk that takes a moment.
type slow struct{ nowhere }

func (slow) Save([]byte) error {
	time.Sleep(10 * time.Millisecond)
	return nil
}

// alone is a network without other nodes.
type alone struct{}

func (alone) Call(context.Context, unkai.NodeID, []byte) ([]byte, error) {
	return nil, errors.New("nobody is there")
}

// Those who ask while a topology is decided come with the next one, all of them; and one that may
// not come keeps nobody out.
func TestJoinsThatComeTogetherAreOneChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		top.Removed = []unkai.NodeID{99}
		own, err := manager.Open(manager.Config{
			Self: 1, TopologyFile: slow{}, PaxosFile: slow{}, Now: func() int64 { return time.Now().UnixMilli() },
			Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {}, Timeout: time.Second, Network: alone{},
		}, func() (topology.Topology, error) { return top, nil })
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = own.Close() }()
		var m Membership
		m.manager.Store(own)
		var all sync.WaitGroup
		for id := unkai.NodeID(60); id < 100; id++ {
			all.Go(func() {
				top, err := m.admit(&joinQuestion{Node: topology.Node{ID: id, Weight: 1}})
				if id == 99 {
					if err == nil {
						t.Error("a node that was removed is back")
					}
				} else if err != nil {
					t.Error(err)
				} else if _, ok := top.Node(id); !ok {
					t.Errorf("node %v is told of a topology without it", id)
				}
			})
		}
		all.Wait()
		if n := m.Topology(); len(n.Nodes) != 40 || n.Epoch > 3 || len(m.joining.nodes) > 0 {
			t.Errorf("%d nodes in epoch %d, %d wait", len(n.Nodes), n.Epoch, len(m.joining.nodes))
		}
	})
}

// told notes how questions were answered.
type told struct {
	sync.Mutex
	answers, refusals []string
}

func (a *told) SendResponse(_ *peer.Request, reply []byte, refused bool) {
	a.Lock()
	defer a.Unlock()
	if refused {
		a.refusals = append(a.refusals, string(reply))
	} else {
		a.answers = append(a.answers, string(reply))
	}
}

// However many nodes start again at once, the first manager that they ask has time for each, and for
// other questions meanwhile.
func TestManyWaitAtOneManager(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const many = 250
		m, p := joined(t, many+1)
		rpc.Method[int, bool]("same").Handle(m.cfg.RPC, func(unkai.NodeID, int) (bool, error) { return true, nil })
		before := m.Topology().Epoch
		var joins, others told
		for id := unkai.NodeID(2); id <= many+1; id++ {
			text, err := json.Marshal(map[string]any{string(joinMethod): joinQuestion{Node: topology.Node{ID: id, Weight: 1}, Rejoin: true, LostIncarnation: 1}})
			if err != nil {
				t.Fatal(err)
			}
			p.control.Serve(peer.NewRequest(id, peer.MsgControl, text, &joins))
		}
		p.control.Serve(peer.NewRequest(2, peer.MsgControl, []byte(`{"same":1}`), &others))
		synctest.Wait()
		if len(others.answers) != 1 {
			t.Error("another question waits for them")
		}
		time.Sleep(peer.DefaultCallTimeout)
		synctest.Wait()
		if len(joins.answers) != many || m.Topology().Epoch > before+2 {
			t.Errorf("%d of %d are let in by %d topologies, and others told %.3q", len(joins.answers), many, m.Topology().Epoch-before, joins.refusals)
		}
		m.cfg.RPC.Close()
		p.control.Serve(peer.NewRequest(2, peer.MsgControl, []byte(`{"join":{}}`), &others))
		if len(others.answers) != 1 || len(others.refusals) != 1 {
			t.Error("a node that stops lets others in")
		}
	})
}
