package top

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
)

// frame is the text of one screen.
type frame struct {
	lines      []string
	alarmLines int // Number of leading lines that report problems
	// order lists all node IDs in display order. selectedLine is the index in lines of the selected
	// node, or -1.
	order        []string
	selectedLine int
	scroll       int // view.scroll, clamped to the page's length
}

// rates holds a node's client operations per second between two samples.
type rates struct {
	known                   bool
	reads, writes, failures float64
}

func (r *rates) add(other rates) {
	r.reads += other.reads
	r.writes += other.writes
	r.failures += other.failures
}

func (r rates) String() string {
	return fmt.Sprintf("%s reads/s, %s writes/s, %s failed/s",
		formatRate(r.reads), formatRate(r.writes), formatRate(r.failures))
}

// The memcached statistics that count as reads and as writes.
var (
	readCounts  = []string{"cmd_get"}
	writeCounts = []string{
		"cmd_set", "cmd_touch", "delete_hits", "delete_misses", "incr_hits", "incr_misses", "decr_hits", "decr_misses",
	}
)

// nodeRates falls back to a node's history if its HTTP address is unreachable.
func nodeRates(prev, cur *Sample, m *api.Node) rates {
	if m.Alive && cur.statuses[m.ID] == nil {
		return cur.historyRates(m.ID)
	}
	return ratesOf(prev, cur, m.ID)
}

// ratesOf returns unknown rates if the node is missing from a sample or restarted between them.
func ratesOf(prev, cur *Sample, id string) rates {
	a, b := prev.statuses[id], cur.statuses[id]
	seconds := cur.at.Sub(prev.at).Seconds()
	hasCounters := a != nil && b != nil && a.Clients != nil && b.Clients != nil
	if !hasCounters || seconds <= 0 || b.Uptime < a.Uptime {
		return rates{}
	}
	since := func(names []string) float64 {
		n := int64(0)
		for _, name := range names {
			n += b.Clients.Counts[name] - a.Clients.Counts[name]
		}
		return max(0, float64(n)/seconds) // "stats reset" can lower the counters
	}
	return rates{
		known:    true,
		reads:    since(readCounts),
		writes:   since(writeCounts),
		failures: max(0, float64(b.Clients.Failures-a.Clients.Failures)/seconds),
	}
}

// columnTitles lists the node table's columns by importance. A narrow terminal drops the last ones.
// READS/S and WRITES/S count the requests of a node's own clients. SERVED/S counts the operations that it
// runs for the clients of any node or gateway.
var columnTitles = []string{
	"NODE", "STATE", "ZONE", "READS/S", "WRITES/S", "SERVED/S", "P99", "USED", "BUCKETS", "RTT", "CLIENTS", "FAILED/S",
	"ITEMS", "FAILED/H", "OPS, LAST HOUR", "P99, LAST HOUR",
}

const (
	textColumns = 3 // Number of leading columns that hold text
	sortByState = 1 // Index of the column that sorts by urgency
)

type nodeRow struct {
	id       string
	cells    []string
	sortKeys []float64 // Per column; takes precedence over the cell's text
}

func newNodeRow(m *api.Node, cur *Sample, r rates, name string) nodeRow {
	j := cur.jobs.Running
	row := nodeRow{
		id:       m.ID,
		cells:    []string{name, render.NodeState(m, j), render.OrDash(m.Zone)},
		sortKeys: []float64{0, float64(render.Urgency(m, j)), 0},
	}
	addCell := func(known bool, text string, value float64) {
		if !known {
			text, value = "-", -1
		}
		row.cells = append(row.cells, text)
		row.sortKeys = append(row.sortKeys, -value) // Negated, to sort the highest first
	}
	addCell(r.known, formatRate(r.reads), r.reads)
	addCell(r.known, formatRate(r.writes), r.writes)
	addCell(m.Process != nil, formatRate(m.ServedRate), m.ServedRate)
	p99 := cur.nodeP99(m)
	addCell(p99 > 0, render.Duration(p99), p99)
	addCell(m.Alive && m.Limit > 0, render.SpaceUsed(m), float64(m.Used)/float64(max(1, m.Limit)))
	addCell(true, render.NodeBuckets(m), float64(m.Present)) // Sorts by the buckets of which it is a current replica
	rtt, _ := render.LinkStats(m.Link)
	addCell(m.Alive && rtt != "-", rtt, roundTrip(m.Link))
	addCell(m.Alive, strconv.FormatInt(m.Connections, 10), float64(m.Connections))
	addCell(r.known, formatRate(r.failures), r.failures)
	addCell(m.Alive, strconv.FormatInt(m.Items, 10), float64(m.Items))
	cells, sortKeys := cur.historyCells(m.ID)
	for i := range cells {
		addCell(true, cells[i], sortKeys[i])
	}
	return row
}

// nodeP99 returns the highest recent p99 latency of a node's clients and of the operations that it
// coordinated, or 0 if unknown. It falls back to the history if the node's HTTP address is unreachable.
func (s *Sample) nodeP99(m *api.Node) (seconds float64) {
	if status := s.statuses[m.ID]; status != nil {
		return max(maxP99(status.Latencies), maxP99(&status.ClientLatencies))
	}
	h := s.historyOf(m.ID)
	if !m.Alive || h == nil || len(h.ReadP99) == 0 || len(h.WriteP99) == 0 {
		return 0
	}
	return float64(max(h.ReadP99[len(h.ReadP99)-1], h.WriteP99[len(h.WriteP99)-1])) / 1e6 // From microseconds
}

func maxP99(l *api.Latencies) float64 {
	read, write := l.P99()
	return max(read, write)
}

func roundTrip(l *api.Link) float64 {
	if l == nil {
		return 0
	}
	return l.RoundTrip
}

// formatRate formats a rate in at most five characters.
func formatRate(n float64) string {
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

// buildFrame lays out two consecutive samples for a terminal of the given size. A height of 0 means
// unlimited.
func buildFrame(prev, cur *Sample, v view, width, height int) frame {
	names := render.NamesOf(cur.nodes.Nodes)
	p := frame{selectedLine: -1}
	add := func(text string) {
		p.lines = append(p.lines, strings.Split(strings.TrimSuffix(render.WrapTo(text, "  ", width), "\n"), "\n")...)
	}
	if v.pollError != "" {
		add(v.pollError)
	}
	add(render.Headline(&cur.nodes.Verdict, names))
	if !cur.nodes.Healthy || v.pollError != "" {
		p.alarmLines = len(p.lines)
	}
	if j := cur.jobs.Running; j != nil && v.page == pageNodes {
		add(names.ReplaceIDs(render.JobTitle(j)) + "\n" + render.JobProgress(j))
	}
	if v.page == pageNodes {
		add(formatTotals(prev, cur))
	}
	p.lines = append(p.lines, "")
	available := math.MaxInt // Lines left for the page
	if height > 0 {
		available = max(2, height-len(p.lines)-footerLines)
	}
	switch v.page {
	case pageNodes:
		p.addNodeTable(sortedRows(prev, cur, v.sort, names), v, width, available)
		p.addGatewaysAndHotKeys(cur, names, width, height)
	default:
		text := helpText
		switch v.page {
		case pageNode:
			text = formatNodeDetails(cur, v.selected, names)
		case pageJobs:
			text = render.JobList(&cur.jobs, names, false /* verbose */)
		case pageKeys:
			text = formatHotKeysPage(cur, names, width)
		}
		text, p.scroll = v.visibleLines(render.WrapTo(text, "  ", width), available)
		add(text)
	}
	if height > 0 {
		p.lines = append(p.lines, make([]string, max(0, height-1-len(p.lines)))...)
		p.lines = append(p.lines[:height-1], keyLegend)
	}
	for i, line := range p.lines {
		p.lines[i] = render.Truncate(humanize.ReplaceUnprintable(line), width)
	}
	return p
}

// footerLines counts the key legend and the empty line above it.
const footerLines = 2

// addNodeTable adds the header and the rows that fit into the available lines.
func (p *frame) addNodeTable(rows []nodeRow, v view, width, available int) {
	first := len(p.lines)
	at := -1 // The selected row
	for i, r := range rows {
		p.order = append(p.order, r.id)
		if r.id == v.selected {
			at = i
		}
	}
	lines := formatNodeTable(rows, v.sort, width)
	visibleRows := available - 1
	from := 0 // First visible row; scrolls to keep the selection centered
	if hidden := len(rows) - visibleRows; hidden > 0 {
		from = min(max(0, at-visibleRows/2), hidden)
		lines = append(lines[:1:1], lines[1+from:from+available]...)
	}
	p.lines = append(p.lines, lines...)
	if at >= 0 {
		p.selectedLine = first + 1 + at - from
	}
}

// addGatewaysAndHotKeys fills the lines that the node table leaves. Each of the two tables has an empty
// line and a header above its rows.
func (p *frame) addGatewaysAndHotKeys(cur *Sample, names render.Names, width, height int) {
	gatewayRows := maxGatewayRows
	if height > 0 {
		gatewayRows = min(gatewayRows, height-len(p.lines)-footerLines-2)
	}
	p.lines = append(p.lines, formatGatewayTable(cur.nodes.GatewayList, gatewayRows, width)...)
	hot := formatHotKeys(cur.hot, names, false /* showReplicas */, width)
	if hot == nil {
		return
	}
	limit := 1 + snapshotHotKeys // Including the header
	if height > 0 {
		limit = height - len(p.lines) - footerLines - 1
	}
	if limit > 1 {
		p.lines = append(p.lines, "")
		p.lines = append(p.lines, hot[:min(len(hot), limit)]...)
	}
}

// formatTotals returns the rates of all nodes and gateways together.
func formatTotals(prev, cur *Sample) string {
	sum, known, p99 := rates{}, 0, 0.0
	for i := range cur.nodes.Nodes {
		m := &cur.nodes.Nodes[i]
		p99 = max(p99, cur.nodeP99(m))
		if r := nodeRates(prev, cur, m); r.known {
			known++
			sum.add(r)
		}
	}
	gateways, reporting := sumGateways(&cur.nodes)
	sum.add(gateways)
	for i := range cur.nodes.GatewayList {
		p99 = max(p99, gatewayP99(&cur.nodes.GatewayList[i]))
	}
	if known+reporting == 0 {
		return "no rates yet"
	}
	text := sum.String()
	if p99 > 0 {
		text += ", p99 " + render.Duration(p99) // The slowest process's, because percentiles cannot be averaged
	}
	if all := len(cur.nodes.Nodes); known < all {
		text += fmt.Sprintf(", from %d of %d nodes", known, all)
	}
	return text + formatGateways(gateways, reporting, cur.nodes.Gateways)
}

func sortedRows(prev, cur *Sample, column int, names render.Names) []nodeRow {
	var all []nodeRow
	for i := range cur.nodes.Nodes {
		m := &cur.nodes.Nodes[i]
		all = append(all, newNodeRow(m, cur, nodeRates(prev, cur, m), names.Lookup(m.ID)))
	}
	slices.SortFunc(all, func(a, b nodeRow) int {
		order := cmp.Compare(a.sortKeys[column], b.sortKeys[column])
		if column > 0 && column < textColumns {
			order = cmp.Or(order, cmp.Compare(a.cells[column], b.cells[column]))
		}
		return cmp.Or(order, render.CompareNames(a.cells[0], b.cells[0]), cmp.Compare(a.id, b.id))
	})
	return all
}

func formatNodeTable(all []nodeRow, column, width int) []string {
	rows := [][]string{slices.Clone(columnTitles)}
	rows[0][column] += "↓"
	for _, r := range all {
		rows = append(rows, r.cells)
	}
	return strings.Split(strings.TrimSuffix(render.Grid(rows, textColumns, width), "\n"), "\n")
}

func formatNodeDetails(cur *Sample, id string, names render.Names) string {
	i := slices.IndexFunc(cur.nodes.Nodes, func(m api.Node) bool { return m.ID == id })
	if i < 0 {
		return "that node is no longer a member\n"
	}
	m := &cur.nodes.Nodes[i]
	text := fmt.Sprintf("%s, node %s: %s\n", names.Lookup(id), id, render.NodeState(m, cur.jobs.Running))
	for _, note := range render.NodeNotes(m, render.UnreachableByPeer(cur.nodes.Nodes)) {
		text += names.ReplaceIDs(note) + "\n"
	}
	if s := cur.statuses[id]; s != nil {
		opts := render.StatusOptions{Terminal: true, All: true, Verbose: true}
		return text + "\n" + render.StatusDetails(s, names, opts)
	}
	return text + "\nNo details: " + noStatusReason + "\n"
}

// Snapshot formats two consecutive samples as text of unlimited height.
func Snapshot(prev, cur *Sample) string {
	return strings.Join(buildFrame(prev, cur, view{sort: sortByState}, render.Columns, 0).lines, "\n")
}
