package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/monitor/latency"
)

// These Prometheus metrics are latency histograms and timestamps.

var (
	requestDurationDesc = prometheus.NewDesc("unkai_request_duration_seconds", "Seconds to execute the operations of this process's own clients, including failed ones. Pipelined operations share the duration of their batch.",
		[]string{"operation"}, nil)
	fsyncDurationDesc = prometheus.NewDesc("unkai_fsync_duration_seconds",
		"Seconds per fsync of this node's write-ahead log.",
		nil, nil)

	// These timestamps are absent while they are unknown.
	tlsExpiresDesc = prometheus.NewDesc("unkai_tls_expires_timestamp_seconds", "Unix time of the earliest expiration in this process's TLS certificate chain. Absent if it has no certificate.",
		nil, nil)
	lastBackupDesc = prometheus.NewDesc("unkai_backup_last_success_timestamp_seconds",
		"Unix time at which the last backup of all keys completed. Absent if this node knows of none.",
		nil, nil)
)

func collectHistograms(ch chan<- prometheus.Metric, s *api.Status) {
	for kind := range unkai.Kinds {
		ch <- newHistogram(requestDurationDesc, &s.Clients.Durations[kind], kind.String())
	}
	if !s.Gateway {
		ch <- newHistogram(fsyncDurationDesc, &s.Store.SyncDurations)
	}
}

func newHistogram(desc *prometheus.Desc, s *latency.Snapshot, labels ...string) prometheus.Metric {
	buckets := make(map[float64]uint64, len(latency.Bounds))
	var cumulative uint64
	for i, bound := range latency.Bounds {
		cumulative += s.Counts[i]
		buckets[bound.Seconds()] = cumulative
	}
	return prometheus.MustNewConstHistogram(desc, s.Count(), s.Seconds, buckets, labels...)
}

func collectTimestamps(ch chan<- prometheus.Metric, s *api.Status) {
	if s.TLS != nil {
		ch <- prometheus.MustNewConstMetric(tlsExpiresDesc, prometheus.GaugeValue, float64(s.TLS.ExpiresUnix))
	}
	if s.LastBackupAt != 0 && !s.Gateway {
		ch <- prometheus.MustNewConstMetric(lastBackupDesc, prometheus.GaugeValue, float64(s.LastBackupAt)/1000)
	}
}
