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

// listNodes shows all nodes, those that need attention first. What there is to say of one is
// below the table, folded for a terminal only: programs look for words in it.
func listNodes(n *api.NodeList, terminal bool) string {
	var b strings.Builder
	called := namesOf(n.Nodes)
	b.WriteString(headline(survivalOf(n), called))
	if n.Gateways > 0 {
		fmt.Fprintf(&b, "; gateways: %d", n.Gateways)
	}
	b.WriteString("\n")
	if n.Job != nil {
		b.WriteString(describeRunning(n.Job, called))
	}
	rows := [][]string{{"NODE", "ZONE", "STATE", "BUCKETS", "USED", "ITEMS", "CLIENTS"}}
	notes, away := "", awayAt(n.Nodes)
	for _, m := range byUrgency(n, called) {
		row := []string{called.of(m.ID), orDash(m.Zone), state(&m, n.Job), holds(&m), "-", "-", "-"}
		if m.Alive {
			row[4], row[5], row[6] = used(&m), strconv.FormatInt(m.Items, 10), strconv.FormatInt(m.Connections, 10)
		}
		rows = append(rows, row)
		said := notesOn(&m, away)
		if m.Manual {
			said = append(said, "waiting for 'unkai attach'")
		}
		if called[m.ID] == "" && m.Peer != "" {
			said = slices.Insert(said, 0, "at "+m.Peer)
		}
		if len(said) > 0 {
			notes += printable(called.of(m.ID)+": "+called.in(strings.Join(said, "; "))) + "\n"
		}
	}
	if notes != "" {
		notes = "\n" + notes
	}
	if unlike(n.Nodes) {
		notes += "\nThe nodes differ in --store or --sync; see 'unkai nodes --verbose'.\n"
	}
	if terminal {
		notes = fold(notes, "  ")
	}
	return fmt.Sprintf("%s\n%s%s", b.String(), grid(rows, 3, columns), notes)
}

// byUrgency has the nodes that need attention first, and else orders them by name.
func byUrgency(n *api.NodeList, called names) []api.Node {
	all := slices.Clone(n.Nodes)
	slices.SortStableFunc(all, func(a, b api.Node) int {
		return cmp.Or(urgency(&a, n.Job)-urgency(&b, n.Job), byName(called.of(a.ID), called.of(b.ID)))
	})
	return all
}

func urgency(m *api.Node, j *api.Job) int {
	switch state(m, j) {
	case stateDead:
		return 0
	case stateTrouble, stateFull:
		return 1
	case stateOK:
		return 3
	}
	return 2
}

// The states of a node. Where a colour is missed a sign tells them apart.
const (
	stateOK      = "ok"
	stateDead    = "✕ down"
	stateTrouble = "! problem"
	stateFull    = "! full"
	stateFilling = "◐ filling"
	stateLeaving = "◐ leaving"
	stateWaiting = "waiting"
)

// state is that of a node in a word.
func state(m *api.Node, j *api.Job) string {
	switch {
	case !m.Alive:
		return stateDead
	case strings.HasPrefix(m.Problem, "FULL"):
		return stateFull
	case m.Problem != "":
		return stateTrouble
	case m.Joining > 0 || j != nil && attaching(j, m.ID):
		return stateFilling
	case m.State == "leaving":
		return stateLeaving
	case m.State != "attached":
		return stateWaiting
	}
	return stateOK
}

// used is how full a node's store is.
func used(m *api.Node) string {
	if m.Limit <= 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f%%", 100*float64(m.Used)/float64(m.Limit))
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// grid lines up rows, the first left columns to the left. Long cells but the first are cut, and
// the last columns left out, until it is as narrow as that.
func grid(rows [][]string, left, width int) string {
	const most, gap = 16, 2
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			if row[i] = printable(cell); i > 0 {
				row[i] = cut(row[i], most)
			}
			widths[i] = max(widths[i], wide(row[i]))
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
			pad := strings.Repeat(" ", widths[i]-wide(cell))
			if i < left {
				line += cell + pad + "  "
			} else {
				line += pad + cell + "  "
			}
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return b.String()
}

// wide is how many columns a text takes in a terminal.
func wide(text string) int { return displaywidth.String(text) }

// cut shortens a text to so many columns.
func cut(text string, most int) string {
	if wide(text) <= most {
		return text
	}
	var b strings.Builder
	left := most - 1
	for _, r := range text {
		if left -= wide(string(r)); left < 0 {
			break
		}
		b.WriteRune(r)
	}
	return b.String() + "…"
}
