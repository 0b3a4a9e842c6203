package status

import (
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
)

func TestGatewayOperationsAreCountedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table gatewayTable
		connected := map[kv.NodeID]string{1: "10.0.0.1", 2: "10.0.0.2"}
		table.record(1, api.GatewayReport{Uptime: 2, Reads: 5, Writes: 1, Latencies: api.Latencies{Reads: &api.Latency{P99: 0.25}}}, nil)
		table.record(2, api.GatewayReport{Uptime: 3600, Reads: 1000}, nil) // Only a baseline
		table.record(1, api.GatewayReport{Uptime: 6, Reads: 9, Writes: 3, Failures: 1}, nil)
		table.record(1, api.GatewayReport{Uptime: 4, Reads: 7, Writes: 2}, nil) // Delayed
		table.endSample(connected, 1)

		time.Sleep(reportTTL) // Gateway 2 stops reporting
		table.record(1, api.GatewayReport{Uptime: 30, Reads: 10, Writes: 3, Failures: 1, Host: strings.Repeat("h", 1000)}, nil)
		table.endSample(connected, 2)
		list := table.list(connected)
		if len(list) != 2 || len(list[0].Report.Host) != maxReportText || list[1].Address != "10.0.0.2" || list[1].Report != nil {
			t.Errorf("got gateways %+v", list)
		}

		h := api.History{Gateways: table.totals(), Nodes: []api.NodeHistory{{EndedAt: 3, Reads: []int64{1, 10, 100}, Writes: []int64{0, 0, 2}, Failures: []int64{0, 4, 0}}}}
		want := &api.OperationHistory{EndedAt: 3, Reads: []int64{1, 19, 101}, Writes: []int64{0, 3, 2}, Failures: []int64{0, 5, 0}, Partial: []bool{true, false, true}}
		want.ReadP99, want.WriteP99 = []int64{0, 250_000, 0}, []int64{0, 0, 0}
		if got := h.Sum(); !reflect.DeepEqual(got, want) {
			t.Errorf("got totals %+v, want %+v", got, want)
		}
		if h.Unresponsive = []string{"n"}; !h.Sum().Partial[1] {
			t.Error("a total without an unresponsive node is not marked as partial")
		}

		time.Sleep(baselineTTL)
		if table.endSample(nil, 3); len(table.reports) != 0 {
			t.Errorf("%d old reports remain", len(table.reports))
		}
	})
}
