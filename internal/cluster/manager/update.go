package manager

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// This file brings nodes that have missed a topology change up to date. A Manager keeps its last deltas, and sends
// a snapshot to a node that is further behind.
//
// A topology becomes current even if the outcome of its write is uncertain (installTopology). The Manager then sets
// needsRewrite, and serves no update until ensurePersisted has written the topology again.

// version identifies a topology.
type version struct {
	Epoch  kv.Epoch `json:"epoch"`
	Digest uint64   `json:"sum"`
}

func versionOf(t *topology.Topology) version { return version{t.Epoch, t.Digest()} }

// update brings an earlier topology up to date. It holds either one delta per epoch or a snapshot.
type update struct {
	Deltas   [][]byte `json:"steps,omitempty"`
	Snapshot []byte   `json:"whole,omitempty"`
}

// maxHistory limits the deltas that are kept for lagging nodes. Their total size is also limited to
// that of a snapshot.
const maxHistory = 32

// delta is the encoded change from one topology to that of the next epoch.
type delta struct {
	from    version
	encoded []byte
}

// errMissingChanges means that changes between the local topology and a received one are missing.
var errMissingChanges = errors.New("the update is based on a topology that this node does not have")

// updateFor returns the update for a node at version known, or nil if it needs none. m.mu must be
// held.
func (m *Manager) updateFor(known version) (*update, error) {
	if err := m.ensurePersisted(); err != nil {
		return nil, err
	}
	return m.published.Load().updateFor(known), nil
}

// updateSource is an immutable copy of what updates are made from.
type updateSource struct {
	epoch     kv.Epoch
	encoded   []byte // the snapshot: the full encoding of the topology
	history   []delta
	isDurable bool // otherwise ensurePersisted must write the topology to disk again before it is served
}

// publishUpdates makes t, which is about to become current, the source of updates. m.mu must be held.
func (m *Manager) publishUpdates(t *topology.View) {
	m.published.Store(&updateSource{t.Epoch, m.encoded, m.history, !m.needsRewrite})
}

// findUpdate is updateFor for a caller that does not hold m.mu. It does not wait for a running write.
func (m *Manager) findUpdate(known version) (*update, error) {
	if src := m.published.Load(); src.isDurable {
		return src.updateFor(known), nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.updateFor(known)
}

func (src *updateSource) updateFor(known version) *update {
	if known.Epoch >= src.epoch {
		return nil
	}
	out := &update{}
	for _, s := range src.history {
		if len(out.Deltas) > 0 || s.from == known {
			out.Deltas = append(out.Deltas, s.encoded)
		}
	}
	if len(out.Deltas) == 0 {
		return &update{Snapshot: src.encoded}
	}
	return out
}

// installUpdate applies and persists committed changes. upd may be nil.
func (m *Manager) installUpdate(upd *update) error {
	if upd == nil {
		return nil
	}
	m.applyMu.Lock()
	defer m.applyMu.Unlock()
	t, deltas, err := upd.applyTo(m.current.Load())
	if err != nil {
		return fmt.Errorf("apply a topology: %w", err)
	}
	return m.installTopology(t, deltas, false /* soleManager */)
}

// applyTo returns the topology that upd produces from t, which may be nil, and the deltas that t lacked.
func (upd *update) applyTo(t *topology.Topology) (_ *topology.Topology, deltas []delta, err error) {
	if len(upd.Snapshot) > 0 {
		t, err = topology.Decode(upd.Snapshot)
		return t, nil, err
	}
	if t == nil {
		return nil, nil, errMissingChanges
	}
	for _, encoded := range upd.Deltas {
		epoch, digest, err := topology.DeltaBase(encoded)
		if err != nil {
			return nil, nil, err
		}
		if epoch < t.Epoch {
			continue // already applied
		}
		base := version{epoch, digest}
		if base != versionOf(t) {
			return nil, nil, errMissingChanges
		}
		if t, err = applyDelta(t, encoded); err != nil {
			return nil, nil, err
		}
		deltas = append(deltas, delta{base, encoded})
	}
	return t, deltas, nil
}

// applyDelta returns the topology that a delta produces from base. It must have the next epoch.
func applyDelta(base *topology.Topology, value []byte) (*topology.Topology, error) {
	t, err := base.ApplyDelta(value)
	if err != nil {
		return nil, err
	}
	if t.Epoch != base.Epoch+1 {
		return nil, fmt.Errorf("epoch %d does not come after %d", t.Epoch, base.Epoch)
	}
	return t, nil
}

// decision is a proposed or chosen Paxos value and the topology that it produces.
type decision struct {
	value  []byte
	next   *topology.Topology
	deltas []delta
}

// encodeDecision encodes next as a delta from base if possible, and otherwise as a snapshot. It
// verifies that the value decodes.
func encodeDecision(base, next *topology.Topology) (*decision, error) {
	if value := next.EncodeDelta(base); value != nil {
		if d, err := decodeDecision(base, value); err == nil {
			return d, nil
		}
	}
	return decodeDecision(base, next.Encode())
}

// decodeDecision decodes a Paxos value, which is either a delta from base or a snapshot.
func decodeDecision(base *topology.Topology, value []byte) (d *decision, err error) {
	d = &decision{value: value}
	if _, _, err := topology.DeltaBase(value); err != nil {
		d.next, err = topology.Decode(value)
		return d, err
	}
	d.next, err = applyDelta(base, value)
	d.deltas = []delta{{versionOf(base), value}}
	return d, err
}

// appendHistory records the deltas that follow old and trims the history. m.mu must be held.
func (m *Manager) appendHistory(old *topology.Topology, deltas []delta) {
	for len(deltas) > 0 && old != nil && deltas[0].from != versionOf(old) {
		deltas = deltas[1:] // already installed by a concurrent update
	}
	if len(deltas) == 0 {
		m.history = nil // the history lacks a change
		return
	}
	m.history = append(m.history, deltas...)
	first, size := len(m.history), 0
	for first > 0 && len(m.history)-first < maxHistory && size+len(m.history[first-1].encoded) <= len(m.encoded) {
		first--
		size += len(m.history[first].encoded)
	}
	m.history = slices.Clone(m.history[first:])
}

// FetchTopology installs another node's topology if it is newer.
func (m *Manager) FetchTopology(ctx context.Context, from kv.NodeID) error {
	known := versionOf(m.current.Load())
	for {
		resp, err := m.callManager(ctx, from, request{Action: actionFetch, KnownVersion: known})
		if err != nil {
			return fmt.Errorf("fetch the topology: %w", err)
		}
		err = m.installUpdate(resp.Update)
		if !errors.Is(err, errMissingChanges) || known == (version{}) {
			return err
		}
		known = version{} // the zero version requests a snapshot
	}
}
