package top

import (
	"fmt"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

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
