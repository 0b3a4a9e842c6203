package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	"unkai/internal/api"
)

// table writes rows of columns that line up.
type table struct {
	text strings.Builder
	w    *tabwriter.Writer
}

func newTable() *table {
	t := &table{}
	t.w = tabwriter.NewWriter(&t.text, 0, 0, 2, ' ', 0)
	return t
}

// row quotes what would break the table.
func (t *table) row(cells ...any) {
	for i := range cells {
		if s, ok := cells[i].(string); ok {
			cells[i] = printable(s)
		}
	}
	line := strings.TrimSuffix(strings.Repeat("%v\t", len(cells)), "\t") + "\n"
	_, _ = fmt.Fprintf(t.w, line, cells...) // into memory
}

// printable is s as it is, if that can be printed in one line, and else quoted.
func printable(s string) string {
	if utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return s
	}
	return strconv.Quote(s)
}

// String ends the table.
func (t *table) String() string {
	_ = t.w.Flush() // into memory
	return t.text.String()
}

// describePlan writes a plan for people.
func describePlan(p *api.Plan, verbose bool) string {
	ids, peers := make([]string, len(p.NodeChanges)), make([]string, len(p.NodeChanges))
	for i, s := range p.NodeChanges {
		ids[i], peers[i] = s.Node, s.Peer
	}
	called := newNames(slices.Concat(p.Nodes[:min(len(p.Nodes), len(p.Peers))], ids), slices.Concat(p.Peers, peers))
	if p.NoOpReason != "" {
		return fold(called.in(p.NoOpReason), "  ") + "\n"
	}
	var b strings.Builder
	move := "move"
	if p.Moves.Buckets == 1 {
		move = "moves"
	}
	b.WriteString(fold(fmt.Sprintf("%s: %s %s (%s, an estimated %s)\n",
		title(p.Kind, called.all(p.Nodes), p.Weight, p.Zone, p.Replicas), several(p.Moves.Buckets, "bucket"), move, several(p.Moves.Replicas, "new replica"), amount(p.Moves.Bytes)), "  "))
	if verbose {
		b.WriteString(whatMoves(p, called))
	}
	say := func(what, format string, args ...any) {
		b.WriteString(fold(fmt.Sprintf("%-10s ", what)+called.in(fmt.Sprintf(format, args...)), "           ") + "\n")
	}
	say("tolerates:", "%s before, %s during, %s after", mayFail(p.NodeTolerance.Before), mayFail(p.NodeTolerance.During), mayFail(p.NodeTolerance.After))
	if z := p.ZoneTolerance; z != nil {
		say("", "%s before, %s during, %s after", zonesFail(z.Before), zonesFail(z.During), zonesFail(z.After))
	}
	if q := p.Quorum; q.Before != q.After {
		say("N:R:W:", "%d:%d:%d before, %d:%d:%d after", q.Before.N, q.Before.R, q.Before.W, q.After.N, q.After.R, q.After.W)
	}
	say("time:", "%s", lasts(p))
	for _, w := range p.Warnings {
		say("WARNING:", "%s", w)
	}
	return b.String()
}

// whatMoves has who brings what to whom, and what each node holds before and after it.
func whatMoves(p *api.Plan, called names) (flows string) {
	if len(p.Flows) > 0 {
		t := newTable()
		t.row("FROM", "TO", "BUCKETS", "BYTES")
		for _, f := range p.Flows {
			from := "(no live replica)"
			if f.From != "" {
				from = called.of(f.From)
			}
			t.row(from, called.of(f.To), f.Buckets, amount(f.Bytes))
		}
		flows = "\n" + t.String()
	}
	t := newTable()
	t.row("NODE", "PEER", "WEIGHT", "REPLICAS", "OF TARGET", "KEYS AND VALUES", "STORE", "PEAK", "")
	for _, s := range p.NodeChanges {
		note := ""
		if s.State != "attached" {
			note = s.State
		}
		t.row(s.Node, s.Peer, s.Weight, fmt.Sprintf("%d → %d", s.ReplicasBefore, s.ReplicasAfter), part(s.ReplicasBefore, s.IdealBefore)+" → "+part(s.ReplicasAfter, s.IdealAfter),
			amount(s.Bytes.Before)+" → "+amount(s.Bytes.After), stored(s.StoreBytes.Before)+" → "+stored(s.StoreBytes.After), stored(s.StoreBytes.Peak), note)
	}
	return fmt.Sprintf("%s\n%s\n", flows, t)
}

// lasts says how long it takes, or why nobody knows.
func lasts(p *api.Plan) string {
	switch {
	case p.Moves.Bytes == 0:
		return "negligible: there is almost no data to copy"
	case p.EstimatedSeconds == 0:
		return "unknown: no throttle is set ('unkai job throttle'), and no recent unthrottled job moved enough data for an estimate"
	case p.EstimateBasis != "last":
		return fmt.Sprintf("about %s at the throttle of %s/s per node; longer if client load or slow disks limit the rate", span(p.EstimatedSeconds), amount(p.Throttle))
	}
	return fmt.Sprintf("about %s at the rate of the last unthrottled job", span(p.EstimatedSeconds))
}

// part is what somebody holds of their share.
func part(holds int, ideal float64) string {
	if ideal == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f %%", 100*float64(holds)/ideal)
}

// stored is what a store takes, if that is known.
func stored(bytes int64) string {
	if bytes == 0 {
		return "-"
	}
	return amount(bytes)
}

// several is a number of things that have a plural in s.
func several(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

func mayFail(n int) string {
	switch {
	case n < 0:
		return "0 node failures (some keys are unavailable)"
	case n == 0:
		return "0 node failures"
	case n == 1:
		return "1 node failure"
	}
	return fmt.Sprintf("%d node failures", n)
}

// zonesFail is mayFail of whole zones.
func zonesFail(n int) string {
	switch {
	case n <= 0:
		return "0 zone failures"
	case n == 1:
		return "1 zone failure"
	}
	return fmt.Sprintf("%d zone failures", n)
}

// title says what a change is about.
func title(kind string, nodes []string, weight int, zone *string, replicas int) string {
	switch {
	case replicas > 0:
		return "change to " + several(replicas, "replica")
	case kind == "replace" && len(nodes) == 2:
		return fmt.Sprintf("replace %s with %s", nodes[0], nodes[1])
	case zone != nil:
		return fmt.Sprintf("move %s to zone %q", strings.Join(nodes, " "), *zone)
	case weight > 0:
		return fmt.Sprintf("set the weight of %s to %d", strings.Join(nodes, " "), weight)
	}
	return strings.TrimSpace(kind + " " + strings.Join(nodes, " "))
}

// span is a number of seconds, rounded to what matters.
func span(seconds float64) string {
	d := time.Duration(min(seconds, 1e9) * float64(time.Second)) // which are 30 years
	switch {
	case d >= time.Hour:
		return d.Round(time.Minute).String()
	case d >= time.Second:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Millisecond).String()
}
