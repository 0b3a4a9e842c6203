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

var causeDesc = prometheus.NewDesc("unkai_finding_cause",
	"1 for each finding that is the consequence of another one. cause is the code of the root cause.",
	[]string{"code", "process", "cause"}, nil)

var minorityDesc = prometheus.NewDesc("unkai_finding_of_minority",
	"1 for each finding about others that this node reports while it reaches no majority, and so may be cut off.",
	[]string{"code", "process"}, nil)

var inMinorityDesc = prometheus.NewDesc("unkai_in_minority",
	"1 if this node reaches at most half of the nodes, including itself, else 0. It is also exported while the node is not ready.", nil, nil)

// collectFindings runs also while the process does not serve.
func collectFindings(ch chan<- prometheus.Metric, s *api.Status) {
	if !s.Gateway {
		ch <- prometheus.MustNewConstMetric(inMinorityDesc, prometheus.GaugeValue, float64(boolToInt(s.IsInMinority)))
	}
	type series struct {
		desc   *prometheus.Desc
		labels string
	}
	isSent := map[series]bool{}
	send := func(desc *prometheus.Desc, labels ...string) {
		if key := (series{desc, strings.Join(labels, "\x00")}); !isSent[key] {
			isSent[key] = true
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, 1, labels...)
		}
	}
	for _, f := range s.Findings {
		process := strings.ToValidUTF8(f.Process, "")
		send(findingDesc, f.Code, string(f.Severity), process)
		if f.CausedBy != "" {
			send(causeDesc, f.Code, process, f.CausedBy)
		}
		if s.IsInMinority && !f.Subject.Equals(s.Subject()) {
			send(minorityDesc, f.Code, process)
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
