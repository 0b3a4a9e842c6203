package render

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/health/finding"
)

// NodeList formats a table of nodes, those that need attention first, with notes below it. It wraps
// the notes only for a terminal, because scripts search them for phrases.
func NodeList(n *api.NodeList, terminal bool) string {
	var b strings.Builder
	names := NamesOf(n.Nodes)
	headline := Headline(&n.Verdict, names)
	if n.Gateways > 0 {
		headline += fmt.Sprintf("; gateways: %d", n.Gateways)
	}
	if terminal {
		headline = Wrap(headline, "  ")
	}
	b.WriteString(headline + "\n")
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
		nodeNotes := NodeNotes(&m, unreachable)
		if m.Manual {
			nodeNotes = append(nodeNotes, "waiting for 'unkai attach'")
		}
		if names[m.ID] == "" && m.Peer != "" { // The table shows its ID, because another node has the same address
			nodeNotes = slices.Insert(nodeNotes, 0, "at "+m.Address())
		}
		if len(nodeNotes) > 0 {
			notes += humanize.Printable(names.Lookup(m.ID)+": "+names.ReplaceIDs(strings.Join(nodeNotes, "; "))) + "\n"
		}
	}
	notes += formatRedisProblems(n, names)
	if notes != "" {
		notes = "\n" + notes
	}
	notes += formatRetired(n)
	if hasMixedStores(n.Nodes) {
		notes += "\nThe nodes differ in --store or --sync; see 'unkai nodes --verbose'.\n"
	}
	if terminal {
		notes = Wrap(notes, "  ")
	}
	return fmt.Sprintf("%s\n%s%s%s", b.String(), Grid(rows, 3, Columns), formatClientPorts(n.Nodes), notes)
}

// formatRetired returns a note for each retired node. It shows IDs, because a replacement often has
// the same address.
func formatRetired(n *api.NodeList) (notes string) {
	for i := range n.Retired {
		notes += "\nRetired: " + humanize.Printable(n.FaultTolerance.DescribeRetired(n.Retired[i].ID)) + ".\n"
	}
	return notes
}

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
	case stateProblem, stateFull, stateDamaged, stateCorrupt:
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
	stateDamaged = "! damaged"
	stateCorrupt = "! corrupt"
	stateSlow    = "! slow"
	stateFilling = "◐ filling"
	stateLeaving = "◐ leaving"
	stateWaiting = "waiting"
)

// NodeState returns a node's state in one word. j is the running job or nil.
func NodeState(m *api.Node, j *api.Job) string {
	code := m.Finding
	switch {
	// Alive is also false for a slow node that did not send its report in time.
	case code == finding.NodeSlow.Code:
		return stateSlow
	case !m.Alive:
		return stateDead
	case code == finding.StoreFull.Code:
		return stateFull
	case code == finding.StoreDamaged.Code:
		return stateDamaged
	case code == finding.RecordsCorrupt.Code:
		return stateCorrupt
	case m.Problem != "":
		return stateProblem
	case m.Joining > 0 || (j != nil && isAttaching(j, m.ID)):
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

// VerboseNodeList formats the output of 'unkai nodes --verbose'.
func VerboseNodeList(n *api.NodeList) string {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster %s, epoch %d, N:R:W %d:%d:%d, %d buckets",
		n.Cluster, n.Epoch, n.Quorum.N, n.Quorum.R, n.Quorum.W, n.Buckets)
	if n.Migrating > 0 {
		fmt.Fprintf(&b, ", %d migrating", n.Migrating)
	}
	if n.Gateways > 0 {
		fmt.Fprintf(&b, ", gateways: %d", n.Gateways)
	}
	fmt.Fprintf(&b, ": %s\n", n.FaultTolerance.DescribeTolerance())
	if n.Job != nil {
		b.WriteString(RunningJob(n.Job, NamesOf(n.Nodes)))
	}
	b.WriteString("\n")
	t := NewTable("NODE", "PEER", "ZONE", "WEIGHT", "STATE", "EPOCH", "BUCKETS", "SHARE", "FIRST",
		"ITEMS", "BYTES", "CLIENTS", "RTT", "QUEUE", "NOTE")
	unreachable := UnreachableByPeer(n.Nodes)
	mixedStores := hasMixedStores(n.Nodes)
	for _, m := range n.Nodes {
		state := m.State
		if n.Job != nil && isAttaching(n.Job, m.ID) {
			state = "attaching"
		}
		notes := NodeNotes(&m, unreachable)
		if mixedStores && m.Store != "" {
			notes = slices.Insert(notes, 0, formatStore(&m))
		}
		if m.Name != "" && m.Name != m.Peer {
			notes = slices.Insert(notes, 0, "at "+m.Peer)
		}
		if m.Manager {
			notes = slices.Insert(notes, 0, "manager")
		}
		if m.Manual {
			state += ", waiting for 'unkai attach'"
		}
		if !m.Alive {
			state += ", down"
		}
		rtt, queue := LinkStats(m.Link)
		epoch, items, bytes, clients := formatLiveStats(&m)
		t.AddRow(m.ID, humanize.Printable(m.Address()), OrDash(m.Zone), m.Weight, state, epoch,
			NodeBuckets(&m), formatShare(&m), m.CoordinatedBuckets,
			items, bytes, clients, rtt, queue, strings.Join(notes, "; "))
	}
	b.WriteString(t.String() + formatRetired(n))
	return b.String()
}

// formatLiveStats formats the figures that only a live node reports.
func formatLiveStats(m *api.Node) (epoch, items, bytes, clients string) {
	if !m.Alive {
		return "-", "-", "-", "-"
	}
	return fmt.Sprint(m.Epoch), fmt.Sprint(m.Items), humanize.Bytes(m.Bytes), fmt.Sprint(m.Connections)
}

// UnreachableByPeer maps the host name or peer address of each unreachable node to its ID.
func UnreachableByPeer(all []api.Node) map[string]string {
	unreachable := map[string]string{}
	for i := range all {
		if !all[i].Alive {
			unreachable[all[i].Address()] = all[i].ID
		}
	}
	return unreachable
}

// NodeNotes returns what an operator should know about a node. unreachable is the result of
// UnreachableByPeer.
func NodeNotes(m *api.Node, unreachable map[string]string) (notes []string) {
	// Replicas counts the node's current, incoming and outgoing buckets.
	if m.State == "leaving" && m.Replicas == 0 && m.Alive && m.Problem == "" {
		notes = append(notes, "drained, but still has "+humanize.Plural(int(m.Connections), "client"))
	}
	if m.Problem != "" {
		notes = append(notes, m.Problem)
	}
	if m.Forecast != nil {
		notes = append(notes, m.Forecast.Describe())
	}
	if previous := unreachable[m.Address()]; previous != "" && m.Alive && m.State == "recognised" {
		notes = append(notes, fmt.Sprintf(
			"empty, and at the address of %s; if that node's disk is lost, run 'unkai replace %s %s --disk-lost'",
			previous, previous, m.ID))
	}
	return notes
}

// isAttaching reports whether a job gives the node id its first buckets.
func isAttaching(j *api.Job, id string) bool {
	switch j.Kind {
	case "attach":
		return slices.Contains(j.Nodes, id)
	case "replace": // The nodes are OLD and NEW
		return len(j.Nodes) == 2 && j.Nodes[1] == id
	}
	return false
}

// NodeBuckets formats a node's buckets as STORED+INCOMING-OUTGOING.
func NodeBuckets(m *api.Node) string {
	text := strconv.Itoa(m.Present)
	if m.Joining > 0 {
		text += fmt.Sprintf("+%d", m.Joining)
	}
	if m.Leaving > 0 {
		text += fmt.Sprintf("-%d", m.Leaving)
	}
	return text
}

// formatShare formats a node's buckets as a percentage of its target.
func formatShare(m *api.Node) string {
	if m.IdealReplicas == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f %%", 100*float64(m.Present)/m.IdealReplicas)
}

// LinkStats formats a link's round-trip time and its number of requests in flight.
func LinkStats(l *api.Link) (rtt, queue string) {
	if l == nil {
		return "-", "-"
	}
	rtt = "-"
	if l.RoundTrip > 0 {
		rtt = time.Duration(l.RoundTrip * float64(time.Second)).Round(10 * time.Microsecond).String()
	}
	queue = strconv.Itoa(l.InFlight)
	if !l.Up {
		queue = "down"
	}
	return rtt, queue
}

func formatStore(m *api.Node) string {
	if m.Sync == "" {
		return m.Store
	}
	return m.Store + ", sync " + m.Sync
}

// hasMixedStores reports whether the nodes differ in storage engine or sync mode.
func hasMixedStores(all []api.Node) bool {
	first := ""
	for i := range all {
		if all[i].Store == "" {
			continue // The node has not reported its store, for example because it is down
		}
		if store := formatStore(&all[i]); first == "" {
			first = store
		} else if store != first {
			return true
		}
	}
	return false
}
