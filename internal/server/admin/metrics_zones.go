package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"unkai/internal/api"
)

// These Prometheus metrics count the peer traffic between zones.

const zoneTrafficHelp = " the nodes of another zone, without TCP and TLS overhead. A gateway has no zone and reports all zones."

var (
	zoneSentDesc = prometheus.NewDesc("unkai_zone_sent_bytes_total", "Bytes sent to"+zoneTrafficHelp,
		[]string{"peer_zone"}, nil)
	zoneReceivedDesc = prometheus.NewDesc("unkai_zone_received_bytes_total", "Bytes received from"+zoneTrafficHelp,
		[]string{"peer_zone"}, nil)
)

func collectZoneTraffic(ch chan<- prometheus.Metric, s *api.Status) {
	for _, z := range s.ZoneTraffic {
		ch <- prometheus.MustNewConstMetric(zoneSentDesc, prometheus.CounterValue, float64(z.BytesOut), z.Zone)
		ch <- prometheus.MustNewConstMetric(zoneReceivedDesc, prometheus.CounterValue, float64(z.BytesIn), z.Zone)
	}
}
