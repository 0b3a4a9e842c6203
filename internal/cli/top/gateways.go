package top

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
)

// 'unkai top' polls only cluster members, and so no gateways. Their rates come from the reports that they send to
// the nodes.

// sumGateways returns the total rates of the gateways that have reported, and their number.
func sumGateways(nodes *api.NodeList) (sum rates, reporting int) {
	for _, g := range nodes.GatewayList {
		if r := g.Report; r != nil {
			reporting++
			sum.add(rates{reads: r.ReadRate, writes: r.WriteRate, failures: r.FailureRate})
		}
	}
	return sum, reporting
}

// formatGateways returns the lines below the totals that say how much of them comes from gateways.
// Each line starts with a newline.
func formatGateways(sum rates, reporting, connected int) (text string) {
	if reporting > 0 {
		text += fmt.Sprintf("\nincludes %s: %v", humanize.Plural(reporting, "gateway"), sum)
	}
	if connected > reporting {
		text += fmt.Sprintf("\nexcludes %s with unknown rates", humanize.Plural(connected-reporting, "gateway"))
	}
	return text
}

// maxGatewayRows limits the table of gateways below that of the nodes.
// The limit leaves lines for the hot keys. The totals still include the omitted gateways.
const maxGatewayRows = 5

// gatewayP99 returns the higher p99 latency of a gateway's reads and writes, or 0 if unknown.
func gatewayP99(g *api.Gateway) float64 {
	if g.Report == nil {
		return 0
	}
	return maxP99(&g.Report.Latencies)
}

// formatGatewayTable returns an empty line and a table of up to limit gateways. Those whose clients
// see the most failures, and then the highest latency, come first.
func formatGatewayTable(all []api.Gateway, limit, width int) []string {
	all = slices.DeleteFunc(slices.Clone(all), func(g api.Gateway) bool { return g.Report == nil })
	if len(all) == 0 || limit < 1 {
		return nil
	}
	slices.SortStableFunc(all, func(a, b api.Gateway) int {
		byFailures := cmp.Compare(b.Report.FailureRate, a.Report.FailureRate)
		return cmp.Or(byFailures, cmp.Compare(gatewayP99(&b), gatewayP99(&a)))
	})
	rows := [][]string{{"GATEWAY", "READS/S", "WRITES/S", "P99", "FAILED/S", "CLIENTS"}}
	for _, g := range all[:min(len(all), limit)] {
		p99 := "-"
		if seconds := gatewayP99(&g); seconds > 0 {
			p99 = render.Duration(seconds)
		}
		r := g.Report
		rows = append(rows, []string{
			render.Truncate(g.Name(), 30), formatRate(r.ReadRate), formatRate(r.WriteRate), p99,
			formatRate(r.FailureRate), strconv.FormatInt(r.Connections, 10),
		})
	}
	return strings.Split("\n"+strings.TrimSuffix(render.Grid(rows, 1, width), "\n"), "\n")
}
