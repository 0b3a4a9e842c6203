package admin

import (
	"unkai/internal/api"

	"github.com/prometheus/client_golang/prometheus"
)

// clusterMetrics are the figures without labels about the cluster, and about what
// became of operations in it.
var clusterMetrics = []metric{
	gauge("buckets", "Number of buckets (partitions of the key space) in the cluster.", func(s *api.Status) int64 { return int64(s.FaultTolerance.Buckets) }),
	gauge("buckets_moving", "Buckets that are migrating to other replicas.", func(s *api.Status) int64 { return int64(s.FaultTolerance.Migrating) }),
	gauge("buckets_without_write_quorum", "Buckets that have too few available replicas to accept writes.", func(s *api.Status) int64 { return int64(s.FaultTolerance.Writes.WithoutQuorum) }),
	gauge("buckets_without_read_quorum", "Buckets that have too few available replicas to serve reads.", func(s *api.Status) int64 { return int64(s.FaultTolerance.Reads.WithoutQuorum) }),
	gauge("survives_writes_nodes", "Further node failures that the cluster tolerates with every bucket writable, or -1 if a bucket is already unwritable.", func(s *api.Status) int64 { return int64(s.FaultTolerance.Writes.Nodes) }),
	gauge("survives_reads_nodes", "Further node failures that the cluster tolerates with every bucket readable, or -1 if a bucket is already unreadable.", func(s *api.Status) int64 { return int64(s.FaultTolerance.Reads.Nodes) }),
	gauge("restart_safe", "1 if any single node can be restarted without making keys unavailable, else 0.", func(s *api.Status) int64 { return flag(s.FaultTolerance.RestartSafe) }),
	gauge("nodes_away", "Cluster members that are unreachable from this node.", func(s *api.Status) int64 { return int64(len(s.FaultTolerance.Unreachable)) }),

	gauge("managers", "Number of managers (nodes that agree on the cluster topology).", func(s *api.Status) int64 { return int64(len(s.FaultTolerance.Managers.Nodes)) }),
	gauge("managers_alive", "Managers that are reachable from this node.", func(s *api.Status) int64 { return int64(s.FaultTolerance.Managers.Alive) }),
	gauge("manager", "1 if this node is a manager (it votes on the cluster topology), else 0.", func(s *api.Status) int64 { return flag(s.Manager.IsManager) }),
	gauge("manager_lead", "1 if this node is the leader of the managers and advances jobs, else 0.", func(s *api.Status) int64 { return flag(s.Manager.IsLeader) }),
	counter("manager_rounds", "Paxos rounds that this node started to decide the next topology.", func(s *api.Status) int64 { return s.Manager.Rounds }),
	counter("topologies", "Topology versions that this node has adopted.", func(s *api.Status) int64 { return s.Manager.TopologyChanges }),

	counter("moved_keys", "Keys that this node has transferred to new replicas during cluster jobs.", func(s *api.Status) int64 { return s.Operations.KeysTransferred }),
	gauge("job_running", "1 if a cluster job such as attach, detach or rebalance is running, else 0.", func(s *api.Status) int64 { return flag(s.Job != nil) }),
	gauge("job_planned_bytes", "Bytes that the running job plans to move.", func(s *api.Status) int64 { return runningJob(s).Planned.Bytes }),
	gauge("job_moved_bytes", "Bytes that the running job has moved.", func(s *api.Status) int64 { return runningJob(s).Migrated.Bytes }),
	gauge("job_planned_replicas", "Bucket replicas that the running job plans to move.", func(s *api.Status) int64 { return int64(runningJob(s).Planned.Replicas) }),
	gauge("job_moved_replicas", "Bucket replicas that the running job has moved.", func(s *api.Status) int64 { return int64(runningJob(s).Migrated.Replicas) }),

	gauge("copy_bytes_per_second", "Rate in bytes per second at which this node copied data to other nodes in the last second.", func(s *api.Status) int64 { return s.Throttle.Throughput }),
	gauge("copy_limit_bytes_per_second", "Limit in bytes per second that this node puts on background copying to protect client latency, or 0 if there is none.", func(s *api.Status) int64 { return s.Throttle.Limit }),

	counter("rounds_prepared", "Consensus rounds that needed a Paxos prepare phase.", func(s *api.Status) int64 { return s.Operations.Prepared }),
	counter("reads_hedged", "Reads sent to more replicas than the read quorum requires (hedged reads).", func(s *api.Status) int64 { return s.Operations.Hedged }),

	gauge("epoch_since_seconds", "Unix time at which this node adopted the current topology.", func(s *api.Status) float64 { return float64(s.Manager.TopologyChangedAt) / 1000 }),
	gauge("manager_lead_since_seconds", "Unix time at which this node became the leader of the managers, or 0 if it is not the leader.", func(s *api.Status) float64 { return float64(s.Manager.LeaderSince) / 1000 }),
	gauge("copy_strain", "Client p99 latency during background copying, relative to before it started. 0 if there is no copying or no client load.", func(s *api.Status) float64 { return s.Throttle.LatencyRatio }),
	gauge("job_bytes_per_second", "Rate in bytes per second at which the running job moved data in the last 30 seconds.", func(s *api.Status) float64 { return runningJob(s).Rate }),
	gauge("job_left_seconds", "Estimated seconds until the running job finishes, or 0 if unknown.", func(s *api.Status) float64 { return runningJob(s).SecondsLeft }),
}

// runningJob returns the running job, or an empty one.
func runningJob(s *api.Status) *api.Job {
	if s.Job == nil {
		return &api.Job{}
	}
	return s.Job
}

var (
	waitItems = prometheus.NewDesc("unkai_tombstones_waiting", "Tombstones that cannot be purged yet, by reason and by the node that they wait for.", []string{"why", "peer"}, nil)
	waitBytes = prometheus.NewDesc("unkai_tombstones_waiting_bytes", "Size in bytes of the tombstones that cannot be purged yet, by reason and by the node that they wait for.", []string{"why", "peer"}, nil)
)

// linkMetric is a public name for a figure of a Link; its label is the other's id.
type linkMetric struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(*api.Link) float64
}

// linkMetrics are the figures of each other member.
var linkMetrics = []linkMetric{
	linked("peer_up", "1 if the peer node is reachable, else 0. In a large cluster, it can be 1 without a direct connection.", prometheus.GaugeValue, func(l *api.Link) float64 { return float64(flag(l.Up)) }),
	linked("peer_round_trip_seconds", "Mean round-trip time in seconds of recent pings to the peer node.", prometheus.GaugeValue, func(l *api.Link) float64 { return l.RoundTrip }),
	linked("peer_open", "Requests to the peer node that await a response.", prometheus.GaugeValue, func(l *api.Link) float64 { return float64(l.InFlight) }),
	linked("peer_waiting_bytes", "Bytes queued for sending to the peer node.", prometheus.GaugeValue, func(l *api.Link) float64 { return float64(l.QueuedBytes) }),
	linked("peer_questions_total", "Requests sent to the peer node.", prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Calls) }),
	linked("peer_refused_total", "Requests not sent to the peer node because the queue was full or there was no connection.", prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Rejected) }),
	linked("peer_timeouts_total", "Requests to the peer node that timed out.", prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Timeouts) }),
	linked("peer_lost_total", "Requests to the peer node that failed because the connection broke.", prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Lost) }),
	linked("peer_connects_total", "Connections established to the peer node, including reconnections.", prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.Connects) }),
	linked("peer_received_bytes_total", "Bytes received on this process's outgoing connections to the peer node.", prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.BytesIn) }),
	linked("peer_sent_bytes_total", "Bytes sent on this process's outgoing connections to the peer node.", prometheus.CounterValue, func(l *api.Link) float64 { return float64(l.BytesOut) }),
}

func linked(name, help string, kind prometheus.ValueType, value func(*api.Link) float64) linkMetric {
	return linkMetric{prometheus.NewDesc("unkai_"+name, help, []string{"peer"}, nil), kind, value}
}
