package membership

import (
	"context"
	"errors"
	"slices"
	"sync"

	"unkai"
	"unkai/internal/core/topology"
)

// rebirths are the members that have lost what they held, and ask this node for new incarnations.
// Whose turn it is has one topology decided for all of them.
//
// An incarnation under which a node may serve ends only by the wish of a later run of it. So a wish
// names the incarnation that was lost, and changes nothing once that has ended, however late it comes.
// And it is fulfilled only by what was proposed after it had come: no earlier run of the node has
// served under that. It ends with the run that has it: the next one may have found its disk again.
type rebirths struct {
	turn chan struct{} // held by who has it decided, and for fulfilled

	mu      sync.Mutex
	waiting []*rebirth
}

type rebirth struct {
	ctx       context.Context // ends with the patience of who asks
	end       context.CancelFunc
	id        unkai.NodeID
	run       uint64            // that has it; 0: it is this node's own, or of an earlier release
	lost      unkai.Incarnation // 0: whichever it is, as the node does not know
	fulfilled bool
}

// errEnded: the node has to ask again, under its present incarnation.
var errEnded = errors.New("the incarnation that was lost has ended already")

// bear has a member begin a new incarnation, and with it the others that wait for theirs.
func (m *Membership) bear(ctx context.Context, id unkai.NodeID, lost unkai.Incarnation, run uint64) (*topology.Topology, error) {
	w := &rebirth{id: id, run: run, lost: lost}
	w.ctx, w.end = context.WithCancel(ctx)
	defer w.end()
	defer m.rebirths.add(w)()
	if err := m.gather(w.ctx); err != nil {
		return nil, err
	}
	select {
	case m.rebirths.turn <- struct{}{}:
		defer func() { <-m.rebirths.turn }()
	case <-w.ctx.Done():
		return nil, w.ctx.Err()
	}
	if w.fulfilled {
		return m.Topology(), nil
	}
	var all []*rebirth
	top, err := m.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if _, member := t.Node(id); !member {
			return t.StartNewIncarnation(id) // says that it was removed, so that it does not ask for ever
		}
		if all = m.rebirths.due(t); !slices.Contains(all, w) {
			return topology.Topology{}, errEnded
		}
		var ids []unkai.NodeID
		for _, w := range all {
			if !slices.Contains(ids, w.id) { // it may ask twice
				ids = append(ids, w.id)
			}
		}
		return t.StartNewIncarnation(ids...)
	})
	if err != nil {
		return nil, err
	}
	for _, w := range all {
		w.fulfilled = true
	}
	return top, nil
}

// add has a node wait until the function that it returns is called.
func (r *rebirths) add(w *rebirth) (remove func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting = append(r.waiting, w)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		i := slices.Index(r.waiting, w)
		r.waiting = slices.Delete(r.waiting, i, i+1)
	}
}

// end ends what earlier runs of a node have asked for.
func (r *rebirths) end(id unkai.NodeID, run uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.waiting {
		if w.id == id && w.run != 0 && run != 0 && w.run != run {
			w.end()
		}
	}
}

// due are those whose wish can be fulfilled after a topology.
func (r *rebirths) due(t *topology.Topology) (out []*rebirth) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.waiting {
		if n, ok := t.Node(w.id); ok && (w.lost == 0 || w.lost == n.Incarnation) && w.ctx.Err() == nil {
			out = append(out, w)
		}
	}
	return out
}
