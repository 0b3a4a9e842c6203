package manager

// Stats holds a Manager's counters.
type Stats struct {
	Rounds          int64 // Paxos phases that this manager has started
	TopologyChanges int64 // topologies installed
	ChangedAt       int64 // when the current one was installed or loaded, in milliseconds since 1970
}

// Stats returns the current counters.
func (m *Manager) Stats() Stats {
	return Stats{m.rounds.Load(), m.changes.Load(), m.changedAt.Load()}
}

func (m *Manager) countChange() {
	m.changes.Add(1)
	m.changedAt.Store(m.cfg.Now())
}
