package admin

import (
	"unkai/internal/api"

	"github.com/prometheus/client_golang/prometheus"
)

// clusterMetrics describe the cluster as this node sees it, and the node's work on it. Gateways omit them.
var clusterMetrics = []metric{
	newGauge("buckets", "Number of buckets (partitions of the key space) in the cluster.",
		func(s *api.Status) int64 { return int64(s.FaultTolerance.Buckets) }),
	newGauge("buckets_moving", "Buckets that are migrating to other replicas.",
		func(s *api.Status) int64 { return int64(s.FaultTolerance.Migrating) }),
	newGauge("buckets_without_write_quorum", "Buckets that have too few available replicas to accept writes.",
		func(s *api.Status) int64 { return int64(s.FaultTolerance.Writes.WithoutQuorum) }),
	newGauge("buckets_without_read_quorum", "Buckets that have too few available replicas to serve reads.",
		func(s *api.Status) int64 { return int64(s.FaultTolerance.Reads.WithoutQuorum) }),
	newGauge("survives_writes_nodes", "Further node failures that the cluster tolerates with every bucket writable, or -1 if a bucket is already unwritable.",
		func(s *api.Status) int64 { return int64(s.FaultTolerance.Writes.Nodes) }),
	newGauge("survives_reads_nodes", "Further node failures that the cluster tolerates with every bucket readable, or -1 if a bucket is already unreadable.",
		func(s *api.Status) int64 { return int64(s.FaultTolerance.Reads.Nodes) }),
	newGauge("restart_safe", "1 if any single node can be restarted without making keys unavailable, else 0.",
		func(s *api.Status) int64 { return boolToInt(s.FaultTolerance.RestartSafe) }),
	newGauge("nodes_away", "Cluster members that are unreachable from this node.",
		func(s *api.Status) int64 { return int64(len(s.FaultTolerance.Unreachable)) }),
	newGauge("nodes_damaged",
		"Cluster members that run but do not serve, because their store is damaged, missing or outdated.",
		func(s *api.Status) int64 { return int64(len(s.FaultTolerance.Damaged)) }),
	newGauge("nodes_corrupt", "Cluster members with unreadable records that are not yet restored.",
		func(s *api.Status) int64 { return int64(len(s.FaultTolerance.Corrupt)) }),
	newGauge("zones_critical", "Zones whose loss alone would make keys unavailable or leave the managers without a majority. 0 if all nodes are in one zone.",
		func(s *api.Status) int64 { return int64(len(s.FaultTolerance.CriticalZones)) }),
	newGauge("buckets_suspect",
		"Buckets that may lack acknowledged writes after a recovery, until an operator acknowledges the loss.",
		func(s *api.Status) int64 { return int64(len(dataLoss(s).Suspect)) }),
	newGauge("buckets_lost", "Buckets that a recovery restarted empty, until an operator acknowledges the loss.",
		func(s *api.Status) int64 { return int64(len(dataLoss(s).Lost)) }),
	newGauge("nodes_lost_hints",
		"Cluster members that may have lost writes to always-writable keys, until an operator acknowledges the loss.",
		func(s *api.Status) int64 { return int64(len(s.HintLoss)) }),
	// A node uses an incarnation when it joins or rejoins empty. Neither is possible once all are used.
	newGauge("incarnations_used", "Node incarnations that the cluster has used, of 65,535 in its life.",
		func(s *api.Status) int64 { return int64(s.IncarnationsUsed) }),

	newGauge("managers", "Number of managers (nodes that agree on the cluster topology).",
		func(s *api.Status) int64 { return int64(len(s.FaultTolerance.Managers.Nodes)) }),
	newGauge("managers_alive", "Managers that are reachable from this node.",
		func(s *api.Status) int64 { return int64(s.FaultTolerance.Managers.Alive) }),
	newGauge("manager", "1 if this node is a manager (it votes on the cluster topology), else 0.",
		func(s *api.Status) int64 { return boolToInt(s.Manager.IsManager) }),
	newGauge("manager_lead", "1 if this node is the leader of the managers and advances jobs, else 0.",
		func(s *api.Status) int64 { return boolToInt(s.Manager.IsLeader) }),
	newCounter("manager_rounds", "Paxos rounds that this node started to decide the next topology.",
		func(s *api.Status) int64 { return s.Manager.Rounds }),
	newCounter("topologies", "Topology versions that this node has adopted.",
		func(s *api.Status) int64 { return s.Manager.TopologyChanges }),

	newCounter("moved_keys", "Keys that this node has transferred to new replicas during cluster jobs.",
		func(s *api.Status) int64 { return s.Operations.KeysTransferred }),
	newCounter("moved_bytes", "Bytes of keys and values that this node has transferred during cluster jobs.",
		func(s *api.Status) int64 { return s.Operations.BytesTransferred }),
	newGauge("job_running", "1 if a cluster job such as attach, detach or rebalance is running, else 0.",
		func(s *api.Status) int64 { return boolToInt(s.Job != nil) }),
	newGauge("job_paused", "1 if an operator has paused the running job, else 0.",
		func(s *api.Status) int64 { return boolToInt(runningJob(s).State == api.JobPaused) }),
	newGauge("job_planned_bytes", "Bytes that the running job plans to move.",
		func(s *api.Status) int64 { return runningJob(s).Planned.Bytes }),
	newGauge("job_moved_bytes", "Bytes that the running job has moved.",
		func(s *api.Status) int64 { return runningJob(s).Migrated.Bytes }),
	newGauge("job_planned_replicas", "Bucket replicas that the running job plans to move.",
		func(s *api.Status) int64 { return int64(runningJob(s).Planned.Replicas) }),
	newGauge("job_moved_replicas", "Bucket replicas that the running job has moved.",
		func(s *api.Status) int64 { return int64(runningJob(s).Migrated.Replicas) }),

	newCounter("copy_bytes", "Bytes that this node copied to other nodes in the background.",
		func(s *api.Status) int64 { return s.Throttle.CopiedBytes }),
	newGauge("copy_bytes_per_second", "Rate in bytes per second at which this node copied data to other nodes in the last second. Prefer the rate of unkai_copy_bytes_total.",
		func(s *api.Status) int64 { return s.Throttle.Throughput }),
	newGauge("copy_limit_bytes_per_second", "Limit in bytes per second that this node puts on background copying to protect client latency, or 0 if there is none.",
		func(s *api.Status) int64 { return s.Throttle.Limit }),

	newCounter("rounds_prepared", "Consensus rounds that needed a Paxos prepare phase.",
		func(s *api.Status) int64 { return s.Operations.Prepared }),
	newCounter("reads_hedged", "Reads sent to more replicas than the read quorum requires (hedged reads).",
		func(s *api.Status) int64 { return s.Operations.Hedged }),

	newGauge("epoch_since_seconds", "Unix time at which this node adopted the current topology.",
		func(s *api.Status) float64 { return float64(s.Manager.TopologyChangedAt) / 1000 }),
	newGauge("manager_lead_since_seconds",
		"Unix time at which this node became the leader of the managers, or 0 if it is not the leader.",
		func(s *api.Status) float64 { return float64(s.Manager.LeaderSince) / 1000 }),
	newGauge("copy_strain", "Client p99 latency during background copying, relative to before it started. 0 if there is no copying or no client load.",
		func(s *api.Status) float64 { return s.Throttle.LatencyRatio }),
	newGauge("job_bytes_per_second", "Rate in bytes per second at which the running job moved data in the last 30 seconds. Prefer the rate of unkai_moved_bytes_total.",
		func(s *api.Status) float64 { return runningJob(s).Rate }),
	newGauge("job_left_seconds", "Estimated seconds until the running job finishes, or 0 if unknown.",
		func(s *api.Status) float64 { return runningJob(s).SecondsLeft }),
}

func dataLoss(s *api.Status) *api.DataLoss {
	if s.DataLoss == nil {
		return &api.DataLoss{}
	}
	return s.DataLoss
}

func runningJob(s *api.Status) *api.Job {
	if s.Job == nil {
		return &api.Job{}
	}
	return s.Job
}

// api.PurgeBacklog.Reason lists the values of the "why" label.
var (
	purgeBacklogItemsDesc = prometheus.NewDesc("unkai_tombstones_waiting",
		"Tombstones that cannot be purged yet, by reason and by the node that they wait for.",
		[]string{"why", "peer"}, nil)
	purgeBacklogBytesDesc = prometheus.NewDesc("unkai_tombstones_waiting_bytes",
		"Size in bytes of the tombstones that cannot be purged yet, by reason and by the node that they wait for.",
		[]string{"why", "peer"}, nil)
)

// linkMetric is a metric of an api.Link, labeled with the peer's node ID.
type linkMetric struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(*api.Link) float64
}

var linkMetrics = []linkMetric{
	newLinkMetric("peer_up",
		"1 if the peer node is reachable, else 0. In a large cluster, it can be 1 without a direct connection.",
		prometheus.GaugeValue, func(l *api.Link) float64 { return float64(boolToInt(l.Up)) }),
	newLinkMetric("peer_round_trip_seconds",
		"Network round-trip time in seconds to the peer node: the shortest of the last eight measurements.",
		prometheus.GaugeValue, func(l *api.Link) float64 { return l.RoundTrip }),
	newLinkMetric("peer_open", "Requests to the peer node that await a response.",
		prometheus.GaugeValue, func(l *api.Link) float64 { return float64(l.InFlight) }),
	newLinkMetric("peer_waiting_bytes", "Bytes queued for sending to the peer node.",
		prometheus.GaugeValue, func(l *api.Link) float64 { return float64(l.QueuedBytes) }),
	newLinkMetric("peer_questions_total", "Requests sent to the peer node.",
		prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Calls) }),
	newLinkMetric("peer_refused_total",
		"Requests not sent to the peer node because the queue was full or there was no connection.",
		prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Rejected) }),
	newLinkMetric("peer_timeouts_total", "Requests to the peer node that timed out.",
		prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Timeouts) }),
	newLinkMetric("peer_lost_total", "Requests to the peer node that failed because the connection broke.",
		prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Lost) }),
	newLinkMetric("peer_connects_total", "Connections established to the peer node, including reconnections.",
		prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Connects) }),
	newLinkMetric("peer_received_bytes_total",
		"Bytes received on this process's outgoing connections to the peer node.",
		prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.BytesIn) }),
	newLinkMetric("peer_sent_bytes_total", "Bytes sent on this process's outgoing connections to the peer node.",
		prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.BytesOut) }),
}

func newLinkMetric(name, help string, kind prometheus.ValueType, value func(*api.Link) float64) linkMetric {
	return linkMetric{prometheus.NewDesc("unkai_"+name, help, []string{"peer"}, nil), kind, value}
}
