package admin

import (
	"cmp"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/telemetry/stat"
)

// This file declares the metrics that follow from the fields of a status. The components declare all others.

// listStatistics returns only the readiness and the findings while the process does not serve, because zeros would
// look like data loss.
func listStatistics(s *api.Status) (out stat.Set) {
	out.Add(s.Ready && s.RejectReason == "").Metric("ready", "1 if this node or gateway serves clients, else 0.")
	labels := []string{"version", s.Version, "node", s.Node, "store", s.StoreKind, "sync", s.Sync}
	out.Add(1).
		Metric("info", "Always 1. The labels give the version, node ID, storage engine and sync policy.", labels...)
	if !s.Gateway {
		out.Add(s.Damage != "").Metric("store_unusable",
			"1 if this node does not serve because its store is damaged, missing or outdated, else 0. It is also exported while the node is not ready.")
		out.Add(s.IsInMinority).Metric("in_minority",
			"1 if this node reaches at most half of the nodes, including itself, else 0. It is also exported while the node is not ready.")
	}
	reportFindings(&out, s)
	if !s.Ready {
		return out
	}
	reportProcess(&out, s)
	reportTraffic(&out, s)
	if !s.Gateway {
		reportCluster(&out, s)
		reportJob(&out, s.Job)
		reportNamespaces(&out, s.Namespaces)
	}
	return append(out, s.Stats...)
}

func reportFindings(out *stat.Set, s *api.Status) {
	var all stat.Set
	for _, f := range s.Findings {
		labels := []string{"code", f.Code, "process", strings.ToValidUTF8(f.Process, "")}
		all.Add(1).Metric("finding",
			"1 for each finding that this process reports. The severity is critical, degraded, warning or info. "+
				"docs/reference/FINDINGS.md explains each code.",
			append(labels, "severity", string(f.Severity))...)
		if f.CausedBy != "" {
			all.Add(1).Metric("finding_cause",
				"1 for each finding that is the consequence of another one. cause is the code of the root cause.", append(labels, "cause", f.CausedBy)...)
		}
		if s.IsInMinority && !f.Subject.Equals(s.Subject()) {
			all.Add(1).Metric("finding_of_minority",
				"1 for each finding about others that this node reports while it reaches no majority, and so may be cut off.", labels...)
		}
	}
	for _, v := range all { // Findings with different causes can have the same labels
		isSame := func(other *stat.Value) bool { return other.Name == v.Name && slices.Equal(other.Labels, v.Labels) }
		if !slices.ContainsFunc(*out, isSame) {
			*out = append(*out, v)
		}
	}
	for _, i := range s.NodeHealth.Impaired {
		labels := []string{"peer", i.Node, "task", i.Task, "effect", string(i.Effect)}
		out.Add(1).Metric("node_impaired",
			"1 for each task that a running node cannot do. The effect is down, at_risk or degraded.", labels...)
	}
}

func reportProcess(out *stat.Set, s *api.Status) {
	out.Add(s.Epoch).Metric("epoch", "Version number of the cluster topology that this process uses.")
	out.Add(len(s.ForeignAddresses)).
		Metric("join_foreign_addresses", "Number of --join addresses at which a node of another cluster answers.")
	out.Add(s.DroppedLogLines).
		Metric("log_lines_dropped_total", "Log lines that were dropped because the log was blocked or closed.")
	out.Add(s.Clock.Offset).Metric("clock_offset_seconds",
		"Seconds by which this process's system clock is ahead of the cluster time; negative if it is behind.")
	out.Add(s.Clock.Verified).
		Metric("clock_verified", "1 once a majority of the nodes' clocks has agreed on the cluster time.")
	out.Add(len(s.Clock.SkewedPeers)).
		Metric("clock_skewed_peers", "Other nodes whose system clock is more than a second from the cluster time.")
	var expires int64
	if s.TLS != nil {
		expires = s.TLS.Expires.Unix()
		out.Add(expires).Metric("tls_expires_timestamp_seconds",
			"Unix time of the earliest expiration in this process's TLS certificate chain. Absent if it has no certificate.")
	}
	out.Add(expires).Metric("tls_expires_seconds",
		"Older name of unkai_tls_expires_timestamp_seconds; 0 if the process has no certificate.")
	out.Add(len(s.NodeHealth.Slow)).Metric("nodes_slow", "Cluster members that requests avoid because they are slow.")
	for _, n := range s.NodeHealth.Slow {
		level := 1
		if n.Stalled {
			level = 2
		}
		out.Add(level).Metric("node_slow",
			"1 for each node that requests avoid, or 2 if it cannot acknowledge writes. The cause is disk, cpu or link.", "peer", n.Node, "cause", n.Cause)
	}
}

func reportTraffic(out *stat.Set, s *api.Status) {
	for _, l := range s.Links {
		l.Report(out)
	}
	const zoneHelp = " the nodes of another zone, without TCP and TLS overhead. A gateway has no zone and reports all zones."
	for _, z := range s.ZoneTraffic {
		out.Add(z.BytesOut).Metric("zone_sent_bytes_total", "Bytes sent to"+zoneHelp, "peer_zone", z.Zone)
		out.Add(z.BytesIn).Metric("zone_received_bytes_total", "Bytes received from"+zoneHelp, "peer_zone", z.Zone)
	}
	for _, r := range s.Clients.RedisRefusals {
		out.Add(r.Count).Metric("redis_refusals_total",
			"Redis requests that were refused although Redis would serve them, by command and reason. 'unkai nodes' shows the remedy.", "command", r.Command, "reason", r.Reason)
	}
}

func reportCluster(out *stat.Set, s *api.Status) {
	s.FaultTolerance.Report(out)
	out.Add(s.Incarnation).
		Metric("incarnation", "Incarnation number of this node. It increases each time the node loses its data.")
	out.Add(s.IncarnationsUsed).
		Metric("incarnations_used", "Node incarnations that the cluster has used, of 65,535 in its life.")
	loss := cmp.Or(s.DataLoss, &api.DataLoss{})
	out.Add(len(loss.Suspect)).Metric("buckets_suspect",
		"Buckets that may lack acknowledged writes after a recovery, until an operator acknowledges the loss.")
	out.Add(len(loss.Lost)).
		Metric("buckets_lost", "Buckets that a recovery restarted empty, until an operator acknowledges the loss.")
	out.Add(len(s.HintLoss)).Metric("nodes_lost_hints",
		"Cluster members that may have lost writes to always-writable keys, until an operator acknowledges the loss.")
	if s.LastBackupAt != 0 {
		out.Add(float64(s.LastBackupAt)/1000).Metric("backup_last_success_timestamp_seconds",
			"Unix time at which the last backup of all keys completed. Absent if this node knows of none.")
	}
	for _, b := range s.Repair.PurgeBacklog {
		labels := []string{"why", b.Reason, "peer", b.Node}
		out.Add(b.Items).Metric("tombstones_waiting",
			"Tombstones that cannot be purged yet, by reason and by the node that they wait for.", labels...)
		out.Add(b.Bytes).Metric("tombstones_waiting_bytes",
			"Size in bytes of the tombstones that cannot be purged yet, by reason and by the node that they wait for.", labels...)
	}
}

func reportJob(out *stat.Set, running *api.Job) {
	out.Add(running != nil).
		Metric("job_running", "1 if a cluster job such as attach, detach or rebalance is running, else 0.")
	j := cmp.Or(running, &api.Job{})
	out.Add(j.State == api.JobPaused).Metric("job_paused", "1 if an operator has paused the running job, else 0.")
	out.Add(j.Planned.Bytes).Metric("job_planned_bytes", "Bytes that the running job plans to move.")
	out.Add(j.Migrated.Bytes).Metric("job_moved_bytes", "Bytes that the running job has moved.")
	out.Add(j.Planned.Replicas).Metric("job_planned_replicas", "Bucket replicas that the running job plans to move.")
	out.Add(j.Migrated.Replicas).Metric("job_moved_replicas", "Bucket replicas that the running job has moved.")
	out.Add(j.Rate).Metric("job_bytes_per_second",
		"Rate in bytes per second at which the running job moved data in the last 30 seconds. Prefer the rate of unkai_moved_bytes_total.")
	out.Add(j.SecondsLeft).
		Metric("job_left_seconds", "Estimated seconds until the running job finishes, or 0 if unknown.")
}
