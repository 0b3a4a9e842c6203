package admin

import (
	"strconv"
	"strings"
	"unicode/utf8"

	"unkai/internal/api"

	"github.com/prometheus/client_golang/prometheus"
)

// These Prometheus metrics describe namespaces and always-writable keys.

// maxNamespaceLabels is how many namespaces, in prefix order, get their own label. The others share
// one label.
// The limit bounds the number of time series.
const maxNamespaceLabels = 100

// These labels cannot collide with a prefix, because a namespace's prefix contains no spaces.
const (
	otherKeys       = "all other keys"
	otherNamespaces = "all other namespaces"
)

type namespaceMetric struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(*api.Namespace) int64
}

func newNamespaceMetric(
	name, help string, kind prometheus.ValueType, value func(*api.Namespace) int64,
) namespaceMetric {
	return namespaceMetric{prometheus.NewDesc("unkai_namespace_"+name, help, []string{"namespace"}, nil), kind, value}
}

// namespaceMetrics are exported only if namespaces exist. The gauges count a bucket on its first reachable
// replica, so the next replica reports the keys of a node that is down.
var namespaceMetrics = []namespaceMetric{
	newNamespaceMetric("keys", "Keys in the namespace for which this node is the first reachable replica. Sum over all nodes for the cluster's total.",
		prometheus.GaugeValue, func(n *api.Namespace) int64 { return n.Keys }),
	newNamespaceMetric("bytes",
		"Size in bytes of the namespace's keys and values for which this node is the first reachable replica.",
		prometheus.GaugeValue, func(n *api.Namespace) int64 { return n.Bytes }),
	newNamespaceMetric("keys_with_siblings", "Keys in the namespace that have siblings (conflicting versions) and for which this node is the first reachable replica.",
		prometheus.GaugeValue, func(n *api.Namespace) int64 { return n.KeysWithSiblings }),
	newNamespaceMetric("operations_total", "Operations on the namespace that this node has run.",
		prometheus.CounterValue, func(n *api.Namespace) int64 { return n.Operations }),
	newNamespaceMetric("conflicts_total",
		"Reads of the namespace at this node that found siblings (conflicting versions).",
		prometheus.CounterValue, func(n *api.Namespace) int64 { return n.Conflicts }),
	newNamespaceMetric("evictions_total",
		"Keys of the namespace that this node has evicted. Sum over all nodes for the cluster's total.",
		prometheus.CounterValue, func(n *api.Namespace) int64 { return n.Evictions }),
}

// eventualMetrics are exported only if the status has statistics for always-writable keys.
// A node's status has them if any namespace exists, whatever its consistency mode.
var eventualMetrics = []metric{
	newGauge("hints", "Hints (writes kept for unreachable replicas) that this node stores.",
		func(s *api.Status) int64 { return s.Eventual.Hints }),
	newGauge("hints_bytes", "Size in bytes of the keys and values in the hints that this node stores.",
		func(s *api.Status) int64 { return s.Eventual.HintBytes }),
	newCounter("hints_given",
		"Writes that this node sent to stand-in nodes as hints, because a replica was unreachable.",
		func(s *api.Status) int64 { return s.Eventual.Hinted }),
	newCounter("hints_handed_over", "Hints that this node has delivered to their replicas (hinted handoff).",
		func(s *api.Status) int64 { return s.Eventual.HandedOff }),
	newCounter("changes_short",
		"Writes of always-writable keys that were stored on fewer than W nodes, because no more were reachable.",
		func(s *api.Status) int64 { return s.Eventual.UnderReplicated }),
}

func collectNamespaces(s *api.Status, ch chan<- prometheus.Metric) {
	if s.Eventual != nil {
		collectMetrics(ch, s, eventualMetrics)
	}
	for _, m := range namespaceMetrics {
		othersTotal := int64(0)
		for i := range s.Namespaces {
			n := &s.Namespaces[i]
			if i > maxNamespaceLabels { // Entry 0 is the default for all other keys.
				othersTotal += m.value(n)
				continue
			}
			ch <- prometheus.MustNewConstMetric(m.desc, m.kind, float64(m.value(n)), namespaceLabel(n.Prefix))
		}
		if len(s.Namespaces) > maxNamespaceLabels+1 {
			ch <- prometheus.MustNewConstMetric(m.desc, m.kind, float64(othersTotal), otherNamespaces)
		}
	}
}

// namespaceLabel returns a prefix as a label. It quotes a prefix that is not printable UTF-8, and
// one that could equal another prefix in quotes.
func namespaceLabel(prefix string) string {
	switch {
	case prefix == "":
		return otherKeys
	case !utf8.ValidString(prefix), strings.ContainsFunc(prefix, api.IsControl):
		return strconv.QuoteToASCII(prefix)
	case prefix[0] == '"' && strings.Contains(prefix, `\`):
		return strconv.QuoteToASCII(prefix)
	}
	return prefix
}
