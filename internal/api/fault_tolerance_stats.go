package api

import "unkai/internal/telemetry/stat"

// Report declares the statistics of the cluster's fault tolerance.
func (ft *FaultTolerance) Report(out *stat.Set) {
	const cluster = "cluster"
	out.Add(ft.ToleratedFailures()).Stats("unkai_survives")
	out.Add(ft.Unavailable).Stats("unkai_unavailable_buckets")
	out.Add(len(ft.Unreachable)).StatsIn(cluster, "nodes_away").
		Metric("nodes_away", "Cluster members that are unreachable from this node.")
	out.Add(len(ft.Damaged)).Metric("nodes_damaged",
		"Cluster members that run but do not serve, because their store is damaged, missing or outdated.")
	out.Add(len(ft.Corrupt)).
		Metric("nodes_corrupt", "Cluster members with unreadable records that are not yet restored.")
	out.Add(ft.Buckets).StatsIn(cluster, "buckets").
		Metric("buckets", "Number of buckets (partitions of the key space) in the cluster.")
	out.Add(ft.Migrating).Stats("unkai_moving_buckets").StatsIn(cluster, "buckets_moving").
		Metric("buckets_moving", "Buckets that are migrating to other replicas.")
	out.Add(ft.Writes.WithoutQuorum).StatsIn(cluster, "buckets_without_write_quorum").
		Metric("buckets_without_write_quorum", "Buckets that have too few available replicas to accept writes.")
	out.Add(ft.Reads.WithoutQuorum).StatsIn(cluster, "buckets_without_read_quorum").
		Metric("buckets_without_read_quorum", "Buckets that have too few available replicas to serve reads.")
	out.Add(ft.Writes.Nodes).StatsIn(cluster, "survives_writes_nodes").Metric("survives_writes_nodes",
		"Further node failures that the cluster tolerates with every bucket writable, or -1 if a bucket is already unwritable.")
	out.Add(ft.Reads.Nodes).StatsIn(cluster, "survives_reads_nodes").Metric("survives_reads_nodes",
		"Further node failures that the cluster tolerates with every bucket readable, or -1 if a bucket is already unreadable.")
	if ft.Writes.Zones != nil {
		out.Add(*ft.Writes.Zones).StatsIn(cluster, "survives_writes_zones")
		out.Add(*ft.Reads.Zones).StatsIn(cluster, "survives_reads_zones")
	}
	out.Add(len(ft.CriticalZones)).Metric("zones_critical",
		"Zones whose loss alone would make keys unavailable or leave the managers without a majority. 0 if all nodes are in one zone.")
	out.Add(ft.RestartSafe).StatsIn(cluster, "restart_safe").
		Metric("restart_safe", "1 if any single node can be restarted without making keys unavailable, else 0.")
	out.Add(len(ft.Managers.Nodes)).StatsIn(cluster, "managers").
		Metric("managers", "Number of managers (nodes that agree on the cluster topology).")
	out.Add(ft.Managers.Alive).StatsIn(cluster, "managers_alive").
		Metric("managers_alive", "Managers that are reachable from this node.")
	out.Add(ft.Managers.Spare).StatsIn(cluster, "managers_spare")
}
