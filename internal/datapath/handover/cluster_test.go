package handover

import (
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

// cluster holds three tables. The test delivers their messages in any order.
type cluster struct {
	t      *testing.T
	top    topology.Topology
	tables [4]*Table // By node ID
	down   [4]bool
	busy   [4]bool
	slow   [4][4]bool      // By observer and subject
	route  *topology.Route // Of new rounds

	mu       sync.Mutex // Guards the fields below against a table's goroutines
	messages []func(err error)
	calls    int
	timeouts [4]time.Duration // Of the last request to each node
}

type endpoint struct {
	*peertest.Network
	cluster *cluster
	self    kv.NodeID
}

func (e endpoint) IsAlive(id kv.NodeID) bool { return !e.cluster.down[id] }

func (e endpoint) Call(to kv.NodeID, call *peer.Call) {
	c := e.cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls++
	c.timeouts[to] = call.Timeout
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
	r.cluster.mu.Lock()
	defer r.cluster.mu.Unlock()
	r.cluster.messages = append(r.cluster.messages, func(error) {
		r.call.Reply = reply
		r.call.Done.CallDone(r.call)
	})
}

var smallTopology = sync.OnceValue(func() topology.Topology {
	return topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
})

func newCluster(t *testing.T) *cluster { return newClusterOf(t, smallTopology()) }

func newClusterOf(t *testing.T, top topology.Topology) *cluster {
	c := &cluster{t: t, top: top, route: routeOf(1, 2, 3)}
	for id := kv.NodeID(1); id <= 3; id++ {
		c.tables[id] = New(Config{
			Self:     id,
			Network:  endpoint{new(peertest.Network), c, id},
			Topology: func() *topology.View { return &c.top.View },
			Peers: peertest.Peers(3, func(other kv.NodeID) nodestate.Peer {
				if c.down[other] && other != id {
					return nodestate.Peer{State: nodestate.Down}
				}
				return nodestate.Peer{State: peertest.StateIf(c.slow[id][other], nodestate.Slow), Busy: c.busy[other]}
			}),
			Timeout: time.Second,
		})
	}
	return c
}

// restart replaces a node's table with one that has no state, and runs the first pass of Run for bucket 0.
func (c *cluster) restart(id kv.NodeID) {
	table := New(c.tables[id].cfg)
	c.tables[id] = table
	table.prefetchPermits(&table.buckets[0])
}

func (c *cluster) deliver(i int, err error) {
	c.mu.Lock()
	m := c.messages[i]
	c.messages = slices.Delete(c.messages, i, i+1)
	c.mu.Unlock()
	m(err)
}

func (c *cluster) countMessages() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.messages)
}

func (c *cluster) deliverAll() {
	for n := 0; c.countMessages() > 0; n++ {
		if n == 10_000 {
			c.t.Fatal("the nodes keep sending messages")
		}
		c.deliver(0, nil)
	}
}

type round struct {
	Turn
	node      kv.NodeID
	key       string
	isRunning bool
}

func (r *round) OnTurn() { r.isRunning = true }

func routeOf(members ...kv.NodeID) *topology.Route {
	return &topology.Route{
		Members: members,
		Write:   quorum.Rule{Current: quorum.Group{Members: quorum.FirstN(len(members)), Required: 2}},
	}
}

func (c *cluster) startRound(id kv.NodeID) *round { return c.startRoundIn(id, &c.top.View, "") }

// withHomes returns a topology in which the keys "0", "1" and so on have the given home zones.
func withHomes(epoch kv.Epoch, homes ...string) *topology.View {
	top := &topology.View{Epoch: epoch}
	for i, home := range homes {
		ns := topology.Namespace{Prefix: []byte(strconv.Itoa(i)),
			Home: home}
		top.Namespaces = append(top.Namespaces, ns)
	}
	return top
}

func (c *cluster) startRoundIn(id kv.NodeID, top *topology.View, key string) *round {
	r, place := &round{node: id, key: key}, topology.Place{Route: c.route}
	for i := range top.Namespaces {
		if string(top.Namespaces[i].Prefix) == key {
			place.Namespace = &top.Namespaces[i]
		}
	}
	isHeld, err := c.tables[id].Acquire(&r.Turn, top, place, r)
	if err != nil {
		c.t.Fatal(err)
	}
	r.isRunning = r.isRunning || isHeld
	return r
}

// expectRunning delivers all messages, and checks the state of a round.
func (c *cluster) expectRunning(r *round, want bool) *round {
	c.t.Helper()
	if c.deliverAll(); r.isRunning != want || r.IsHeld() != want {
		c.t.Fatalf("the round of node %d runs: %t, want %t", r.node, r.isRunning, want)
	}
	return r
}
