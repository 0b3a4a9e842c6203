package manager

import (
	"context"
	"slices"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// announceFanout is the number of nodes to which one node sends a new topology. In a larger cluster, each recipient
// forwards it to some of the remaining nodes. No node then has to send the topology to every member.
const announceFanout = 16

// announceDecision sends a committed topology to all nodes of it and of base. A node that misses it
// fetches it later.
func (m *Manager) announceDecision(base *topology.Topology, d *decision) {
	var others []kv.NodeID
	for _, n := range slices.Concat(d.next.Nodes, base.Nodes) {
		if n.ID != m.cfg.Self && !slices.Contains(others, n.ID) {
			others = append(others, n.ID)
		}
	}
	upd := &update{}
	for _, s := range d.deltas {
		upd.Deltas = append(upd.Deltas, s.encoded)
	}
	if len(upd.Deltas) == 0 {
		upd.Snapshot = d.value
	}
	m.broadcastUpdate(others, upd, d.next)
}

// broadcastUpdate sends upd, which produces t, to nodes in the background. It returns false if the
// manager is closed.
func (m *Manager) broadcastUpdate(nodes []kv.NodeID, upd *update, t *topology.Topology) bool {
	sendToBranch := func(_ int, branch []kv.NodeID) {
		if m.sendUpdate(branch[0], branch[1:], upd, t) {
			return
		}
		// The first node is down or does not forward, so send to its branch directly.
		for _, id := range branch[1:] {
			m.sendUpdate(id, nil, upd, t)
		}
	}
	return m.startTask(func() { wait.ForEach(splitIntoBranches(nodes, t.Epoch), sendToBranch) })
}

// splitIntoBranches splits nodes into at most announceFanout branches. The first node of a branch forwards to the
// rest, and that role rotates with the epoch.
func splitIntoBranches(nodes []kv.NodeID, e kv.Epoch) (out [][]kv.NodeID) {
	for i := range min(len(nodes), announceFanout) {
		branch := nodes[i*len(nodes)/announceFanout : (i+1)*len(nodes)/announceFanout]
		if len(nodes) <= announceFanout {
			branch = nodes[i : i+1]
		}
		first := int(e) % len(branch)
		out = append(out, slices.Concat(branch[first:], branch[:first]))
	}
	return out
}

// sendUpdate sends upd to a node and reports whether the node will forward it to others.
func (m *Manager) sendUpdate(
	id kv.NodeID, others []kv.NodeID, upd *update, t *topology.Topology,
) (forwarded bool) {
	ctx, cancel := context.WithTimeout(m.ctx, m.cfg.Timeout)
	defer cancel()
	req := request{Action: actionAnnounce, Update: upd, ForwardTo: others}
	resp, err := m.cfg.Call.send(ctx, id, req)
	if err == nil && resp.NeedsUpdateFrom != nil {
		if req.Update, err = m.catchUpUpdate(*resp.NeedsUpdateFrom, t); err == nil {
			resp, err = m.cfg.Call.send(ctx, id, req)
		}
	}
	if err != nil {
		m.cfg.Log.Debug("failed to send a new topology to a node", "node", id.String(), "epoch", t.Epoch, "err", err)
	}
	return err == nil && resp.Forwarded
}

// catchUpUpdate returns an update that brings a node from version known to t or later.
func (m *Manager) catchUpUpdate(known version, t *topology.Topology) (*update, error) {
	if m.current.Load().Epoch < t.Epoch { // t is not installed locally yet
		return &update{Snapshot: t.Encode()}, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.updateFor(known)
}
