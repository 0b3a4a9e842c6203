package membership

import (
	"errors"
	"fmt"
	"maps"

	"unkai/internal/core/history"
	"unkai/internal/core/kv"
	"unkai/internal/peer/positions"
)

// This file connects the node's history (package positions) to the quarantine. A node that is an old copy at its start
// rejoins. A node that learns it later stops using its state at once, and restarts.

// Positions returns the tracker that the peer network must use.
func (e *env) Positions() *positions.Tracker { return &e.positions }

// loadHistory reads the history of a node that has a topology. The node's position includes the number of votes on the
// topology that it has saved, so a copy that lacks only a vote is old too.
func (s *topologySource) loadHistory() error {
	if s.topologyAtStart == nil {
		return nil
	}
	votes, err := s.paxosFile.countVotes()
	if err != nil {
		return fmt.Errorf("read the promise for the next topology: %w", err)
	}
	return s.positions.Load(s.cfg.Dir.HistoryFile(), s.topologyAtStart.Recovery.Number, votes)
}

// relayPositions stores the positions of members that a peer has passed on. It removes non-members from latest.
func (s *topologySource) relayPositions(latest map[kv.NodeID]history.Position) error {
	top := s.KnownTopology()
	if top == nil || len(latest) == 0 {
		return nil
	}
	maps.DeleteFunc(latest, func(id kv.NodeID, _ history.Position) bool {
		_, isMember := top.Node(id)
		return !isMember
	})
	return s.positions.Relay(s.cfg.Self.ID, latest)
}

// onOldCopy stops a node that has begun to use its state. The next instance finds the evidence in the history.
func (st *StartupSteps) onOldCopy() {
	st.network.state.Store(quarantineFinal)
	st.cfg.OnPeerChange()
	st.cfg.Log.Warn("this node is an old copy, because other nodes know a later state of it; restarting to replace its data",
		"data", st.cfg.DataDir, "hint", "if another process runs on a copy of this data directory, stop one of them")
	if err := st.positions.Save(); err != nil {
		st.cfg.OnFailure(errors.Join(positions.ErrOldCopy, err))
		return
	}
	st.cfg.OnStale()
}

// WatchHistory fails if the peers have already shown that this node is an old copy. Otherwise any later evidence calls
// onOldCopy. It must precede the use of the node's votes and data.
func (st *StartupSteps) WatchHistory() error {
	if st.positions.Watch(st.onOldCopy) {
		st.onOldCopy()
		return positions.ErrOldCopy
	}
	return nil
}
