package render

import (
	"cmp"
	"slices"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// maxPortRows limits the table of client addresses, because any few nodes are enough to connect.
// A line below the table counts the omitted nodes.
const maxPortRows = 5

// formatClientPorts returns a table of the addresses at which clients reach the live nodes. Scripts search
// the node table for peer addresses, so this one has none.
func formatClientPorts(nodes []api.Node) string {
	var rows [][]string
	for _, m := range nodes {
		if a := m.ClientAddresses; a != (api.ClientAddresses{}) {
			rows = append(rows, []string{OrDash(a.Memcached), OrDash(a.Redis), OrDash(a.Sentinel)})
		}
	}
	if len(rows) == 0 {
		return ""
	}
	slices.SortFunc(rows, func(a, b []string) int { return CompareNames(a[0], b[0]) })
	more := ""
	if len(rows) > maxPortRows {
		more = "and " + humanize.Plural(len(rows)-maxPortRows, "more node") + "; --json lists all\n"
		rows = rows[:maxPortRows]
	}
	t := NewTable() // Unlike Grid, it never shortens an address
	for _, row := range slices.Insert(rows, 0, []string{"MEMCACHED", "REDIS", "SENTINEL"}) {
		t.AddRow(humanize.Printable(row[0]), humanize.Printable(row[1]), humanize.Printable(row[2]))
	}
	return "\n" + t.String() + more
}

// formatRedisProblems returns a line for each problem that a node or gateway reports about its Redis clients.
func formatRedisProblems(n *api.NodeList, names Names) (lines string) {
	add := func(process string, problems []string) {
		for _, problem := range problems {
			lines += humanize.Printable(process+": "+problem) + "\n"
		}
	}
	for _, m := range n.Nodes {
		add(names.Lookup(m.ID), m.RedisProblems)
	}
	for _, g := range n.GatewayList {
		if g.Report != nil {
			add("gateway "+cmp.Or(g.Report.Host, g.Address), g.Report.RedisProblems)
		}
	}
	return lines
}
