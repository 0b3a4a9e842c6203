package top

import (
	"testing"

	"unkai/internal/api"
)

func TestTotalsIncludeGateways(t *testing.T) {
	prev, cur := makeSamples(1)
	cur.nodes.Gateways = 2
	checkContains(t, "an older node", formatTotals(prev, cur), "1234 reads/s", "excludes 2 gateways with unknown rates")
	cur.nodes.GatewayList = []api.Gateway{{Report: &api.GatewayReport{ReadRate: 10000, WriteRate: 20, FailureRate: 28}}, {}}
	checkContains(t, "the totals", formatTotals(prev, cur), "11234 reads/s, 22 writes/s, 28 failed/s",
		"includes 1 gateway: 10000 reads/s, 20 writes/s, 28 failed/s", "excludes 1 gateway with unknown rates")
}

func TestLatencyIncludesGateways(t *testing.T) {
	prev, cur := makeSamples(1)
	report := &api.GatewayReport{Host: "app1", ReadRate: 4, Latencies: api.Latencies{Reads: &api.Latency{P99: 0.25}}}
	cur.nodes.GatewayList = []api.Gateway{{Report: report}}
	checkContains(t, "the frame", Snapshot(prev, cur), "failed/s, p99 250ms", "GATEWAY", "app1")
}

func TestRatesFallBackToHistory(t *testing.T) {
	prev, cur := makeSamples(1)
	clear(cur.statuses)
	h := &cur.history.Nodes[0]
	h.Failures = make([]int64, len(h.Reads))
	checkContains(t, "the totals", formatTotals(prev, cur), "20 reads/s, 0 writes/s, 0 failed/s")
	cur.history = nil
	checkContains(t, "the totals without a history", formatTotals(prev, cur), "no rates yet")
}
