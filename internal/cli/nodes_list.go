package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/clipperhouse/displaywidth"

	"unkai/internal/api"
)

// NodeList formats a table of nodes, those that need attention first, with notes below it. It wraps
// the notes only for a terminal, because scripts search them for phrases.
func NodeList(n *api.NodeList, terminal bool) string {
	var b strings.Builder
	names := NamesOf(n.Nodes)
	b.WriteString(Headline(FaultToleranceOf(n), names))
	if n.Gateways > 0 {
		fmt.Fprintf(&b, "; gateways: %d", n.Gateways)
	}
	b.WriteString("\n")
	if n.Job != nil {
		b.WriteString(RunningJob(n.Job, names))
	}
	rows := [][]string{{"NODE", "ZONE", "STATE", "BUCKETS", "USED", "ITEMS", "CLIENTS"}}
	notes, unreachable := "", UnreachableByPeer(n.Nodes)
	for _, m := range sortByUrgency(n, names) {
		row := []string{names.Lookup(m.ID), OrDash(m.Zone), NodeState(&m, n.Job), NodeBuckets(&m), "-", "-", "-"}
		if m.Alive {
			row[4], row[5], row[6] = SpaceUsed(&m), strconv.FormatInt(m.Items, 10), strconv.FormatInt(m.Connections, 10)
		}
		rows = append(rows, row)
		text := NodeNotes(&m, unreachable)
		if m.Manual {
			text = append(text, "waiting for 'unkai attach'")
		}
		if names[m.ID] == "" && m.Peer != "" {
			text = slices.Insert(text, 0, "at "+m.Peer)
		}
		if len(text) > 0 {
			notes += Printable(names.Lookup(m.ID)+": "+names.ReplaceIDs(strings.Join(text, "; "))) + "\n"
		}
	}
	if notes != "" {
		notes = "\n" + notes
	}
	if hasMixedStores(n.Nodes) {
		notes += "\nThe nodes differ in --store or --sync; see 'unkai nodes --verbose'.\n"
	}
	if terminal {
		notes = Wrap(notes, "  ")
	}
	return fmt.Sprintf("%s\n%s%s", b.String(), Grid(rows, 3, Columns), notes)
}

// sortByUrgency returns the nodes sorted by Urgency and then by name.
func sortByUrgency(n *api.NodeList, names Names) []api.Node {
	all := slices.Clone(n.Nodes)
	slices.SortStableFunc(all, func(a, b api.Node) int {
		return cmp.Or(Urgency(&a, n.Job)-Urgency(&b, n.Job), CompareNames(names.Lookup(a.ID), names.Lookup(b.ID)))
	})
	return all
}

// Urgency ranks a node's need for attention; 0 is the most urgent. j is the running job or nil.
func Urgency(m *api.Node, j *api.Job) int {
	switch NodeState(m, j) {
	case stateDead:
		return 0
	case stateProblem, stateFull:
		return 1
	case stateOK:
		return 3
	}
	return 2
}

// Node states. The symbols distinguish them on terminals without color.
const (
	stateOK      = "ok"
	stateDead    = "✕ down"
	stateProblem = "! problem"
	stateFull    = "! full"
	stateFilling = "◐ filling"
	stateLeaving = "◐ leaving"
	stateWaiting = "waiting"
)

// NodeState returns a node's state in one word. j is the running job or nil.
func NodeState(m *api.Node, j *api.Job) string {
	switch {
	case !m.Alive:
		return stateDead
	case strings.HasPrefix(m.Problem, "FULL"):
		return stateFull
	case m.Problem != "":
		return stateProblem
	case m.Joining > 0 || j != nil && isAttaching(j, m.ID):
		return stateFilling
	case m.State == "leaving":
		return stateLeaving
	case m.State != "attached":
		return stateWaiting
	}
	return stateOK
}

// SpaceUsed formats the percentage of a node's capacity that is in use.
func SpaceUsed(m *api.Node) string {
	if m.Limit <= 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f%%", 100*float64(m.Used)/float64(m.Limit))
}

// OrDash returns s, or "-" if s is empty.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// Grid aligns rows in columns, the first leftAligned of them to the left. It truncates long cells,
// in place, except in the first column, and drops trailing columns that exceed width.
func Grid(rows [][]string, leftAligned, width int) string {
	const maxCell, gap = 16, 2
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			if row[i] = Printable(cell); i > 0 {
				row[i] = Truncate(row[i], maxCell)
			}
			widths[i] = max(widths[i], Width(row[i]))
		}
	}
	shown, all := 0, -gap
	for _, w := range widths {
		if all += gap + w; all > width && shown > 0 {
			break
		}
		shown++
	}
	var b strings.Builder
	for _, row := range rows {
		line := ""
		for i, cell := range row[:shown] {
			pad := strings.Repeat(" ", widths[i]-Width(cell))
			if i < leftAligned {
				line += cell + pad + "  "
			} else {
				line += pad + cell + "  "
			}
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return b.String()
}

// Width returns the number of terminal columns that text occupies.
func Width(text string) int { return displaywidth.String(text) }

// Truncate shortens text to width columns, ending it with an ellipsis.
func Truncate(text string, limit int) string {
	if Width(text) <= limit {
		return text
	}
	var b strings.Builder
	remaining := limit - 1
	for _, r := range text {
		if remaining -= Width(string(r)); remaining < 0 {
			break
		}
		b.WriteRune(r)
	}
	return b.String() + "…"
}
