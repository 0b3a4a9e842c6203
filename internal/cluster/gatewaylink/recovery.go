package gatewaylink

import (
	"maps"
	"slices"

	"unkai/internal/peer"
)

// maxFormerIDs limits Watcher.formerIDs, which grows by one with each recovery.
// Above the limit, the watcher drops the oldest ID.
const maxFormerIDs = 64

// OnMismatch follows a recovery of the cluster, which disconnects the nodes that it has fenced.
//
// A restore of snapshots replaces the ID in the snapshots, which may be older than the watcher's. Such
// a node, or one at a --join address, may also belong to a copy of the cluster. Both therefore count only
// while no member is connected. The watcher never returns to an ID that was replaced.
//
// The network calls OnMismatch when a node presents another cluster ID in the handshake, together with the IDs that
// it has replaced.
func (w *Watcher) OnMismatch(m peer.Mismatch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	known := append([]uint64{w.ClusterID()}, w.formerIDs...)
	if top := w.Topology(); top != nil {
		known = append(known, top.Recovery.Fenced...)
	}
	isConnected := slices.ContainsFunc(slices.Collect(maps.Keys(w.addrs)), w.isUsable)
	isRecoveredMember := m.IsMember && m.Fences(w.ClusterID())
	isRestoredCluster := !isConnected && slices.ContainsFunc(known, m.Fences)
	isSuccessor := isRecoveredMember || isRestoredCluster
	if !isSuccessor || slices.Contains(known, m.Cluster) {
		return
	}
	w.formerIDs = known[:min(1+len(w.formerIDs), maxFormerIDs)]
	w.clusterID.Store(m.Cluster)
	w.cfg.Log.Info("following a recovery of the cluster", "node", m.Node.String())
}
