package peertest

import (
	"slices"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
)

// Peers returns a source of views of nodes 1 to count. Each load calls describe for every node, so a test can change
// the results at any time. describe need not set the ID. No bucket needs a slow node in these views.
func Peers(count int, describe func(kv.NodeID) nodestate.Peer) nodestate.Source {
	var mu sync.Mutex
	var view *nodestate.View
	return func() *nodestate.View {
		list := make([]nodestate.Peer, 0, maxNodes)
		for id := kv.NodeID(1); int(id) <= count; id++ {
			p := describe(id)
			p.ID = id
			list = append(list, p)
		}
		mu.Lock()
		defer mu.Unlock()
		if view == nil || !slices.Equal(list, view.Peers()) { // Tests count the allocations of requests
			view = nodestate.New(nil, slices.Clone(list))
		}
		return view
	}
}

// maxNodes exceeds the IDs that tests give to members.
const maxNodes = 32

// PeersWith is Peers for nodes that have the given state while hasState is true, and are otherwise healthy.
func PeersWith(count int, state nodestate.State, hasState func(kv.NodeID) bool) nodestate.Source {
	return Peers(count, func(id kv.NodeID) nodestate.Peer {
		return nodestate.Peer{State: StateIf(hasState(id), state)}
	})
}

// StateIf returns state if the condition holds, and otherwise nodestate.Healthy.
func StateIf(condition bool, state nodestate.State) nodestate.State {
	if condition {
		return state
	}
	return nodestate.Healthy
}

// PeersOf returns the views of node self, in which the nodes that the network lacks are down.
func (n *Network) PeersOf(self kv.NodeID) nodestate.Source {
	return PeersWith(maxNodes, nodestate.Down, func(id kv.NodeID) bool { return id != self && !n.IsAlive(id) })
}
