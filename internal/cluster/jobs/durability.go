package jobs

import (
	"fmt"
	"slices"

	"unkai/internal/core/topology"
)

// lossyConfigs lists the settings that can lose acknowledged writes, least durable first. A disk
// store that fsyncs each write loses nothing.
var lossyConfigs = []struct{ store, sync, loss string }{
	{"memory", "", "all its data when its process exits (--store memory)"},
	{"disk", "off", "recent writes in a power failure (--sync off)"},
	{"disk", "interval", "recent writes in a power failure (--sync interval)"},
}

// durabilityRank returns a node's index in lossyConfigs, len(lossyConfigs) if the node is fully
// durable, or -1 if it has not reported its settings.
func durabilityRank(l topology.NodeLoad) int {
	if l.Store == "" {
		return -1
	}
	for i, x := range lossyConfigs {
		if x.store == l.Store && x.sync == l.Sync {
			return i
		}
	}
	return len(lossyConfigs)
}

// durabilityWarnings warns about receiving nodes that are less durable than others, because such a
// node can be part of a write quorum.
func durabilityWarnings(p *topology.Plan, loads []topology.NodeLoad) (out []string) {
	best := -1
	rankOf := func(s topology.NodeChange) int {
		i := slices.IndexFunc(loads, func(l topology.NodeLoad) bool { return l.Node == s.Node })
		if i < 0 {
			return -1
		}
		return durabilityRank(loads[i])
	}
	for _, s := range p.Nodes {
		if s.ReplicasAfter > 0 {
			best = max(best, rankOf(s))
		}
	}
	for _, s := range p.Nodes {
		if rank := rankOf(s); s.NewReplicas > 0 && rank >= 0 && rank < best {
			_, _, w := p.Quorum()
			out = append(out, fmt.Sprintf(
				"node %v can lose %s, unlike other nodes, and may be one of the %d replicas that acknowledge a write",
				s.Node, lossyConfigs[rank].loss, w))
		}
	}
	return out
}
