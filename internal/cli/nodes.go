package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/node"
)

// asking is a command that asks a node's side door for one page.
func (o *app) asking(cmd *cobra.Command, run func(ctx context.Context, address string, asJSON bool, args []string) error) *cobra.Command {
	return o.askingFor(requestTimeout, cmd, run)
}

// askingFor is one that may take so long; 0: it has limits of its own.
func (o *app) askingFor(limit time.Duration, cmd *cobra.Command, run func(ctx context.Context, address string, asJSON bool, args []string) error) *cobra.Command {
	address := node.DefaultConfig().HTTP
	var asJSON bool
	cmd.Flags().StringVar(&address, "http", address, "HTTP address of a node (its --http setting)")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := loadSettings(cmd.Flags(), o.env); err != nil {
			return usageError{err}
		}
		if address == "" || address == off {
			return usageError{errors.New("http: must be the address of a node, not " + off)}
		}
		ctx := cmd.Context()
		if limit > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, limit)
			defer cancel()
		}
		return run(ctx, address, asJSON, args)
	}
	return o.introduced(cmd)
}

func (o *app) nodesCommand() *cobra.Command {
	wait, verbose := 0, false
	cmd := o.askingFor(0, &cobra.Command{
		Use:   "nodes",
		Short: "List nodes with their state and storage use",
		Long: "Show the cluster's fault tolerance, and list each node with its state, bucket\n" +
			"count and storage use. Nodes that need attention come first.\n\n" +
			"--verbose lists nodes by ID and adds these columns, among others:\n" +
			"  SHARE  buckets stored, as a percentage of the node's target for its weight\n" +
			"  FIRST  buckets for which the node is the first replica\n" +
			"  RTT    round-trip time from the node at --http\n" +
			"  QUEUE  requests from the node at --http that await a response\n\n" +
			"--wait 3 waits until three nodes are up and have received their buckets. It\n" +
			"also waits for the node at --http to start.\n\n" +
			"The exit code is 4 if some keys are unavailable.",
		Example: `  unkai nodes
  unkai nodes --wait 3
  unkai nodes --http 127.0.0.1:11080 --json`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, address string, asJSON bool, _ []string) error {
		var n api.NodeList
		if err := o.waitForNodes(ctx, address, wait); err != nil {
			return err
		}
		body, err := o.within(ctx, address, "/v1/nodes", &n)
		if err != nil {
			return err
		}
		switch {
		case asJSON:
			err = o.printf("%s", body)
		case verbose:
			err = o.printf("%s", VerboseNodeList(&n))
		default:
			err = o.printf("%s", NodeList(&n, o.terminal))
		}
		if err == nil {
			err = checkAvailable(FaultToleranceOf(&n))
		}
		return err
	})
	addVerboseFlag(cmd, &verbose)
	cmd.Flags().IntVar(&wait, "wait", 0, "wait until this many nodes are up and have received their buckets")
	return cmd
}

const (
	retryInterval      = 250 * time.Millisecond
	waitReportInterval = 10 * time.Second
)

// waitForNodes waits until want nodes are ready, and periodically reports what is missing.
func (o *app) waitForNodes(ctx context.Context, address string, want int) error {
	for start, text := time.Now(), time.Duration(0); want > 0; {
		var n api.NodeList
		reason := ""
		if _, err := o.within(ctx, address, "/v1/nodes", &n); err != nil {
			reason = err.Error()
		} else if ready := countReadyNodes(&n); ready < want {
			reason = fmt.Sprintf("%d of %d nodes are up and have their buckets", ready, want)
		} else {
			return nil
		}
		if waited := time.Since(start); waited-text > waitReportInterval {
			text = waited
			o.printErr("%s; waited %v so far\n", reason, waited.Round(time.Second))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(retryInterval):
		}
	}
	return nil
}

// countReadyNodes counts the nodes that are alive, attached and report no problem. It returns 0
// while a job runs, buckets migrate or keys are unavailable.
func countReadyNodes(n *api.NodeList) (ready int) {
	if n.Migrating > 0 || n.Unavailable > 0 || n.Job != nil {
		return 0
	}
	for _, m := range n.Nodes {
		if m.Alive && m.State == "attached" && m.Problem == "" {
			ready++
		}
	}
	return ready
}

// FaultToleranceOf returns the cluster's fault tolerance. It derives one for nodes of the first
// release, which report less.
func FaultToleranceOf(n *api.NodeList) *api.FaultTolerance {
	if n.FaultTolerance != nil {
		return n.FaultTolerance
	}
	s := &api.FaultTolerance{Unavailable: n.Unavailable, Buckets: n.Buckets, Nodes: len(n.Nodes)}
	s.Writes.Nodes, s.Reads.Nodes = n.ToleratedFailures, n.ToleratedFailures
	for i := range n.Nodes {
		if !n.Nodes[i].Alive {
			s.Unreachable = append(s.Unreachable, n.Nodes[i].ID)
		}
	}
	return s
}

// VerboseNodeList formats the output of 'unkai nodes --verbose'.
func VerboseNodeList(n *api.NodeList) string {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster %s, epoch %d, N:R:W %d:%d:%d, %d buckets", n.Cluster, n.Epoch, n.Quorum.N, n.Quorum.R, n.Quorum.W, n.Buckets)
	if n.Migrating > 0 {
		fmt.Fprintf(&b, ", %d migrating", n.Migrating)
	}
	if n.Gateways > 0 {
		fmt.Fprintf(&b, ", gateways: %d", n.Gateways)
	}
	fmt.Fprintf(&b, ": %s\n", formatTolerance(minToleratedFailures(FaultToleranceOf(n))))
	if n.Job != nil {
		b.WriteString(RunningJob(n.Job, NamesOf(n.Nodes)))
	}
	b.WriteString("\n")
	t := NewTable()
	t.AddRow("NODE", "PEER", "ZONE", "WEIGHT", "STATE", "EPOCH", "BUCKETS", "SHARE", "FIRST", "ITEMS", "BYTES", "CLIENTS", "RTT", "QUEUE", "NOTE")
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
		if m.Manager {
			notes = slices.Insert(notes, 0, "manager")
		}
		if m.Manual {
			state += ", waiting for 'unkai attach'"
		}
		if !m.Alive {
			state += ", down"
		}
		zone := m.Zone
		if zone == "" {
			zone = "-"
		}
		rtt, queue := LinkStats(m.Link)
		text := []any{"-", "-", "-", "-"} // Only a live node reports these
		if m.Alive {
			text = []any{m.Epoch, m.Items, Bytes(m.Bytes), m.Connections}
		}
		t.AddRow(m.ID, m.Peer, zone, m.Weight, state, text[0], NodeBuckets(&m), formatShare(&m), m.CoordinatedBuckets, text[1], text[2], text[3], rtt, queue, strings.Join(notes, "; "))
	}
	b.WriteString(t.String())
	return b.String()
}

// UnreachableByPeer maps the peer address of each unreachable node to its ID.
func UnreachableByPeer(all []api.Node) map[string]string {
	unreachable := map[string]string{}
	for i := range all {
		if !all[i].Alive {
			unreachable[all[i].Peer] = all[i].ID
		}
	}
	return unreachable
}

// NodeNotes returns what an operator should know about a node. unreachable is the result of
// UnreachableByPeer.
func NodeNotes(m *api.Node, unreachable map[string]string) (notes []string) {
	if m.State == "leaving" && m.Replicas == 0 && m.Alive && m.Problem == "" {
		notes = append(notes, "drained, but still has "+guests(m.Connections))
	}
	if m.Problem != "" {
		notes = append(notes, m.Problem)
	}
	if m.Forecast != nil {
		notes = append(notes, m.Forecast.Describe())
	}
	if previous := unreachable[m.Peer]; previous != "" && m.Alive && m.State == "recognised" {
		notes = append(notes, fmt.Sprintf("empty, and at the address of %s; if that node's disk is lost, run 'unkai replace %s %s'", previous, previous, m.ID))
	}
	return notes
}

// isAttaching reports whether a job gives the node id its first buckets.
func isAttaching(j *api.Job, id string) bool {
	return j.Kind == "attach" && slices.Contains(j.Nodes, id) || j.Kind == "replace" && len(j.Nodes) == 2 && j.Nodes[1] == id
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
	if rtt = "-"; l.RoundTrip > 0 {
		rtt = time.Duration(l.RoundTrip * float64(time.Second)).Round(10 * time.Microsecond).String()
	}
	queue = strconv.Itoa(l.InFlight)
	if !l.Up {
		queue = "down"
	}
	return rtt, queue
}

// guests says how many clients a node has.
func guests(n int64) string {
	if n == 1 {
		return "1 client"
	}
	return fmt.Sprintf("%d clients", n)
}

func (o *app) printJSON(v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the output: %w", err)
	}
	return o.printf("%s\n", b)
}
