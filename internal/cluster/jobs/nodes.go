package jobs

import (
	"cmp"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func (o *Operator) peerAddrs(list []kv.NodeID) []string {
	out := make([]string, len(list))
	for i, id := range list {
		out[i] = o.cfg.Nodes.PeerAddr(id)
	}
	return out
}

// hostNames maps node IDs to host names. It returns nil if no node has one.
func (o *Operator) hostNames(list []kv.NodeID) (out map[string]string) {
	for _, id := range list {
		if name := o.cfg.Nodes.HostName(id); name != "" {
			if out == nil {
				out = map[string]string{}
			}
			out[id.String()] = name
		}
	}
	return out
}

// formatNode returns a node's ID, followed by its host name or address if known.
func (o *Operator) formatNode(id kv.NodeID) string {
	if peer := cmp.Or(o.cfg.Nodes.HostName(id), o.cfg.Nodes.PeerAddr(id)); peer != "" {
		return fmt.Sprintf("%v (%s)", id, peer)
	}
	return id.String()
}

// FullReceivers returns, in topology order, the nodes that must receive buckets but are full.
func FullReceivers(top *topology.Placement, isFull func(kv.NodeID) bool) (out []kv.NodeID) {
	for _, m := range top.Nodes {
		if isFull(m.ID) && slices.ContainsFunc(top.ReplicaSets, func(s topology.ReplicaSet) bool {
			return slices.Contains(s.Joining, m.Seat) && !slices.Contains(s.Replicas, m.Seat)
		}) {
			out = append(out, m.ID)
		}
	}
	return out
}
