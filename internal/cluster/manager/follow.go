package manager

import (
	"encoding/json"
	"fmt"

	"unkai/internal/core/topology"
)

// UpdateSince is what has changed since a topology that a process knows which has no manager of its
// own, in JSON; nil: nothing. See Learned.
func (m *Manager) UpdateSince(known json.RawMessage) (json.RawMessage, error) {
	var from version
	if len(known) > 0 {
		if err := json.Unmarshal(known, &from); err != nil {
			return nil, fmt.Errorf("invalid topology version: %w", err)
		}
	}
	m.mu.Lock()
	n, err := m.updateFor(from)
	m.mu.Unlock()
	if n == nil || err != nil {
		return nil, err
	}
	return json.Marshal(n)
}

// EncodeVersion says for Since which topology somebody knows; nil: none.
func EncodeVersion(t *topology.Topology) (json.RawMessage, error) {
	if t == nil {
		return nil, nil
	}
	return json.Marshal(versionOf(t))
}

// ApplyUpdate is the topology after what Since has said to somebody who knows t; nil: none.
func ApplyUpdate(t *topology.Topology, since json.RawMessage) (*topology.Topology, error) {
	var n update
	if err := json.Unmarshal(since, &n); err != nil {
		return nil, fmt.Errorf("apply a topology: %w", err)
	}
	if len(n.Snapshot) > 0 {
		return topology.Decode(n.Snapshot)
	}
	if t == nil {
		return nil, errGap
	}
	for _, made := range n.Deltas {
		epoch, sum, err := topology.DeltaBase(made)
		if err != nil {
			return nil, fmt.Errorf("apply a topology: %w", err)
		}
		if (version{epoch, sum}) != versionOf(t) {
			return nil, errGap
		}
		if t, err = follow(t, made); err != nil {
			return nil, fmt.Errorf("apply a topology: %w", err)
		}
	}
	return t, nil
}
