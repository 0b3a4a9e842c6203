package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"unkai/bench/internal/harness"
)

// row holds the rounds of one feature.
type row struct {
	Name    string
	Peer    string // The name of the other system's server, if it has the feature
	Results harness.Results
}

// ratioTo returns the new build's throughput relative to a server. It is infinite if that server was not measured.
func (r row) ratioTo(server string) float64 {
	if len(r.Results[server]) == 0 {
		return math.Inf(1)
	}
	return r.Results.Rates(newBuild).Median() / r.Results.Rates(server).Median()
}

func (r row) worstRatio() float64 { return min(r.ratioTo(r.Peer), r.ratioTo(oldBuild)) }

func compareRows(a, b row) int { return cmp.Compare(a.worstRatio(), b.worstRatio()) }

func (r row) formatRatio(server string) string {
	if len(r.Results[server]) == 0 {
		return "–"
	}
	return fmt.Sprintf("%.2f", r.ratioTo(server))
}

func (r row) formatCPU(server string) string {
	if len(r.Results[server]) == 0 {
		return "–"
	}
	return harness.FormatNumber(r.Results.CPU(server).Median())
}

func (b *benchmark) Print(out *harness.Markdown) {
	var versions []string
	for _, server := range slices.Sorted(maps.Keys(b.Versions)) {
		versions = append(versions, server+": "+b.Versions[server])
	}
	out.Text("Servers: %s.", strings.Join(versions, "; "))
	entry := "the first node"
	if b.Gateway {
		entry = "a gateway"
	}
	out.Text("Nodes of Unkai and of Valkey: %d. Unkai's clients connect to %s.", b.Nodes, entry)
	out.Text("Medians of %d rounds of %v, with %d clients. The worst ratio comes first.\n"+
		"A ratio is the new build's throughput relative to the peer or the old build.\n"+
		"The peer is memcached for its protocol, and otherwise Valkey.\n"+
		"CPU is the time of all server processes per operation, in µs.", b.Rounds, b.Duration, b.Clients)
	out.Table("Operation | Per second | To peer | To old | CPU | Peer's CPU | Old CPU")
	for _, r := range b.Rows {
		rate := harness.FormatNumber(r.Results.Rates(newBuild).Median())
		out.Row("%s | %s | %s | %s | %s | %s | %s", r.Name, rate, r.formatRatio(r.Peer), r.formatRatio(oldBuild),
			r.formatCPU(newBuild), r.formatCPU(r.Peer), r.formatCPU(oldBuild))
	}
}
