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

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// The admitting node validates the zone too, because a newline in it would corrupt line-based
// output.
func TestJoinValidatesZone(t *testing.T) {
	m := connectParts(Config{})
	if _, err := m.admitter.admitNode(&joinMessage{Node: topology.Node{ID: 1, Weight: 1, Zone: "a\nb"}}); err == nil || !strings.Contains(err.Error(), `invalid zone name "a\nb"`) {
		t.Error(err)
	}
}

type slowFile struct{ discardFile }

func (slowFile) Save([]byte) error {
	time.Sleep(10 * time.Millisecond)
	return nil
}

func failCall(context.Context, kv.NodeID, []byte) ([]byte, error) {
	return nil, errors.New("no other nodes")
}

// Joins that arrive during a change share the next one. A rejected node does not block the others.
func TestConcurrentJoinsAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		top.Removed = []kv.NodeID{99}
		mgr, err := manager.Open(manager.Config{
			Self: 1, TopologyFile: slowFile{}, PaxosFile: slowFile{}, Now: func() int64 { return time.Now().UnixMilli() },
			Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {}, Timeout: time.Second, Call: failCall,
		}, func() (topology.Topology, error) { return top, nil })
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = mgr.Close() }()
		m := connectParts(Config{})
		m.manager.Store(mgr)
		m.opened.Store(mgr)
		var wg sync.WaitGroup
		for id := kv.NodeID(60); id < 100; id++ {
			wg.Go(func() {
				top, err := m.admitter.admitNode(&joinMessage{Node: topology.Node{ID: id, Weight: 1}})
				if id == 99 {
					if err == nil {
						t.Error("a removed node was admitted")
					}
				} else if err != nil {
					t.Error(err)
				} else if _, ok := top.Node(id); !ok {
					t.Errorf("node %v received a topology that lacks it", id)
				}
			})
		}
		wg.Wait()
		if n := m.Topology(); len(n.Nodes) != 40 || n.Epoch > 3 || len(m.admitter.joins.nodes) > 0 {
			t.Errorf("%d nodes in epoch %d, %d wait", len(n.Nodes), n.Epoch, len(m.admitter.joins.nodes))
		}
	})
}

type responseRecorder struct {
	sync.Mutex
	responses, rejections []string
}

func (r *responseRecorder) SendResponse(_ *peer.Request, reply []byte, rejected bool) {
	r.Lock()
	defer r.Unlock()
	if rejected {
		r.rejections = append(r.rejections, string(reply))
	} else {
		r.responses = append(r.responses, string(reply))
	}
}

// A manager handles the rejoins of a whole cluster without delaying other RPCs.
func TestManagerHandlesManyRejoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const many = 250
		m, p := newTestMember(t, many+1)
		rpc.Method[int, bool]("same").Handle(m.cfg.RPC, func(kv.NodeID, int) (bool, error) { return true, nil })
		before := m.Topology().Epoch
		var joins, others responseRecorder
		for id := kv.NodeID(2); id <= many+1; id++ {
			text, err := json.Marshal(map[string]any{string(joinMethod): joinMessage{Node: topology.Node{ID: id, Weight: 1}, Rejoin: true, LostIncarnation: 1}})
			if err != nil {
				t.Fatal(err)
			}
			p.control.Serve(peer.NewRequest(id, peer.MsgControl, text, &joins))
		}
		p.control.Serve(peer.NewRequest(2, peer.MsgControl, []byte(`{"same":1}`), &others))
		synctest.Wait()
		if len(others.responses) != 1 {
			t.Error("the rejoins delay another RPC")
		}
		synctest.Sleep(peer.DefaultCallTimeout)
		if len(joins.responses) != many || m.Topology().Epoch > before+2 {
			t.Errorf("%d of %d nodes were admitted in %d changes; rejections: %.3q", len(joins.responses), many, m.Topology().Epoch-before, joins.rejections)
		}
		m.cfg.RPC.Close()
		p.control.Serve(peer.NewRequest(2, peer.MsgControl, []byte(`{"join":{}}`), &others))
		if len(others.responses) != 1 || len(others.rejections) != 1 {
			t.Error("a stopping node accepted a join")
		}
	})
}
