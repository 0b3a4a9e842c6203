package replica

import (
	"cmp"
	"sync"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/peer"
)

// Remotes caches a Remote for each node. Set the fields before use.
type Remotes struct {
	Network peer.Network
	Timeout time.Duration    // RPC timeout; see also ExtraTimeout
	Kind    peer.Kind        // RPC kind; 0 means peer.MsgReplica
	Peers   nodestate.Source // Extends the timeouts of prepares and accepts; see peer.Call.Peers

	clients sync.Map // kv.NodeID → *Remote
}

// Get returns the client for a node's replica.
func (r *Remotes) Get(id kv.NodeID) *Remote {
	if cached, ok := r.clients.Load(id); ok {
		return cached.(*Remote)
	}
	client, _ := r.clients.LoadOrStore(id, &Remote{r, id})
	return client.(*Remote)
}

func (r *Remotes) kind() peer.Kind { return cmp.Or(r.Kind, peer.MsgReplica) }
