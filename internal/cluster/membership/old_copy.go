package membership

import (
	"errors"
	"fmt"
	"maps"

	"unkai/internal/core/history"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/positions"
	"unkai/internal/store"
)

// This file connects the node's history (package positions) to its startup. A node that is an old copy at its start
// rejoins. A node that learns it later stops using its state at once, and restarts.

// Positions returns the tracker that the peer network must use.
func (e *env) Positions() *positions.Tracker { return &e.positions }

// loadHistory reads the history of a node that has a topology.
func (s *topologySource) loadHistory() error {
	if s.stored == nil {
		return nil
	}
	votes, err := s.paxosFile.countVotes()
	if err != nil {
		return fmt.Errorf("read the promise for the next topology: %w", err)
	}
	return s.positions.Load(s.cfg.Dir.HistoryFile(), s.stored.Recovery.Number, votes)
}

// relayPositions stores the positions of members that a peer has passed on. It changes the map.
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
func (st *Starter) onOldCopy() {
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

// ownIncarnation returns 0 if this node is not a member.
func (e *env) ownIncarnation(top *topology.Topology) kv.Incarnation {
	n, _ := top.Node(e.cfg.Self.ID)
	return n.Incarnation
}

// RecordEmptyStore must be called after Rejoin, once the node has dropped the data of its earlier incarnation.
func (st *Starter) RecordEmptyStore() error { return st.startEmpty(st.source.Topology()) }

func (st *Starter) startEmpty(top *topology.Topology) error {
	if err := st.positions.StartEmpty(st.ownIncarnation(top)); err != nil {
		return err
	}
	return st.watchHistory()
}

// watchHistory must precede the use of the node's votes and data.
func (st *Starter) watchHistory() error {
	if st.positions.Watch(st.onOldCopy) {
		st.onOldCopy()
		return positions.ErrOldCopy
	}
	return nil
}

// BeginRun must be called when the store is open, before anything writes to it. counter is nil for a store that ends
// with its process. BeginRun returns the nodes that must connect again.
func (st *Starter) BeginRun(counter store.CommitCounter) (unchecked []kv.NodeID, err error) {
	top := st.source.Topology()
	var openedAt uint64
	if counter != nil {
		var notes [][]byte
		openedAt, notes = counter.Opened()
		unchecked = st.positions.RestoreNotes(notes, func(id kv.NodeID) bool {
			_, isMember := top.Node(id)
			return isMember
		})
	}
	if err := st.positions.BeginRun(st.ownIncarnation(top), uint32(st.cfg.Rand()), openedAt); err != nil {
		return nil, err
	}
	if counter != nil {
		counter.ObserveCommits(&st.positions)
	}
	return unchecked, nil
}

// withEmptyHistory wraps the function that returns the first topology of a node without data.
func (st *Starter) withEmptyHistory(initial func() (topology.Topology, error)) func() (topology.Topology, error) {
	return func() (topology.Topology, error) {
		top, err := initial()
		if err != nil {
			return top, err
		}
		if st.IsQuarantined() { // See StopIfDisplacing
			return top, ErrAddressExpected
		}
		st.positions.Join(st.cfg.Dir.HistoryFile(), top.Recovery.Number)
		return top, st.startEmpty(&top)
	}
}
