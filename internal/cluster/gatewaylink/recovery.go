package gatewaylink

import (
	"maps"
	"slices"

	"unkai/internal/peer"
)

// maxFormerIDs limits Watcher.formerIDs, which grows by one with each recovery.
// Above the limit, the watcher drops the oldest ID.
const maxFormerIDs = 64

// OnMismatch follows a recovery, which gives the cluster a new ID. The network calls it when a node presents another
// ID in the handshake, together with the IDs that this one has replaced (m.Fences). If the watcher's ID is among them,
// the watcher adopts the new one, which disconnects the nodes that the recovery has fenced.
//
// Two kinds of node may instead belong to a copy of the cluster: one that is not a member at its known address, and
// one that has replaced only an earlier ID, as a restore of older snapshots does. The watcher follows them only while
// no member is connected. It never returns to an ID that was replaced.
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
	w.formerIDs = known[:min(1+len(w.formerIDs), maxFormerIDs)] // The current ID, followed by the former ones
	w.clusterID.Store(m.Cluster)
	w.cfg.Log.Info("following a recovery of the cluster", "node", m.Node.String())
}
