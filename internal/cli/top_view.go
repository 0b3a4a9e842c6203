package cli

import (
	"slices"
	"strings"
)

// view is what somebody looks at in unkai top.
type view struct {
	page    string
	sort    int    // a column
	chosen  string // a node's id; "": none
	down    int    // by so many lines a long page has been moved
	silence string // for how long nobody has answered, and why
}

const (
	pageNodes = ""
	pageNode  = "node"
	pageJobs  = "jobs"
	pageKeys  = "keys"
	pageHelp  = "help"
)

// The keys that press knows, beside letters.
const (
	keyUp       = "up"
	keyDown     = "down"
	keyPageUp   = "page up"
	keyPageDown = "page down"
	keyEnter    = "enter"
	keyEscape   = "escape"
)

const topKeys = "↑↓ select  ⏎ node  s sort  k keys  j jobs  ? help  q quit"

const topHelp = "↑ ↓ PgUp PgDn  select a node, or scroll a long page\n" +
	"⏎              show the node's details; Esc or ⏎ returns\n" +
	"s S            sort by the next or previous column\n" +
	"k              show hot keys and their replicas\n" +
	"j              show the running job and recent jobs\n" +
	"q              quit\n\n" +
	"STATE     nodes that need attention sort first\n" +
	"READS/S   client reads per second; likewise WRITES/S and FAILED/S\n" +
	"P99       p99 latency of the reads or writes that the node coordinates,\n" +
	"          whichever is higher\n" +
	"USED      percentage of the store's capacity in use\n" +
	"BUCKETS   buckets stored, +incoming, -outgoing\n" +
	"FAILED/H  failed operations in the last hour\n" +
	"RTT       round-trip time from the node at --http\n\n" +
	"A wider terminal shows more columns. Rates show - for a node whose HTTP address\n" +
	"is unreachable from here.\n"

const unheard = "the node's HTTP address is unreachable from here or is a loopback address."

// press is the view after a key, and whether it was the last one. The nodes are in that order.
func (v view) press(key string, order []string) (_ view, quit bool) {
	step := map[string]int{keyUp: -1, keyDown: 1, keyPageUp: -10, keyPageDown: 10}[key]
	switch {
	case key == "q":
		return v, true
	case step != 0 && v.page != pageNodes:
		v.down = max(0, v.down+step)
	case step != 0 && len(order) > 0:
		at := slices.Index(order, v.chosen)
		if at < 0 {
			step = 1 // to the first
		}
		v.chosen = order[min(max(0, at+step), len(order)-1)]
	case key == keyEscape || key == keyEnter && v.page != pageNodes:
		v.page, v.down = pageNodes, 0
	case key == keyEnter && len(order) > 0:
		if !slices.Contains(order, v.chosen) {
			v.chosen = order[0]
		}
		v.page = pageNode
	case key == "s":
		v.sort = (v.sort + 1) % len(topColumns)
	case key == "S":
		v.sort = (v.sort + len(topColumns) - 1) % len(topColumns)
	case key == "k":
		v = v.turn(pageKeys)
	case key == "j":
		v = v.turn(pageJobs)
	case key == "?" || key == "h":
		v = v.turn(pageHelp)
	}
	return v, false
}

// turn goes to a page, or back from it.
func (v view) turn(page string) view {
	if v.page == page {
		page = pageNodes
	}
	v.page, v.down = page, 0
	return v
}

// window is the part of a long text that is seen, and by how many lines it was moved at most.
func (v view) window(text string, height int) (part string, down int) {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	down = min(v.down, max(0, len(lines)-height))
	return strings.Join(lines[down:min(len(lines)-down, height)+down], "\n"), down
}
