package manager

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
)

// LoadNewest reads a manager's files and returns the newest topology that may have been chosen. The
// ballot is not zero if the manager has only accepted that topology. The error wraps fs.ErrNotExist
// if there is no topology.
//
// topologyFile holds the last installed topology, and paxosFile the manager's Paxos vote on the next one.
// Package recovery reads both without opening a Manager, because lost managers may have chosen the accepted
// value.
func LoadNewest(topologyFile, paxosFile File) (*topology.Topology, paxos.Ballot, error) {
	t, state, err := loadFiles(topologyFile, paxosFile)
	if err != nil {
		return nil, paxos.Ballot{}, err
	}
	state = state.ForEpoch(t.Epoch + 1)
	if state.Accepted == (paxos.Ballot{}) {
		return t, paxos.Ballot{}, nil
	}
	d, err := decodeDecision(t, state.Value) // The value may be a delta from t
	return d.next, state.Accepted, err
}

func loadFiles(topologyFile, paxosFile File) (t *topology.Topology, state paxos.State, err error) {
	b, err := topologyFile.Load()
	if err == nil {
		t, err = topology.Decode(b)
	}
	if err != nil {
		return nil, state, fmt.Errorf("read the topology: %w", err)
	}
	if b, err = paxosFile.Load(); err == nil {
		err = json.Unmarshal(b, &state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, state, fmt.Errorf("read the promise for the next topology: %w", err)
	}
	return t, state, nil
}
