package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// Plan formats the plan of a cluster change. The plan predicts the data that the change moves, the fault
// tolerance before, during and after it, and its duration. 'unkai plan' prints it, and so does each command
// that starts a job.
func Plan(p *api.Plan, verbose bool) string {
	ids, peers := make([]string, len(p.NodeChanges)), make([]string, len(p.NodeChanges))
	for i, s := range p.NodeChanges {
		ids[i], peers[i] = s.Node, s.Peer
	}
	names := newHostNames(slices.Concat(ids, p.Nodes), slices.Concat(peers, p.Peers), p.Names)
	if p.NoOpReason != "" {
		return Wrap(names.ReplaceIDs(p.NoOpReason), "  ") + "\n"
	}
	var b strings.Builder
	move := "move"
	if p.Moves.Buckets == 1 {
		move = "moves"
	}
	b.WriteString(Wrap(fmt.Sprintf("%s: %s %s (%s, an estimated %s)\n",
		formatChangeTitle(p.Kind, names.LookupAll(p.Nodes), p.Weight, p.Zone, p.Replicas),
		humanize.Plural(p.Moves.Buckets, "bucket"), move,
		humanize.Plural(p.Moves.Replicas, "new replica"), humanize.Bytes(p.Moves.Bytes)), "  "))
	if verbose {
		b.WriteString(formatMoves(p, names))
	}
	writeLine := func(label, format string, args ...any) {
		row := fmt.Sprintf("%-10s ", label) + names.ReplaceIDs(fmt.Sprintf(format, args...))
		b.WriteString(Wrap(row, "           ") + "\n")
	}
	writeLine("tolerates:", "%s before, %s during, %s after",
		NodeFailures(p.NodeTolerance.Before), NodeFailures(p.NodeTolerance.During),
		NodeFailures(p.NodeTolerance.After))
	if z := p.ZoneTolerance; z != nil {
		writeLine("", "%s before, %s during, %s after",
			formatZoneFailures(z.Before), formatZoneFailures(z.During), formatZoneFailures(z.After))
	}
	if q := p.Quorum; q.Before != q.After {
		writeLine("N:R:W:", "%d:%d:%d before, %d:%d:%d after",
			q.Before.N, q.Before.R, q.Before.W, q.After.N, q.After.R, q.After.W)
	}
	writeLine("time:", "%s", formatEstimate(p))
	for _, w := range p.Warnings {
		writeLine("WARNING:", "%s", w)
	}
	return b.String()
}

// formatMoves formats the transfers between nodes, and each node's data before and after them.
func formatMoves(p *api.Plan, names Names) (flows string) {
	if len(p.Flows) > 0 {
		t := NewTable("FROM", "TO", "BUCKETS", "BYTES")
		for _, f := range p.Flows {
			from := "(no live replica)"
			if f.From != "" {
				from = names.Lookup(f.From)
			}
			t.AddRow(from, names.Lookup(f.To), f.Buckets, humanize.Bytes(f.Bytes))
		}
		flows = "\n" + t.String()
	}
	t := NewTable("NODE", "PEER", "WEIGHT", "REPLICAS", "OF TARGET", "KEYS AND VALUES", "STORE", "PEAK", "")
	for _, s := range p.NodeChanges {
		note := ""
		if s.State != "attached" {
			note = s.State
		}
		t.AddRow(
			s.Node,
			humanize.Printable(cmp.Or(p.Names[s.Node], s.Peer)),
			s.Weight,
			fmt.Sprintf("%d → %d", s.ReplicasBefore, s.ReplicasAfter),
			formatPercentOfTarget(s.ReplicasBefore, s.IdealBefore)+" → "+
				formatPercentOfTarget(s.ReplicasAfter, s.IdealAfter),
			humanize.Bytes(s.Bytes.Before)+" → "+humanize.Bytes(s.Bytes.After),
			formatStoreBytes(s.StoreBytes.Before)+" → "+formatStoreBytes(s.StoreBytes.After),
			formatStoreBytes(s.StoreBytes.Peak),
			note,
		)
	}
	return fmt.Sprintf("%s\n%s\n", flows, t)
}

func formatEstimate(p *api.Plan) string {
	switch {
	case p.Moves.Bytes == 0:
		return "negligible: there is almost no data to copy"
	case p.EstimatedSeconds == 0:
		return "unknown: no throttle is set ('unkai job throttle'), and no recent unthrottled job moved enough data for an estimate"
	case p.EstimateBasis != "last":
		return fmt.Sprintf(
			"about %s at the throttle of %s/s per node; longer if client load or slow disks limit the rate",
			Duration(p.EstimatedSeconds), humanize.Bytes(p.Throttle))
	}
	return fmt.Sprintf("about %s at the rate of the last unthrottled job", Duration(p.EstimatedSeconds))
}

func formatPercentOfTarget(replicas int, ideal float64) string {
	if ideal == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f %%", 100*float64(replicas)/ideal)
}

// formatStoreBytes formats a store's size; 0 means unknown.
func formatStoreBytes(bytes int64) string {
	if bytes == 0 {
		return "-"
	}
	return humanize.Bytes(bytes)
}

// NodeFailures formats a number of tolerated node failures; a negative one means that keys are
// unavailable.
func NodeFailures(n int) string {
	if n < 0 {
		return "0 node failures (some keys are unavailable)"
	}
	return humanize.Plural(n, "node failure")
}

func formatChangeTitle(kind string, nodes []string, weight int, zone *string, replicas int) string {
	switch {
	case replicas > 0:
		return "change to " + humanize.Plural(replicas, "replica")
	case kind == "replace" && len(nodes) == 2:
		return fmt.Sprintf("replace %s with %s", nodes[0], nodes[1])
	case zone != nil:
		return fmt.Sprintf("move %s to zone %q", strings.Join(nodes, " "), *zone)
	case weight > 0:
		return fmt.Sprintf("set the weight of %s to %d", strings.Join(nodes, " "), weight)
	}
	return strings.TrimSpace(kind + " " + strings.Join(nodes, " "))
}

func formatZoneFailures(n int) string { return humanize.Plural(max(0, n), "zone failure") }
