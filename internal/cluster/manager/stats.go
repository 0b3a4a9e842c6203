package manager

import "unkai/internal/telemetry/stat"

// Report declares the manager's statistics.
func (m *Manager) Report(out *stat.Set) {
	out.Add(m.rounds.Load()).JSON("deciding.rounds").StatsIn("cluster", "manager_rounds").
		Metric("manager_rounds_total", "Paxos rounds that this node started to decide the next topology.")
	out.Add(m.changes.Load()).JSON("deciding.learned").StatsIn("cluster", "topologies").
		Metric("topologies_total", "Topology versions that this node has adopted.")
	changedAt := m.changedAt.Load() // In Unix milliseconds
	out.Add(changedAt).JSON("deciding.since")
	out.Add(changedAt/1000).StatsIn("cluster", "epoch_since")
	out.Add(float64(changedAt)/1000).
		Metric("epoch_since_seconds", "Unix time at which this node adopted the current topology.")
}

func (m *Manager) countChange() {
	m.changes.Add(1)
	m.changedAt.Store(m.cfg.Now())
}
