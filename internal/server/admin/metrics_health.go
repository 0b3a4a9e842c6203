package admin

import (
	"strings"

	"unkai/internal/api"

	"github.com/prometheus/client_golang/prometheus"
)

// These Prometheus metrics report the nodes that run but serve badly: slow, impaired or overloaded ones.

var slowNodeDesc = prometheus.NewDesc("unkai_node_slow",
	"1 for each node that requests avoid, or 2 if it cannot acknowledge writes. The cause is disk, cpu or link.",
	[]string{"peer", "cause"}, nil)

var impairedDesc = prometheus.NewDesc("unkai_node_impaired",
	"1 for each task that a running node cannot do. The effect is down, at_risk or degraded.",
	[]string{"peer", "task", "effect"}, nil)

var findingDesc = prometheus.NewDesc("unkai_finding", "1 for each finding that this process reports. The severity is critical, degraded, warning or info. docs/TROUBLESHOOTING.md explains each code.",
	[]string{"code", "severity", "process"}, nil)

// collectFindings runs also while the process does not serve.
func collectFindings(ch chan<- prometheus.Metric, findings []api.Finding) {
	isSent := map[[3]string]bool{}
	for _, f := range findings {
		if labels := [3]string{f.Code, string(f.Severity), strings.ToValidUTF8(f.Process, "")}; !isSent[labels] {
			isSent[labels] = true
			ch <- prometheus.MustNewConstMetric(findingDesc, prometheus.GaugeValue, 1, labels[:]...)
		}
	}
}

// healthMetrics are exported by nodes and gateways that serve.
var healthMetrics = []metric{
	newGauge("nodes_slow", "Cluster members that requests avoid because they are slow.",
		func(s *api.Status) int64 { return int64(len(s.NodeHealth.Slow)) }),
	newGauge("overloaded", "1 while requests wait long for admission or are rejected, else 0.",
		func(s *api.Status) int64 { return boolToInt(s.Overload != nil) }),
	newGauge("admission_waiting", "Batches of requests that wait for admission.",
		func(s *api.Status) int64 { return s.Operations.Waiting }),
	newCounter("log_lines_dropped", "Log lines that were dropped because the log was blocked or closed.",
		func(s *api.Status) int64 { return s.DroppedLogLines }),
}

func collectHealth(ch chan<- prometheus.Metric, s *api.Status) {
	collectMetrics(ch, s, healthMetrics)
	for _, n := range s.NodeHealth.Slow {
		severity := float64(1 + boolToInt(n.Stalled))
		ch <- prometheus.MustNewConstMetric(slowNodeDesc, prometheus.GaugeValue, severity, n.Node, n.Cause)
	}
}
