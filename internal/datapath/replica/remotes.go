package replica

import (
	"cmp"
	"sync"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// Remotes are the replicas of all other nodes. Set the fields, then use it.
type Remotes struct {
	Network peer.Network
	Timeout time.Duration // for an answer; it is longer when something large is sent
	Kind    peer.Kind     // of what they are asked; 0: Replica

	made sync.Map // unkai.NodeID → *Remote
}

// Get is the replica of a node.
func (r *Remotes) Get(id unkai.NodeID) *Remote {
	if known, ok := r.made.Load(id); ok {
		return known.(*Remote)
	}
	made, _ := r.made.LoadOrStore(id, &Remote{network: r.Network, to: id, timeout: r.Timeout, kind: cmp.Or(r.Kind, peer.MsgReplica)})
	return made.(*Remote)
}
