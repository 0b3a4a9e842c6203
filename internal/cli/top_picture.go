package cli

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"unkai/internal/api"
)

// look is what the nodes of a cluster said at one moment.
type look struct {
	at    time.Time
	nodes api.NodeList
	jobs  api.JobList
	hot   *api.HotKeys // nil: not told
	hour  *api.History // likewise
	heard time.Time    // when hour was
	// each has the nodes that answered for themselves, by id.
	each map[string]*api.Status
}

// picture is what unkai top shows.
type picture struct {
	lines []string
	alarm int // so many lines at the top say what is wrong
	// order has the ids of all nodes as they are sorted, and chosen is the line of the one that
	// the view is at; -1: none.
	order  []string
	chosen int
	down   int // as in view, but not beyond the end
}

// rates are what clients have asked of a node in a second, between two looks.
type rates struct {
	known                   bool
	reads, writes, failures float64
}

var (
	readCounts  = []string{"cmd_get"}
	writeCounts = []string{"cmd_set", "cmd_touch", "delete_hits", "delete_misses", "incr_hits", "incr_misses", "decr_hits", "decr_misses"}
)

// ratesOf is without an answer where a node did not give two, or was started between them.
func ratesOf(before, now *look, id string) rates {
	a, b := before.each[id], now.each[id]
	seconds := now.at.Sub(before.at).Seconds()
	if a == nil || b == nil || a.Clients == nil || b.Clients == nil || seconds <= 0 || b.Uptime < a.Uptime {
		return rates{}
	}
	since := func(names []string) float64 {
		n := int64(0)
		for _, name := range names {
			n += b.Clients.Counts[name] - a.Clients.Counts[name]
		}
		return max(0, float64(n)/seconds) // stats reset begins them anew
	}
	return rates{true, since(readCounts), since(writeCounts), max(0, float64(b.Clients.Failures-a.Clients.Failures)/seconds)}
}

// topColumns are those of the nodes, the least important last: they are left out first.
var topColumns = []string{"NODE", "STATE", "ZONE", "READS/S", "WRITES/S", "P99", "USED", "BUCKETS", "RTT", "CLIENTS", "FAILED/S", "ITEMS", "FAILED/H", "OPS, LAST HOUR", "P99, LAST HOUR"}

const (
	topTexts    = 3 // so many of them are text
	sortByState = 1 // the one that has first what needs attention
)

// topRow is a node in the table.
type topRow struct {
	id    string
	cells []string
	by    []float64 // what each column is sorted by, before its text
}

func newTopRow(m *api.Node, now *look, r rates, name string) topRow {
	s, j := now.each[m.ID], now.jobs.Running
	row := topRow{m.ID, []string{name, state(m, j), orDash(m.Zone)}, []float64{0, float64(urgency(m, j)), 0}}
	figure := func(known bool, text string, value float64) {
		if !known {
			text, value = "-", -1
		}
		row.cells, row.by = append(row.cells, text), append(row.by, -value) // the highest first
	}
	figure(r.known, rate(r.reads), r.reads)
	figure(r.known, rate(r.writes), r.writes)
	p99 := slowest(s)
	figure(p99 > 0, span(p99), p99)
	figure(m.Alive && m.Limit > 0, used(m), float64(m.Used)/float64(max(1, m.Limit)))
	figure(true, holds(m), float64(m.Present))
	trip, _ := link(m.Link)
	figure(m.Alive && trip != "-", trip, roundTrip(m.Link))
	figure(m.Alive, strconv.FormatInt(m.Connections, 10), float64(m.Connections))
	figure(r.known, rate(r.failures), r.failures)
	figure(m.Alive, strconv.FormatInt(m.Items, 10), float64(m.Items))
	cells, by := now.hourFigures(m.ID)
	for i := range cells {
		figure(true, cells[i], by[i])
	}
	return row
}

// slowest is how many seconds 99 of 100 reads take of late, or writes, whichever are slower; 0:
// nobody knows.
func slowest(s *api.Status) (seconds float64) {
	if s == nil || s.Latencies == nil {
		return 0
	}
	for _, l := range []*api.Latency{s.Latencies.Reads, s.Latencies.Writes} {
		if l != nil {
			seconds = max(seconds, l.P99)
		}
	}
	return seconds
}

func roundTrip(l *api.Link) float64 {
	if l == nil {
		return 0
	}
	return l.RoundTrip
}

// rate is a number in a second, rounded to what matters.
func rate(n float64) string {
	switch {
	case n >= 9_999_500:
		return fmt.Sprintf("%.0fM", n/1e6)
	case n >= 99_995:
		return fmt.Sprintf("%.0fk", n/1e3)
	case n > 0 && n < 9.95:
		return fmt.Sprintf("%.1f", n)
	}
	return fmt.Sprintf("%.0f", n)
}

// topPicture is the picture of two looks for a terminal of that size; height 0: as long as it takes.
func topPicture(before, now *look, v view, width, height int) picture {
	called := namesOf(now.nodes.Nodes)
	p := picture{chosen: -1}
	add := func(text string) {
		p.lines = append(p.lines, strings.Split(strings.TrimSuffix(foldTo(text, "  ", width), "\n"), "\n")...)
	}
	if v.silence != "" {
		add(v.silence)
	}
	s := survivalOf(&now.nodes)
	add(headline(s, called))
	if !well(s) || v.silence != "" {
		p.alarm = len(p.lines)
	}
	if j := now.jobs.Running; j != nil && v.page == pageNodes {
		add(called.in(about(j)) + "\n" + progress(j))
	}
	if v.page == pageNodes {
		add(totals(before, now))
	}
	p.lines = append(p.lines, "")
	left := math.MaxInt // lines for the rest
	if height > 0 {
		left = max(2, height-len(p.lines)-2)
	}
	switch v.page {
	case pageNodes:
		first := len(p.lines)
		rows := topRows(before, now, v.sort, called)
		at := -1
		for i, r := range rows {
			p.order = append(p.order, r.id)
			if r.id == v.chosen {
				at = i
			}
		}
		lines := topTable(rows, v.sort, width)
		from := 0 // of the rows
		if more := len(rows) - (left - 1); more > 0 {
			from = min(max(0, at-(left-1)/2), more)
			lines = append(lines[:1:1], lines[1+from:from+left]...)
		}
		p.lines = append(p.lines, lines...)
		if at >= 0 {
			p.chosen = first + 1 + at - from
		}
		if hot := hotLines(now.hot, called, false, width); hot != nil {
			most := 1 + topHot
			if height > 0 {
				most = height - len(p.lines) - 3
			}
			if most > 1 {
				p.lines = append(append(p.lines, ""), hot[:min(len(hot), most)]...)
			}
		}
	default:
		text := topHelp
		switch v.page {
		case pageNode:
			text = aboutNode(now, v.chosen, called)
		case pageJobs:
			text = describeJobs(&now.jobs, called, false)
		case pageKeys:
			text = hotPage(now.hot, called, width)
		}
		text, p.down = v.window(foldTo(text, "  ", width), left)
		add(text)
	}
	if height > 0 {
		p.lines = append(p.lines, make([]string, max(0, height-1-len(p.lines)))...)
		p.lines = append(p.lines[:height-1], topKeys)
	}
	for i, line := range p.lines {
		p.lines[i] = cut(strings.Map(plain, line), width)
	}
	return p
}

// plain has nothing in a line do what it is not to do in a terminal.
func plain(r rune) rune {
	if !unicode.IsPrint(r) {
		return '�'
	}
	return r
}

// totals sums up what is known of all nodes.
func totals(before, now *look) string {
	sum, known, p99 := rates{}, 0, 0.0
	for i := range now.nodes.Nodes {
		id := now.nodes.Nodes[i].ID
		p99 = max(p99, slowest(now.each[id]))
		if r := ratesOf(before, now, id); r.known {
			known++
			sum.reads, sum.writes, sum.failures = sum.reads+r.reads, sum.writes+r.writes, sum.failures+r.failures
		}
	}
	if known == 0 {
		return "no rates yet"
	}
	text := fmt.Sprintf("%s reads/s, %s writes/s, %s failed/s", rate(sum.reads), rate(sum.writes), rate(sum.failures))
	if p99 > 0 {
		text += ", p99 " + span(p99) // of the slowest node: percentiles have no mean
	}
	if all := len(now.nodes.Nodes); known < all {
		text += fmt.Sprintf(", from %d of %d nodes", known, all)
	}
	return text
}

// topRows are the nodes, sorted by a column.
func topRows(before, now *look, by int, called names) []topRow {
	var all []topRow
	for i := range now.nodes.Nodes {
		m := &now.nodes.Nodes[i]
		all = append(all, newTopRow(m, now, ratesOf(before, now, m.ID), called.of(m.ID)))
	}
	slices.SortFunc(all, func(a, b topRow) int {
		order := cmp.Compare(a.by[by], b.by[by])
		if by > 0 && by < topTexts {
			order = cmp.Or(order, cmp.Compare(a.cells[by], b.cells[by]))
		}
		return cmp.Or(order, byName(a.cells[0], b.cells[0]), cmp.Compare(a.id, b.id))
	})
	return all
}

func topTable(all []topRow, by, width int) []string {
	rows := [][]string{slices.Clone(topColumns)}
	rows[0][by] += "↓"
	for _, r := range all {
		rows = append(rows, r.cells)
	}
	return strings.Split(strings.TrimSuffix(grid(rows, topTexts, width), "\n"), "\n")
}

// aboutNode is all that is known of one node.
func aboutNode(now *look, id string, called names) string {
	i := slices.IndexFunc(now.nodes.Nodes, func(m api.Node) bool { return m.ID == id })
	if i < 0 {
		return "that node is no longer a member\n"
	}
	m := &now.nodes.Nodes[i]
	text := fmt.Sprintf("%s, node %s: %s\n", called.of(id), id, state(m, now.jobs.Running))
	for _, note := range notesOn(m, awayAt(now.nodes.Nodes)) {
		text += called.in(note) + "\n"
	}
	if s := now.each[id]; s != nil {
		_, details, _ := strings.Cut(describe(s, called, true, true), "\nstate ")
		return text + "\nstate " + details
	}
	return text + "\nNo details: " + unheard + "\n"
}
