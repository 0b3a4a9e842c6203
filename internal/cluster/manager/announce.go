package manager

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"

	"unkai"
	"unkai/internal/core/topology"
)

// toldAtOnce is how many nodes one tells of a new topology. Of more, each of these tells a part of
// the rest.
const toldAtOnce = 16

// announce tells all nodes of what was decided after base. Who does not hear it now fetches
// it later.
func (m *Manager) announce(base *topology.Topology, d *decision) {
	var others []unkai.NodeID
	for _, n := range slices.Concat(d.next.Nodes, base.Nodes) {
		if n.ID != m.cfg.Self && !slices.Contains(others, n.ID) {
			others = append(others, n.ID)
		}
	}
	n := &update{}
	for _, s := range d.steps {
		n.Deltas = append(n.Deltas, s.made)
	}
	if len(n.Deltas) == 0 {
		n.Snapshot = d.value
	}
	m.spread(others, n, d.next)
}

// spread tells nodes of the topology t, which n makes of the one before, and does not wait for
// that. It reports false when this node is stopping.
func (m *Manager) spread(nodes []unkai.NodeID, n *update, t *topology.Topology) bool {
	if !m.begin() {
		return false
	}
	go func() {
		defer m.running.Done()
		var told sync.WaitGroup
		defer told.Wait()
		for _, part := range parts(nodes, t.Epoch) {
			told.Go(func() {
				if m.inform(part[0], part[1:], n, t) {
					return
				}
				for _, id := range part[1:] {
					m.inform(id, nil, n, t)
				}
			})
		}
	}()
	return true
}

// parts are nodes in as many parts as one node tells at once. The first of each tells the others,
// which is another one each time.
func parts(nodes []unkai.NodeID, e unkai.Epoch) (out [][]unkai.NodeID) {
	for i := range min(len(nodes), toldAtOnce) {
		part := nodes[i*len(nodes)/toldAtOnce : (i+1)*len(nodes)/toldAtOnce]
		if len(nodes) <= toldAtOnce {
			part = nodes[i : i+1]
		}
		first := int(e) % len(part)
		out = append(out, slices.Concat(part[first:], part[:first]))
	}
	return out
}

// inform tells a node of a topology, and has it tell others. It reports whether it does.
func (m *Manager) inform(id unkai.NodeID, others []unkai.NodeID, n *update, t *topology.Topology) (passes bool) {
	ctx, cancel := context.WithTimeout(m.ctx, m.cfg.Timeout)
	defer cancel()
	q := question{Action: tell, Update: n, ForwardTo: others}
	a, err := m.tell(ctx, id, q)
	if err == nil && a.NeedsUpdateFrom != nil {
		if q.Update, err = m.lacking(*a.NeedsUpdateFrom, t); err == nil {
			a, err = m.tell(ctx, id, q)
		}
	}
	if err != nil {
		m.cfg.Log.Debug("failed to send a new topology to a node", "node", id.String(), "epoch", t.Epoch, "err", err)
	}
	return err == nil && a.Forwarded
}

func (m *Manager) tell(ctx context.Context, id unkai.NodeID, q question) (answer, error) {
	text, err := json.Marshal(q)
	if err != nil {
		return answer{}, fmt.Errorf("send a topology: %w", err)
	}
	return m.put(ctx, id, text)
}

// lacking is what somebody has to be told of t who knows an earlier topology.
func (m *Manager) lacking(known version, t *topology.Topology) (*update, error) {
	if m.current.Load().Epoch < t.Epoch { // it is not kept here yet
		return &update{Snapshot: t.Encode()}, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.updateFor(known)
}
