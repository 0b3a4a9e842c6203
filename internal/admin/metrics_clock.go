package admin

import "github.com/prometheus/client_golang/prometheus"

var clockOffsetDesc = plain("clock_offset_seconds", "Seconds by which this process's system clock is ahead of the cluster time; negative if it is behind.")

// clockMetrics are exported by nodes and gateways.
var clockMetrics = []metric{
	gauge("clock_verified", "1 once a majority of the nodes' clocks has agreed on the cluster time.", func(s *Snapshot) int64 { return flag(s.Clock.Verified) }),
	gauge("clock_skewed_peers", "Other nodes whose system clock is more than a second from the cluster time.", func(s *Snapshot) int64 { return int64(len(s.Clock.SkewedPeers)) }),
}

func describeClock(ch chan<- *prometheus.Desc) {
	ch <- clockOffsetDesc
	for _, m := range clockMetrics {
		ch <- m.desc
	}
}

func collectClock(s *Snapshot, ch chan<- prometheus.Metric) {
	ch <- prometheus.MustNewConstMetric(clockOffsetDesc, prometheus.GaugeValue, s.Clock.Offset)
	for _, m := range clockMetrics {
		ch <- prometheus.MustNewConstMetric(m.desc, m.kind, float64(m.value(s)))
	}
}
