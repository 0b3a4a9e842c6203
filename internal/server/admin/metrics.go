package admin

import (
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"unkai/internal/api"
	"unkai/internal/telemetry/latency"
	"unkai/internal/telemetry/stat"
)

// collector exports the statistics of a status, which it takes once per scrape.
type collector func() api.Status

// Describe sends nothing, because the metrics depend on the state of the process.
func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	for _, v := range listStatistics(new(c())) {
		if v.Name != "" {
			ch <- newMetric(v)
		}
	}
}

func newMetric(v *stat.Value) prometheus.Metric {
	labels := prometheus.Labels{}
	for pair := range slices.Chunk(v.Labels, 2) {
		labels[pair[0]] = pair[1]
	}
	desc := prometheus.NewDesc(v.Name, v.Help, nil, labels)
	if s, isHistogram := v.Value.(latency.Snapshot); isHistogram {
		buckets := make(map[float64]uint64, len(latency.Bounds))
		var cumulative uint64
		for i, bound := range latency.Bounds {
			cumulative += s.Counts[i]
			buckets[bound.Seconds()] = cumulative
		}
		return prometheus.MustNewConstHistogram(desc, s.Count(), s.Seconds, buckets)
	}
	if strings.HasSuffix(v.Name, "_total") {
		return prometheus.MustNewConstMetric(desc, prometheus.CounterValue, v.Number())
	}
	return prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, v.Number())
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
