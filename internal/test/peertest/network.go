// Package peertest provides an in-memory peer.Network for the tests of one component.
package peertest

import (
	"bytes"
	"context"
	"sync"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// Caller is the sender of every request that a Network delivers.
const Caller kv.NodeID = 9

// Node describes how a peer responds.
type Node struct {
	// Serve receives the node's requests. If it is nil, calls fail with peer.ErrUnreachable.
	Serve func(*peer.Request)
	// Err makes calls fail without reaching Serve.
	Err error
	// LoseReply makes calls fail with peer.ErrConnLost after Serve has responded.
	LoseReply bool
	// Delay postpones each request. Without one, Serve runs in the caller's goroutine.
	Delay time.Duration
	// RoundTrip is the distance that the network reports. It delays nothing.
	RoundTrip time.Duration
	// SilentUntil is the time before which the network reports a long silence.
	SilentUntil time.Time
	BootID      uint64
}

// Traffic summarizes the calls of a Network.
type Traffic struct {
	Called       []kv.NodeID
	RequestBytes int
	MaxReplySize int
	MaxTimeout   time.Duration
}

// Network delivers, delays, fails and records calls. The zero value reaches no node.
type Network struct {
	// Nodes holds the live nodes. A test may change it while no call is running.
	Nodes map[kv.NodeID]*Node

	mu      sync.Mutex
	traffic Traffic
}

// New returns a network in which each of ids is a copy of node.
func New(node Node, ids ...kv.NodeID) *Network {
	n := &Network{Nodes: map[kv.NodeID]*Node{}}
	for _, id := range ids {
		n.Nodes[id] = new(node)
	}
	return n
}

// Traffic returns the traffic so far.
func (n *Network) Traffic() Traffic {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.traffic
}

// Call implements peer.Network.
func (n *Network) Call(to kv.NodeID, c *peer.Call) {
	n.mu.Lock()
	n.traffic.Called = append(n.traffic.Called, to)
	n.traffic.RequestBytes += len(c.Body)
	n.traffic.MaxTimeout = max(n.traffic.MaxTimeout, c.Timeout)
	n.mu.Unlock()
	node := n.findNode(to)
	req := peer.NewRequest(Caller, c.Kind, bytes.Clone(c.Body), responder{n, c, node.LoseReply})
	deliver := func() {
		switch {
		case node.Err != nil:
			completeCall(c, nil, node.Err)
		case node.Serve == nil:
			completeCall(c, nil, peer.ErrUnreachable)
		default:
			node.Serve(req)
		}
	}
	if node.Delay > 0 {
		time.AfterFunc(node.Delay, deliver)
	} else {
		deliver()
	}
}

// Change modifies a live node while calls may start.
func (n *Network) Change(id kv.NodeID, change func(*Node)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(n.Nodes[id])
}

func (n *Network) findNode(id kv.NodeID) Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	if node := n.Nodes[id]; node != nil {
		return *node
	}
	return Node{}
}

type responder struct {
	network   *Network
	call      *peer.Call
	loseReply bool
}

func (r responder) SendResponse(_ *peer.Request, reply []byte, rejected bool) {
	r.network.mu.Lock()
	r.network.traffic.MaxReplySize = max(r.network.traffic.MaxReplySize, len(reply))
	r.network.mu.Unlock()
	switch {
	case r.loseReply:
		completeCall(r.call, nil, peer.ErrConnLost)
	case rejected:
		completeCall(r.call, nil, &peer.RemoteError{Text: string(reply)})
	default:
		completeCall(r.call, reply, nil)
	}
}

func completeCall(c *peer.Call, reply []byte, err error) {
	c.Reply, c.Err = append(c.Reply[:0], reply...), err
	c.Done.CallDone(c)
}

// IsAlive implements peer.Network.
func (n *Network) IsAlive(id kv.NodeID) bool { return n.Nodes[id] != nil }

// WatchLiveness does nothing. Use PeersOf to observe changes of Nodes.
func (*Network) WatchLiveness(func()) {}

// BootID implements peer.Network.
func (n *Network) BootID(id kv.NodeID) uint64 { return n.findNode(id).BootID }

// MinRoundTrip implements peer.Network.
func (n *Network) MinRoundTrip(id kv.NodeID) time.Duration { return n.RoundTrip(id) }

// RoundTrip implements peer.Network.
func (n *Network) RoundTrip(id kv.NodeID) time.Duration { return n.findNode(id).RoundTrip }

// Silence implements peer.Network.
func (n *Network) Silence(id kv.NodeID) (d time.Duration, connected bool) {
	if time.Now().Before(n.findNode(id).SilentUntil) {
		d = time.Hour
	}
	return d, n.IsAlive(id)
}

// Discover finds no node.
func (*Network) Discover(context.Context, string) (kv.NodeID, error) {
	return 0, peer.ErrUnreachable
}

// Handle does nothing, because the peers send no requests.
func (*Network) Handle(peer.Kind, peer.Handler) {}

// SetAddr does nothing.
func (*Network) SetAddr(kv.NodeID, string) {}

// MarkStopping does nothing.
func (*Network) MarkStopping(kv.NodeID, uint64) {}
