package manager

import (
	"context"
	"encoding/json"
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A gateway follows the topology without voting on it. It sends its version to a node, and receives an [update].

// UpdateSince returns the changes since a version from EncodeVersion, as JSON for ApplyUpdate. It
// returns nil if there are none. It serves gateways, which have no manager.
func (m *Manager) UpdateSince(known json.RawMessage) (json.RawMessage, error) {
	var from version
	if len(known) > 0 {
		if err := json.Unmarshal(known, &from); err != nil {
			return nil, fmt.Errorf("invalid topology version: %w", err)
		}
	}
	upd, err := m.findUpdate(from)
	if upd == nil || err != nil {
		return nil, err
	}
	return json.Marshal(upd)
}

// EncodeVersion encodes the version of t for UpdateSince. t may be nil.
func EncodeVersion(t *topology.Topology) (json.RawMessage, error) {
	if t == nil {
		return nil, nil
	}
	return json.Marshal(versionOf(t))
}

// ApplyUpdate applies the result of UpdateSince to t, which may be nil.
func ApplyUpdate(t *topology.Topology, data json.RawMessage) (*topology.Topology, error) {
	var upd update
	if err := json.Unmarshal(data, &upd); err != nil {
		return nil, fmt.Errorf("apply a topology: %w", err)
	}
	t, _, err := upd.applyTo(t)
	if err != nil {
		return nil, fmt.Errorf("apply a topology: %w", err)
	}
	return t, nil
}

// FetchSnapshot returns another node's topology, for a node that has no Manager yet.
func FetchSnapshot(ctx context.Context, call CallFunc, from kv.NodeID) (*topology.Topology, error) {
	resp, err := call.send(ctx, from, request{Action: actionFetch})
	if err != nil {
		return nil, err
	}
	if resp.Update == nil {
		return nil, fmt.Errorf("node %v returned no topology", from)
	}
	return topology.Decode(resp.Update.Snapshot)
}
