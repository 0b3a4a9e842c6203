package join

import (
	"encoding/json"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/test/peertest"
)

// The admitting node validates the zone too, because a newline in it would corrupt line-based
// output.
func TestJoinValidatesZone(t *testing.T) {
	m := newSoleManager(t, 1)
	_, err := m.admitter.admitNode(&Request{Node: topology.Node{ID: 1, Weight: 1, Zone: "a\nb"}})
	if err == nil || !strings.Contains(err.Error(), `invalid zone name "a\nb"`) {
		t.Error(err)
	}
}

// Joins that arrive during a change share the next one. A rejected node does not block the others.
func TestConcurrentJoinsAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		top.Removed = []kv.NodeID{99}
		m := openMember(t, top)
		var wg sync.WaitGroup
		for id := kv.NodeID(60); id < 100; id++ {
			wg.Go(func() {
				top, err := m.admitter.admitNode(&Request{Node: topology.Node{ID: id, Weight: 1}})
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
		if n := m.Topology(); len(n.Nodes) != 40 || n.Epoch > 3 || len(m.admitter.joins.list()) > 0 {
			t.Errorf("%d nodes in epoch %d, %d wait", len(n.Nodes), n.Epoch, len(m.admitter.joins.list()))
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
		m := newSoleManager(t, many+1)
		p := &controlRecorder{Network: peertest.New(peertest.Node{})}
		endpoint := rpc.NewEndpoint(1, p)
		m.admitter.Handle(endpoint)
		rpc.Method[int, bool]("same").Handle(endpoint, func(kv.NodeID, int) (bool, error) { return true, nil })
		before := m.Topology().Epoch
		var joins, others responseRecorder
		for id := kv.NodeID(2); id <= many+1; id++ {
			req := Request{Node: topology.Node{ID: id, Weight: 1}, Rejoin: true, LostIncarnation: 1}
			text, err := json.Marshal(map[string]any{string(joinMethod): req})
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
		endpoint.Close()
		p.control.Serve(peer.NewRequest(2, peer.MsgControl, []byte(`{"join":{}}`), &others))
		if len(others.responses) != 1 || len(others.rejections) != 1 {
			t.Error("a stopping node accepted a join")
		}
	})
}

// A node must not join on behalf of another, which would change that node's weight.
func TestJoinForAnotherNodeIsRejected(t *testing.T) {
	a := NewAdmitter(nonMember{})
	req := Request{Node: topology.Node{ID: 2, Weight: 9}}
	if _, err := a.onJoin(3, req); err == nil || !strings.Contains(err.Error(), "join request for another node") {
		t.Error(err)
	}
	if _, err := a.onJoin(2, req); err == nil || !strings.Contains(err.Error(), "the contacted node is not a member") {
		t.Error(err)
	}
}

// Nodes of the first release send and understand these encodings.
func TestMessagesKeepTheirEncoding(t *testing.T) {
	const encodedNode = `{"node":{"id":161,"incarnation":0,"seat":0,"state":"recognised","weight":2,"zone":"z"},`
	node := topology.Node{ID: 161, Weight: 2, Zone: "z"}
	for want, message := range map[string]any{
		encodedNode + `"reborn":true}`:     &Request{Node: node, Rejoin: true},
		encodedNode + `"never":"removed"}`: &response{Node: node, RejectReason: "removed"},
	} {
		if text, err := json.Marshal(message); err != nil || string(text) != want {
			t.Errorf("got %s (%v), want %s", text, err, want)
		}
		decoded := reflect.New(reflect.TypeOf(message).Elem()).Interface()
		if err := json.Unmarshal([]byte(want), decoded); err != nil || !reflect.DeepEqual(decoded, message) {
			t.Errorf("got %+v (%v), want %+v", decoded, err, message)
		}
	}
}
