package membership

import (
	"maps"
	"slices"

	"unkai/internal/api"
	"unkai/internal/health/finding"
)

// This file reports three kinds of [api.Finding]: writes to the data directory fail (failedWrites), the node
// does not follow the topology (topologyLag), and two running nodes cannot reach each other (brokenLink).
// Heartbeats carry the findings to the other nodes.

// listFindings returns what this node cannot do, and which peers cannot reach each other.
func (l *liveness) listFindings() (out []api.Finding) {
	if behind := l.lag.describe(); behind != nil {
		out = append(out, finding.TopologyStale.New("%v", behind))
	}
	writes := l.failedWrites.list()
	for _, task := range slices.Sorted(maps.Keys(writes)) {
		if task != taskTopology { // The lag covers it
			f := finding.DirectoryUnwritable.New("it cannot write to its data directory: %v", writes[task].err)
			f.Task = task
			out = append(out, f)
		}
	}
	brokenLinks := l.peers.listLastingBrokenLinks()
	for _, id := range slices.Sorted(maps.Keys(brokenLinks)) {
		if to := brokenLinks[id]; l.IsReachable(id) && l.IsReachable(to) {
			f := finding.LinkBroken.About(api.NodeSubject(id.String()), "it cannot reach node %v, which is running", to)
			f.Peer = to.String()
			out = append(out, f)
		}
	}
	return out
}
