package replica

import (
	"cmp"
	"sync"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// Remotes caches a Remote for each node. Set the fields before use.
type Remotes struct {
	Network peer.Network
	Timeout time.Duration // RPC timeout; see also ExtraTimeout
	Kind    peer.Kind     // RPC kind; 0 means peer.MsgReplica

	clients sync.Map // unkai.NodeID → *Remote
}

// Get returns the client for a node's replica.
func (r *Remotes) Get(id unkai.NodeID) *Remote {
	if cached, ok := r.clients.Load(id); ok {
		return cached.(*Remote)
	}
	client, _ := r.clients.LoadOrStore(id, &Remote{network: r.Network, to: id, timeout: r.Timeout, kind: cmp.Or(r.Kind, peer.MsgReplica)})
	return client.(*Remote)
}
