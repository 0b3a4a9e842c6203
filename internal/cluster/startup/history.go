package startup

import (
	"unkai/internal/cluster/membership"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// This file adds the start to the node's history, by which its peers recognize an old copy (package positions).

// ownIncarnation returns 0 if this node is not a member.
func (st *Starter) ownIncarnation(top *topology.Topology) kv.Incarnation {
	n, _ := top.Node(st.cfg.Self.ID)
	return n.Incarnation
}

// RecordEmptyStore must be called after Rejoin, once the node has dropped the data of its earlier incarnation.
func (st *Starter) RecordEmptyStore() error { return st.startEmpty(st.members.Topology()) }

func (st *Starter) startEmpty(top *topology.Topology) error {
	if err := st.positions.StartEmpty(st.ownIncarnation(top)); err != nil {
		return err
	}
	return st.steps.WatchHistory()
}

// BeginRun must be called when the store is open, before anything writes to it. counter is nil for a store that ends
// with its process.
//
// The store's commits also save this node's evidence about its peers, as notes. After a crash, the notes may be newer
// than the history file. BeginRun restores them, and returns the peers that must connect again to check that evidence.
func (st *Starter) BeginRun(counter store.CommitCounter) (unchecked []kv.NodeID, err error) {
	top := st.members.Topology()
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
		counter.ObserveCommits(st.positions)
	}
	return unchecked, nil
}

// withEmptyHistory wraps the function that returns the first topology of a node without data, so that it also starts
// the node's history. The result fails if a running cluster expects another node at this node's address.
func (st *Starter) withEmptyHistory(initial func() (topology.Topology, error)) func() (topology.Topology, error) {
	return func() (topology.Topology, error) {
		top, err := initial()
		if err != nil {
			return top, err
		}
		if st.members.IsQuarantined() { // See membership.Membership.StopIfDisplacing
			return top, membership.ErrAddressExpected
		}
		st.positions.Join(st.cfg.Dir.HistoryFile(), top.Recovery.Number)
		return top, st.startEmpty(&top)
	}
}
