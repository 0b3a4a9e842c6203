package handover

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/peers"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

// cluster holds three tables. The test delivers their messages in any order.
type cluster struct {
	t        *testing.T
	top      topology.Topology
	tables   [4]*Table // By node ID
	down     [4]bool
	busy     [4]bool
	slow     [4][4]bool // By observer and subject
	messages []func(err error)
	calls    int
}

type endpoint struct {
	*peertest.Network
	cluster *cluster
	self    unkai.NodeID
}

func (e endpoint) IsAlive(id unkai.NodeID) bool { return !e.cluster.down[id] }

func (e endpoint) Call(to unkai.NodeID, call *peer.Call) {
	c := e.cluster
	c.calls++
	c.messages = append(c.messages, func(err error) {
		if call.Err = err; err != nil {
			call.Done.CallDone(call)
			return
		}
		c.tables[to].Serve(peer.NewRequest(e.self, call.Kind, call.Body, responder{c, call}))
	})
}

type responder struct {
	cluster *cluster
	call    *peer.Call
}

func (r responder) SendResponse(_ *peer.Request, reply []byte, _ bool) {
	r.cluster.messages = append(r.cluster.messages, func(error) {
		r.call.Reply = reply
		r.call.Done.CallDone(r.call)
	})
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, top: topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})}
	for id := unkai.NodeID(1); id <= 3; id++ {
		c.tables[id] = New(Config{
			Self:     id,
			Network:  endpoint{new(peertest.Network), c, id},
			Topology: func() *topology.View { return &c.top.View },
			Peers: peertest.Peers(3, func(other unkai.NodeID) peers.Peer {
				if c.down[other] && other != id {
					return peers.Peer{State: peers.Down}
				}
				return peers.Peer{State: peertest.StateIf(c.slow[id][other], peers.Slow), Busy: c.busy[other]}
			}),
			Timeout: time.Second,
		})
	}
	return c
}

func (c *cluster) deliver(i int, err error) {
	m := c.messages[i]
	c.messages = slices.Delete(c.messages, i, i+1)
	m(err)
}

func (c *cluster) deliverAll() {
	for len(c.messages) > 0 {
		c.deliver(0, nil)
	}
}

type round struct {
	Turn
	node      unkai.NodeID
	isRunning bool
}

func (r *round) OnTurn() { r.isRunning = true }

var testRoute = &topology.Route{
	Members: []unkai.NodeID{1, 2, 3},
	Write:   quorum.Rule{Current: quorum.Group{Members: quorum.FirstN(3), Required: 2}},
}

func (c *cluster) startRound(id unkai.NodeID) *round { return c.startRoundIn(id, nil) }

func (c *cluster) startRoundIn(id unkai.NodeID, ns *topology.Namespace) *round {
	r := &round{node: id}
	isHeld, err := c.tables[id].Acquire(&r.Turn, &c.top.View, topology.Place{Route: testRoute, Namespace: ns}, r)
	if err != nil {
		c.t.Fatal(err)
	}
	r.isRunning = r.isRunning || isHeld
	return r
}

// expectRunning delivers all messages, and checks the state of a round.
func (c *cluster) expectRunning(r *round, want bool) *round {
	c.t.Helper()
	if c.deliverAll(); r.isRunning != want {
		c.t.Fatalf("the round of node %d runs: %t, want %t", r.node, r.isRunning, want)
	}
	return r
}

// In any order of messages, only one node runs rounds, and every round runs.
func TestRoundsOfTwoNodesNeverOverlap(t *testing.T) {
	for seed := range uint64(500) {
		c, rng := newCluster(t), rand.New(rand.NewPCG(seed, 0))
		var rounds []*round
		for left := 40; left > 0 || len(rounds) > 0; {
			running := slices.IndexFunc(rounds, func(r *round) bool { return r.isRunning })
			if running >= 0 && slices.ContainsFunc(rounds, func(r *round) bool { return r.isRunning && r.node != rounds[running].node }) {
				t.Fatalf("seed %d: two nodes run rounds", seed)
			}
			switch roll := rng.IntN(8); {
			case running < 0 && len(c.messages) == 0 && len(rounds) > 0:
				t.Fatalf("seed %d: all rounds wait", seed)
			case roll == 0 && left > 0:
				left--
				rounds = append(rounds, c.startRound(unkai.NodeID(1+rng.IntN(3))))
			case roll < 3 && running >= 0:
				rounds[running].Release()
				rounds = slices.Delete(rounds, running, running+1)
			case len(c.messages) > 0:
				c.deliver(rng.IntN(len(c.messages)), nil)
			}
		}
	}
}

func TestBusyCoordinatorHandsOverWithItsBallots(t *testing.T) {
	c := newCluster(t)
	c.expectRunning(c.startRound(1), true).Release()
	first := c.startRound(1)
	if !first.isRunning || c.calls != 2 {
		t.Fatalf("two rounds have sent %d requests, want 2", c.calls)
	}
	first.RecordBallot(unkai.MakeBallot(77, 1))
	other := c.expectRunning(c.startRound(2), false)
	later := c.expectRunning(c.startRound(1), false)
	first.Release()
	c.expectRunning(other, true).Release()
	c.expectRunning(later, true)
	if got := c.tables[2].PeerCounter(0); got != 77 {
		t.Errorf("the next coordinator knows the counter %d, want 77", got)
	}
}

// A slow node takes the turn again if it has recovered, or if a router has not learned that it is slow.
func TestRoundWaitsForSlowNodeOnlyAfterItTakesTheTurn(t *testing.T) {
	for _, findsItselfSlow := range []bool{false, true} {
		c := newCluster(t)
		stuck := c.expectRunning(c.startRound(1), true)
		c.slow[2][1] = true
		c.slow[1][1] = findsItselfSlow
		r := c.expectRunning(c.startRound(2), true)
		if !r.IsContested() {
			t.Error("the turn is not contested")
		}
		r.Release()
		stuck.Release()
		later := c.expectRunning(c.startRound(1), true)
		r = c.expectRunning(c.startRound(2), false)
		later.Release()
		c.expectRunning(r, true)
	}
}

func TestRoundWaitsForSlowNodeThatItsQuorumNeeds(t *testing.T) {
	c := newCluster(t)
	first := c.expectRunning(c.startRound(1), true)
	c.slow[2][1] = true
	c.down[3] = true
	second := c.expectRunning(c.startRound(2), false)
	first.Release()
	c.expectRunning(second, true)
}

func TestRoundWaitsForSlowNodeThatIsBusy(t *testing.T) {
	c := newCluster(t)
	first := c.expectRunning(c.startRound(1), true)
	c.slow[2][1] = true
	c.busy[1] = true
	second := c.expectRunning(c.startRound(2), false)
	first.Release()
	if c.expectRunning(second, true).IsContested() {
		t.Error("the turn is contested")
	}
}

func TestRoundWaitsOnlyOnceForUnresponsiveNode(t *testing.T) {
	c := newCluster(t)
	c.down[3] = true
	first := c.startRound(1)
	c.deliver(0, peer.ErrTimeout)
	if second := c.startRound(1); !first.isRunning || !second.isRunning || !second.IsContested() {
		t.Errorf("after a timeout: %+v, %+v", first, second)
	}
	c.deliver(0, &peer.RemoteError{Text: "unsupported request type"})
	if r := c.startRound(1); !r.isRunning || c.calls != 2 {
		t.Errorf("after a rejection: %+v, %d requests", r, c.calls)
	}
}

func TestHomeZonesHaveSeparateTurnsUntilTheyChange(t *testing.T) {
	c := newCluster(t)
	c.top.Namespaces = []topology.Namespace{{Prefix: []byte("b:")}}
	ns := &c.top.Namespaces[0]
	ns.Home = "b"
	c.expectRunning(c.startRound(1), true)
	c.expectRunning(c.startRoundIn(2, ns), true)
	c.top.Epoch++
	ns.Home = "c"
	c.expectRunning(c.startRoundIn(3, ns), false)
}

func TestCloseWaitsForRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		r := c.expectRunning(c.startRound(1), true)
		start := time.Now()
		time.AfterFunc(time.Second, r.Release)
		if c.tables[1].Close(context.Background()); time.Since(start) < time.Second {
			t.Error("Close has returned during a round")
		}
		if _, err := c.tables[1].Acquire(new(Turn), &c.top.View, topology.Place{Route: testRoute}, r); !errors.Is(err, ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
	})
}

func FuzzMessage(f *testing.F) {
	f.Add(message{bucket: 3, ticket: ticket{9, 1}, scope: scope{5, "a"}}.encode())
	f.Fuzz(func(t *testing.T, body []byte) {
		m, ok := decodeMessage(1, body)
		if again, _ := decodeMessage(1, m.encode()); ok && again != m {
			t.Errorf("got %+v, want %+v", again, m)
		}
	})
}
