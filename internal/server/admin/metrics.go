package admin

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"unkai/internal/api"
)

// This file defines the Prometheus metrics of /metrics. Each one reads a field of an api.Status, which the
// collector takes once per scrape. The metrics_*.go files define the others. The names are released and
// must not change, so some differ from the terms in their help texts.

// metric is a series without labels, read from a status.
type metric struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(*api.Status) float64
}

func newMetric[T int64 | float64](name, help string, kind prometheus.ValueType, value func(*api.Status) T) metric {
	return metric{
		prometheus.NewDesc("unkai_"+name, help, nil, nil), kind,
		func(s *api.Status) float64 { return float64(value(s)) },
	}
}

func newGauge[T int64 | float64](name, help string, value func(*api.Status) T) metric {
	return newMetric(name, help, prometheus.GaugeValue, value)
}

func newCounter[T int64 | float64](name, help string, value func(*api.Status) T) metric {
	return newMetric(name+"_total", help, prometheus.CounterValue, value)
}

func collectMetrics(ch chan<- prometheus.Metric, s *api.Status, list []metric) {
	for _, m := range list {
		ch <- prometheus.MustNewConstMetric(m.desc, m.kind, m.value(s))
	}
}

func boolToInt(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// clientCount returns a function that reads the client counter with the given memcached stat name.
func clientCount(name string) func(*api.Status) int64 {
	return func(s *api.Status) int64 { return s.Clients.Counts[name] }
}

// clientMetrics are the unlabeled metrics that both nodes and gateways export.
var clientMetrics = []metric{
	newGauge("epoch", "Version number of the cluster topology that this process uses.",
		func(s *api.Status) int64 { return int64(s.Epoch) }),
	newGauge("join_foreign_addresses", "Number of --join addresses at which a node of another cluster answers.",
		func(s *api.Status) int64 { return int64(len(s.ForeignAddresses)) }),
	newGauge("tls_expires_seconds", "Older name of unkai_tls_expires_timestamp_seconds; 0 if the process has no certificate.", func(s *api.Status) int64 {
		if s.TLS == nil {
			return 0
		}
		return s.TLS.ExpiresUnix
	}),
	newGauge("clock_offset_seconds",
		"Seconds by which this process's system clock is ahead of the cluster time; negative if it is behind.",
		func(s *api.Status) float64 { return s.Clock.Offset }),
	newGauge("clock_verified", "1 once a majority of the nodes' clocks has agreed on the cluster time.",
		func(s *api.Status) int64 { return boolToInt(s.Clock.Verified) }),
	newGauge("clock_skewed_peers", "Other nodes whose system clock is more than a second from the cluster time.",
		func(s *api.Status) int64 { return int64(len(s.Clock.SkewedPeers)) }),

	newGauge("connections", "Open memcached and Redis connections.",
		func(s *api.Status) int64 { return s.Clients.Connections }),
	newGauge("connections_limit", "Maximum number of memcached and Redis connections (--max-connections).",
		func(s *api.Status) int64 { return int64(s.Clients.MaxConnections) }),
	newCounter("connections_accepted", "Memcached and Redis connections accepted.",
		func(s *api.Status) int64 { return s.Clients.Accepted }),
	newCounter("connections_rejected", "Memcached and Redis connections rejected at the connection limit.",
		func(s *api.Status) int64 { return s.Clients.Rejected }),
	newCounter("connections_idle_closed", "Memcached and Redis connections closed by the idle timeout.",
		func(s *api.Status) int64 { return s.Clients.IdleClosed }),
	newCounter("connections_failure_closed", "Memcached client connections closed to signal a failed operation, because the client would misread an error reply.",
		func(s *api.Status) int64 { return s.Clients.FailureCloses }),
	newCounter("connections_panicked", "Memcached and Redis connections closed after a panic, which is a bug in Unkai.",
		func(s *api.Status) int64 { return s.Clients.Panics }),
	newGauge("buffers_bytes", "Bytes of buffer memory in use for large requests, values, replies and peer queues.",
		func(s *api.Status) int64 { return s.Clients.BufferBytes }),
	newCounter("buffers_refused", "Client requests rejected because the buffer memory for large values was exhausted.",
		func(s *api.Status) int64 { return s.Clients.NoMemory }),
	newCounter("received_bytes", "Bytes received from clients.", clientCount("bytes_read")),
	newCounter("sent_bytes", "Bytes sent to clients.", clientCount("bytes_written")),
	newCounter("commands_meta", "Client commands that used memcached's meta protocol.", clientCount("cmd_meta")),
	newCounter("redis_commands", "Commands received on the Redis port.", clientCount("unkai_redis_commands")),
	newCounter("redis_retries",
		"Times that a Redis command, script or transaction ran again because its key changed before the commit.",
		clientCount("unkai_redis_retries")),
	newCounter("get_expired", "Client reads that found an expired item.", clientCount("get_expired")),
	newCounter("get_flushed", "Client reads that found an item invalidated by flush_all.", clientCount("get_flushed")),
	newCounter("logins", "Authentication attempts by memcached and Redis clients.", clientCount("auth_cmds")),
	newCounter("logins_refused", "Failed authentication attempts by memcached and Redis clients.",
		clientCount("auth_errors")),
	newCounter("items_stored", "Items stored by client writes.", clientCount("total_items")),
	newCounter("values_without_room",
		"Client writes rejected because the store was full or buffer memory was exhausted.",
		clientCount("store_no_memory")),
	newCounter("values_too_large", "Client writes rejected because the value exceeded --max-value.",
		clientCount("store_too_large")),

	newCounter("operations_failed", "Client operations that failed, including those in doubt.",
		func(s *api.Status) int64 { return s.Clients.Failures }),
	newGauge("operations_running", "Client operations in flight.",
		func(s *api.Status) int64 { return s.Operations.Running }),
	newCounter("operations_in_doubt", "Failed client operations that may or may not have been applied.",
		func(s *api.Status) int64 { return s.Clients.InDoubt }),
	newCounter("operations_refused", "Client operations rejected because too many were in flight.",
		func(s *api.Status) int64 { return s.Operations.Rejected }),
	newCounter("operations_sent", "Client operations forwarded to a coordinator on another node.",
		func(s *api.Status) int64 { return s.Operations.Forwarded }),
	newCounter("operations_rerouted",
		"Client operations sent to another coordinator because the first was unavailable.",
		func(s *api.Status) int64 { return s.Operations.Rerouted }),
}

// nodeMetrics are the unlabeled metrics that only nodes export.
var nodeMetrics = []metric{
	newGauge("compaction_debt_bytes", "Estimated bytes that compactions must rewrite to catch up.",
		func(s *api.Status) int64 { return s.Store.CompactionDebt }),
	newGauge("level0_depth", "Sublevels in level 0 of the disk store. Writes slow down from 20.",
		func(s *api.Status) int64 { return s.Store.Level0Depth }),
	newCounter("write_stalls", "Times that all writes stopped for a flush or a compaction.",
		func(s *api.Status) int64 { return s.Store.WriteStalls }),
	newCounter("write_delay_seconds", "Time for which commits were delayed so that compactions keep up.",
		func(s *api.Status) float64 { return s.Store.WriteDelay.Seconds() }),
	newGauge("incarnation", "Incarnation number of this node. It increases each time the node loses its data.",
		func(s *api.Status) int64 { return int64(s.Incarnation) }),

	newGauge("store_items", "Items in this node's store, including expired items that are not yet removed.",
		func(s *api.Status) int64 { return s.Store.Items }),
	newGauge("store_tombstones", "Tombstones (records of deleted keys) in this node's store.",
		func(s *api.Status) int64 { return s.Store.Tombstones }),
	newGauge("store_items_bytes", "Total size in bytes of the keys and values in this node's store.",
		func(s *api.Status) int64 { return s.Store.Bytes }),
	newGauge("store_used_bytes", "Bytes of memory or disk that this node's store uses.",
		func(s *api.Status) int64 { return s.Store.Used }),
	newGauge("store_limit_bytes", "Maximum size in bytes of this node's store, or 0 if it has no limit.",
		func(s *api.Status) int64 { return s.Store.Limit }),
	newGauge("store_full", "1 if this node's store is full and rejects writes that need more space, else 0.",
		func(s *api.Status) int64 { return boolToInt(s.Store.Full) }),
	newCounter("store_damaged_records", "Corrupt records found in this node's store.",
		func(s *api.Status) int64 { return s.Store.Corrupt }),
	newCounter("store_writes", "Writes applied to this node's store.",
		func(s *api.Status) int64 { return s.Store.Writes }),
	newCounter("store_syncs", "Disk syncs (fsync) requested by this node's store.",
		func(s *api.Status) int64 { return s.Store.Syncs }),
	newCounter("store_cache_hits", "Store reads served from the record cache.",
		func(s *api.Status) int64 { return s.Store.CacheHits }),
	newCounter("store_cache_misses", "Store reads that missed the record cache.",
		func(s *api.Status) int64 { return s.Store.CacheMisses }),
	newGauge("store_cache_bytes", "Bytes of memory that the store's record cache uses.",
		func(s *api.Status) int64 { return s.Store.CacheBytes }),
	newCounter("index_unreadable_values",
		"Values stored or indexed that a secondary index could not read: not JSON, or nested more than 1,000 deep.",
		func(s *api.Status) int64 { return s.Store.UnreadableValues }),
	newGauge("expiry_backlog_seconds", "Seconds since the oldest key expired that this node must still remove.",
		func(s *api.Status) int64 { return s.Store.ExpiryBacklogSeconds }),
	newGauge("purge_backlog_seconds", "Longest time in seconds that a bucket has waited for this node to purge its tombstones. It excludes waits for other replicas; see unkai_tombstones_waiting.",
		func(s *api.Status) int64 { return s.Store.PurgeBacklogSeconds }),
	newGauge("sweep_backlog_buckets",
		"Buckets that this node must still scan once, after flush_all, a mode change or an upgrade.",
		func(s *api.Status) int64 { return s.Store.SweepBacklogBuckets }),
	newGauge("index_backlog_records", "Records whose stale index entries await removal.",
		func(s *api.Status) int64 { return s.Store.IndexBacklog }),

	newCounter("operations_shared", "Operations that shared a consensus round with another operation on the same key.",
		func(s *api.Status) int64 { return s.Rounds.Shared }),
	newCounter("operations_timeout", "Operations that timed out at this node's coordinator.",
		func(s *api.Status) int64 { return s.Rounds.Timeouts }),
	newCounter("items_expired", "Expired items that this node found and removed.",
		func(s *api.Status) int64 { return s.Rounds.Expired }),
	newGauge("ballots_used_ratio",
		"Fraction of the ballot counters that this node has used. At 1, it stores no more values.",
		func(s *api.Status) float64 { return s.Rounds.BallotsUsed }),
	newCounter("rounds_retried", "Consensus rounds retried because of a newer topology or ballot.",
		func(s *api.Status) int64 { return s.Rounds.Retried }),

	newGauge("unreconciled", "Keys known to differ between replicas, in the buckets that this node repairs.",
		func(s *api.Status) int64 { return s.Repair.Unreconciled }),
	newGauge("repair_oldest_seconds",
		"Seconds since this node's least recently verified bucket was found identical on all replicas.",
		func(s *api.Status) int64 { return int64(s.Repair.OldestSeconds) }),
	newCounter("repair_equal", "Anti-entropy comparisons that found a bucket identical on all replicas.",
		func(s *api.Status) int64 { return s.Repair.Equal }),
	newCounter("repair_different", "Anti-entropy comparisons that initially found a difference between replicas.",
		func(s *api.Status) int64 { return s.Repair.Different }),
	newCounter("repair_adopted",
		"Records that anti-entropy repair or bucket migration copied to this node from other replicas.",
		func(s *api.Status) int64 { return s.Repair.RecordsInstalled }),
	newCounter("repair_brought",
		"Records that this node's anti-entropy repair or bucket migration copied to other replicas.",
		func(s *api.Status) int64 { return s.Repair.RecordsSent }),
	newCounter("repair_settled", "Keys that anti-entropy repair or bucket migration reconciled with a consensus round.",
		func(s *api.Status) int64 { return s.Repair.Rounds }),
	newCounter("repair_failed", "Records that anti-entropy repair or bucket migration failed to store on this node.",
		func(s *api.Status) int64 { return s.Repair.Failed }),
	newCounter("repair_bytes",
		"Bytes of requests and responses exchanged by anti-entropy repair, bucket migration, key listings and backups.",
		func(s *api.Status) int64 { return s.Repair.Bytes }),
	newGauge("damaged_keys", "Keys known to be corrupt on this node and not yet restored from a replica.",
		func(s *api.Status) int64 { return s.Repair.CorruptKeys }),
	newCounter("repair_healed", "Corrupt records restored from other replicas.",
		func(s *api.Status) int64 { return s.Repair.Restored }),
	newCounter("scrub_records", "Records checked for corruption by the background scrub.",
		func(s *api.Status) int64 { return s.Repair.Scrubbed }),
	newCounter("scrub_passes", "Complete passes of the background scrub over this node's store. A pass takes three days, or longer above 2 TiB.",
		func(s *api.Status) int64 { return s.Repair.ScrubPasses }),
	newCounter("scrub_damaged", "Corrupt records found by the background scrub.",
		func(s *api.Status) int64 { return s.Repair.ScrubCorrupt }),
	newGauge("scrub_bucket", "The bucket that the background scrub has reached. It continues there after a restart.",
		func(s *api.Status) int64 { return s.Repair.ScrubBucket }),
	newCounter("scrub_mismatches", "Buckets whose Merkle tree or namespace counts the background scrub rebuilt because they did not match the records.",
		func(s *api.Status) int64 { return s.Repair.ScrubMismatches }),
	newGauge("rebuild_backlog_buckets", "Buckets waiting for a scan that builds their Merkle tree and namespace counts, as after a crash or a new namespace.",
		func(s *api.Status) int64 { return s.Repair.RebuildBacklog }),
	newCounter("purged", "Tombstones and other obsolete records purged from this node's store.",
		func(s *api.Status) int64 { return s.Repair.Purged }),
}

var (
	readyDesc    = prometheus.NewDesc("unkai_ready", "1 if this node or gateway serves clients, else 0.", nil, nil)
	unusableDesc = prometheus.NewDesc("unkai_store_unusable", "1 if this node does not serve because its store is damaged, missing or outdated, else 0. It is also exported while the node is not ready.",
		nil, nil)
	infoDesc = prometheus.NewDesc("unkai_info",
		"Always 1. The labels give the version, node ID, storage engine and sync policy.",
		[]string{"version", "node", "store", "sync"}, nil)
	commandsDesc = prometheus.NewDesc("unkai_commands_total", "Client operations, by command.",
		[]string{"command"}, nil)
	scannedDesc = prometheus.NewDesc("unkai_scanned_records_total", "Records read by scans of this node's store, by purpose: rebuild, scrub, repair, migration, listing (also backups and queries), mode_change, sweep (after flush_all or a mode change) or index_cleanup.",
		[]string{"purpose"}, nil)
	evictedDesc = prometheus.NewDesc("unkai_connections_evicted_total", "Client connections closed to protect other clients, by cause: stalled, closed or pipeline. The log names the client.",
		[]string{"cause"}, nil)
	refusalsDesc = prometheus.NewDesc("unkai_redis_refusals_total", "Redis requests that were refused although Redis would serve them, by command and reason. 'unkai nodes' shows the remedy.",
		[]string{"command", "reason"}, nil)
	resultsDesc = prometheus.NewDesc("unkai_results_total", "Client operations on a key, by command and result.",
		[]string{"command", "result"}, nil)
)

// labeledCounts maps memcached stats to labeled metrics.
var labeledCounts = []struct {
	desc   *prometheus.Desc
	labels []string
	count  string
}{
	{commandsDesc, []string{"get"}, "cmd_get"},
	{commandsDesc, []string{"set"}, "cmd_set"},
	{commandsDesc, []string{"touch"}, "cmd_touch"},
	{commandsDesc, []string{"flush"}, "cmd_flush"},
	{resultsDesc, []string{"get", "hit"}, "get_hits"},
	{resultsDesc, []string{"get", "miss"}, "get_misses"},
	{resultsDesc, []string{"touch", "hit"}, "touch_hits"},
	{resultsDesc, []string{"touch", "miss"}, "touch_misses"},
	{resultsDesc, []string{"incr", "hit"}, "incr_hits"},
	{resultsDesc, []string{"incr", "miss"}, "incr_misses"},
	{resultsDesc, []string{"decr", "hit"}, "decr_hits"},
	{resultsDesc, []string{"decr", "miss"}, "decr_misses"},
	{resultsDesc, []string{"delete", "hit"}, "delete_hits"},
	{resultsDesc, []string{"delete", "miss"}, "delete_misses"},
	{resultsDesc, []string{"cas", "hit"}, "cas_hits"},
	{resultsDesc, []string{"cas", "miss"}, "cas_misses"},
	{resultsDesc, []string{"cas", "exists"}, "cas_badval"},
}

// collector derives metrics from a status at scrape time, so requests do not update a second set of
// counters. While the process is not serving, the collector exports only unkai_ready, unkai_info,
// unkai_finding, unkai_node_impaired and unkai_store_unusable, because zeros would look like data loss.
type collector func() api.Status

func (c collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- readyDesc
	ch <- infoDesc
	ch <- unusableDesc
	ch <- commandsDesc
	ch <- resultsDesc
	ch <- refusalsDesc
	ch <- evictedDesc
	ch <- scannedDesc
	ch <- slowNodeDesc
	ch <- impairedDesc
	ch <- findingDesc
	ch <- requestDurationDesc
	ch <- fsyncDurationDesc
	ch <- tlsExpiresDesc
	ch <- lastBackupDesc
	ch <- zoneSentDesc
	ch <- zoneReceivedDesc
	for _, list := range [][]metric{clientMetrics, healthMetrics, nodeMetrics, clusterMetrics, eventualMetrics} {
		for i := range list {
			ch <- list[i].desc
		}
	}
	for _, m := range linkMetrics {
		ch <- m.desc
	}
	for _, m := range namespaceMetrics {
		ch <- m.desc
	}
	ch <- purgeBacklogItemsDesc
	ch <- purgeBacklogBytesDesc
}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	s := c()
	send := func(d *prometheus.Desc, kind prometheus.ValueType, v int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, kind, float64(v), labels...)
	}
	send(readyDesc, prometheus.GaugeValue, boolToInt(s.Ready && s.RejectReason == ""))
	send(infoDesc, prometheus.GaugeValue, 1, s.Version, s.Node, s.StoreKind, s.Sync)
	if !s.Gateway {
		send(unusableDesc, prometheus.GaugeValue, boolToInt(s.Damage != ""))
	}
	for _, i := range s.NodeHealth.Impaired {
		send(impairedDesc, prometheus.GaugeValue, 1, i.Node, i.Task, string(i.Effect))
	}
	collectFindings(ch, &s)
	if !s.Ready {
		return
	}
	collectMetrics(ch, &s, clientMetrics)
	collectHealth(ch, &s)
	collectHistograms(ch, &s)
	collectTimestamps(ch, &s)
	collectZoneTraffic(ch, &s)
	for i := range s.Links {
		for _, m := range linkMetrics {
			ch <- prometheus.MustNewConstMetric(m.desc, m.kind, m.value(&s.Links[i]), s.Links[i].Node)
		}
	}
	for cause, count := range s.Clients.Evicted {
		send(evictedDesc, prometheus.CounterValue, count, cause)
	}
	for _, r := range s.Clients.RedisRefusals {
		send(refusalsDesc, prometheus.CounterValue, r.Count, r.Command, r.Reason)
	}
	for _, l := range labeledCounts {
		send(l.desc, prometheus.CounterValue, s.Clients.Counts[l.count], l.labels...)
	}
	if s.Gateway {
		return
	}
	collectMetrics(ch, &s, nodeMetrics)
	collectMetrics(ch, &s, clusterMetrics)
	collectNamespaces(&s, ch)
	for purpose, records := range s.Store.Scanned {
		send(scannedDesc, prometheus.CounterValue, records, purpose)
	}
	for _, backlog := range s.Repair.PurgeBacklog {
		send(purgeBacklogItemsDesc, prometheus.GaugeValue, backlog.Items, backlog.Reason, backlog.Node)
		send(purgeBacklogBytesDesc, prometheus.GaugeValue, backlog.Bytes, backlog.Reason, backlog.Node)
	}
}

func newRegistry(status func() api.Status) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(
		collector(status),
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	return r
}
