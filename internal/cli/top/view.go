package top

import (
	"slices"
	"strings"
)

// view is the state that the keyboard controls.
type view struct {
	page      string
	sort      int    // Column index
	selected  string // Node ID; empty if no node is selected
	scroll    int    // Lines scrolled on a long page
	pollError string // Why polling fails and for how long; empty if it works
}

const (
	pageNodes = ""
	pageNode  = "node"
	pageJobs  = "jobs"
	pageKeys  = "keys"
	pageHelp  = "help"
)

// Names of the special keys that handleKey accepts, as in tcell.KeyNames.
const (
	keyUp       = "Up"
	keyDown     = "Down"
	keyPageUp   = "PgUp"
	keyPageDown = "PgDn"
	keyEnter    = "Enter"
	keyEscape   = "Esc"
	keyCtrlC    = "Ctrl-C"
)

const keyLegend = "↑↓ select  ⏎ node  s sort  k keys  j jobs  ? help  q quit"

const helpText = "↑ ↓ PgUp PgDn  select a node, or scroll a long page\n" +
	"⏎              show the node's details; Esc or ⏎ returns\n" +
	"s S            sort by the next or previous column\n" +
	"k              show hot keys and their replicas\n" +
	"j              show the running job and recent jobs\n" +
	"q              quit\n\n" +
	"STATE     nodes that need attention sort first\n" +
	"READS/S   client reads per second, without those through gateways;\n" +
	"          likewise WRITES/S and FAILED/S\n" +
	"SERVED/S  operations per second for the clients of all nodes and gateways\n" +
	"P99       highest p99 latency of the reads and writes that the node\n" +
	"          coordinates or receives from its clients\n" +
	"USED      percentage of the store's capacity in use\n" +
	"BUCKETS   buckets stored, +incoming, -outgoing\n" +
	"FAILED/H  failed operations in the last hour\n" +
	"RTT       round-trip time from the node at --http\n\n" +
	"CONFLICTS/S counts the conditional writes of a hot key, such as cas or EXEC,\n" +
	"that fail because another client has changed it. FAILED/S omits them.\n\n" +
	"A wider terminal shows more columns. A figure that is unknown shows as -. Rates\n" +
	"lag by up to 25 seconds if a node's HTTP address is unreachable from here.\n"

const noStatusReason = "the node's HTTP address is unreachable from here or is a loopback address."

// handleKey returns the view after a key press, and whether to quit. order lists the node IDs as
// displayed.
func (v view) handleKey(key string, order []string) (_ view, quit bool) {
	step := map[string]int{keyUp: -1, keyDown: 1, keyPageUp: -10, keyPageDown: 10}[key]
	switch {
	case key == "q" || key == keyCtrlC:
		return v, true
	case step != 0 && v.page != pageNodes:
		v.scroll = max(0, v.scroll+step)
	case step != 0 && len(order) > 0:
		at := slices.Index(order, v.selected)
		if at < 0 {
			step = 1 // Select the first node
		}
		v.selected = order[min(max(0, at+step), len(order)-1)]
	case key == keyEscape, key == keyEnter && v.page != pageNodes:
		v.page, v.scroll = pageNodes, 0
	case key == keyEnter && len(order) > 0:
		if !slices.Contains(order, v.selected) {
			v.selected = order[0]
		}
		v.page = pageNode
	case key == "s":
		v.sort = (v.sort + 1) % len(columnTitles)
	case key == "S":
		v.sort = (v.sort + len(columnTitles) - 1) % len(columnTitles)
	case key == "k":
		v = v.togglePage(pageKeys)
	case key == "j":
		v = v.togglePage(pageJobs)
	case key == "?" || key == "h":
		v = v.togglePage(pageHelp)
	}
	return v, false
}

// togglePage opens a page, or returns to the node table if it is open.
func (v view) togglePage(page string) view {
	if v.page == page {
		page = pageNodes
	}
	v.page, v.scroll = page, 0
	return v
}

// visibleLines returns the part of text that fits height, and the clamped scroll offset.
func (v view) visibleLines(text string, height int) (part string, scroll int) {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	scroll = min(v.scroll, max(0, len(lines)-height))
	end := scroll + min(len(lines)-scroll, height)
	return strings.Join(lines[scroll:end], "\n"), scroll
}
