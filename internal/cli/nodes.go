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
func (o *outside) asking(cmd *cobra.Command, run func(ctx context.Context, address string, asJSON bool, args []string) error) *cobra.Command {
	return o.askingFor(statusTimeout, cmd, run)
}

// askingFor is one that may take so long; 0: it has limits of its own.
func (o *outside) askingFor(limit time.Duration, cmd *cobra.Command, run func(ctx context.Context, address string, asJSON bool, args []string) error) *cobra.Command {
	address := node.DefaultConfig().HTTP
	var asJSON bool
	cmd.Flags().StringVar(&address, "http", address, "HTTP address of a node (its --http setting)")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := settle(cmd.Flags(), o.env); err != nil {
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

func (o *outside) nodesCommand() *cobra.Command {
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
		if err := o.awaitNodes(ctx, address, wait); err != nil {
			return err
		}
		body, err := o.within(ctx, address, "/v1/nodes", &n)
		if err != nil {
			return err
		}
		switch {
		case asJSON:
			err = o.print("%s", body)
		case verbose:
			err = o.print("%s", describeNodes(&n))
		default:
			err = o.print("%s", listNodes(&n, o.terminal))
		}
		if err == nil {
			err = lame(survivalOf(&n))
		}
		return err
	})
	askDetails(cmd, &verbose)
	cmd.Flags().IntVar(&wait, "wait", 0, "wait until this many nodes are up and have received their buckets")
	return cmd
}

const (
	awaitLooks = 250 * time.Millisecond
	awaitSays  = 10 * time.Second
)

// awaitNodes waits until so many nodes are there, and says now and then what is missing.
func (o *outside) awaitNodes(ctx context.Context, address string, want int) error {
	for began, said := time.Now(), time.Duration(0); want > 0; {
		var n api.NodeList
		why := ""
		if _, err := o.within(ctx, address, "/v1/nodes", &n); err != nil {
			why = err.Error()
		} else if there := settledNodes(&n); there < want {
			why = fmt.Sprintf("%d of %d nodes are up and have their buckets", there, want)
		} else {
			return nil
		}
		if waited := time.Since(began); waited-said > awaitSays {
			said = waited
			o.complain("%s; waited %v so far\n", why, waited.Round(time.Second))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(awaitLooks):
		}
	}
	return nil
}

// settledNodes are the nodes that answer and hold all that they shall; none while a job runs, or
// some keys cannot be read.
func settledNodes(n *api.NodeList) (there int) {
	if n.Migrating > 0 || n.Unavailable > 0 || n.Job != nil {
		return 0
	}
	for _, m := range n.Nodes {
		if m.Alive && m.State == "attached" && m.Problem == "" {
			there++
		}
	}
	return there
}

// survivalOf is what the cluster survives, as far as the node told it: those of the first release
// say less.
func survivalOf(n *api.NodeList) *api.FaultTolerance {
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

func describeNodes(n *api.NodeList) string {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster %s, epoch %d, N:R:W %d:%d:%d, %d buckets", n.Cluster, n.Epoch, n.Quorum.N, n.Quorum.R, n.Quorum.W, n.Buckets)
	if n.Migrating > 0 {
		fmt.Fprintf(&b, ", %d migrating", n.Migrating)
	}
	if n.Gateways > 0 {
		fmt.Fprintf(&b, ", gateways: %d", n.Gateways)
	}
	fmt.Fprintf(&b, ": %s\n", spare(worst(survivalOf(n))))
	if n.Job != nil {
		b.WriteString(describeRunning(n.Job, namesOf(n.Nodes)))
	}
	b.WriteString("\n")
	t := newTable()
	t.row("NODE", "PEER", "ZONE", "WEIGHT", "STATE", "EPOCH", "BUCKETS", "SHARE", "FIRST", "ITEMS", "BYTES", "CLIENTS", "RTT", "QUEUE", "NOTE")
	away := awayAt(n.Nodes)
	differ := unlike(n.Nodes)
	for _, m := range n.Nodes {
		state := m.State
		if n.Job != nil && attaching(n.Job, m.ID) {
			state = "attaching"
		}
		notes := notesOn(&m, away)
		if differ && m.Store != "" {
			notes = slices.Insert(notes, 0, kept(&m))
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
		trip, queue := link(m.Link)
		said := []any{"-", "-", "-", "-"} // by itself
		if m.Alive {
			said = []any{m.Epoch, m.Items, amount(m.Bytes), m.Connections}
		}
		t.row(m.ID, m.Peer, zone, m.Weight, state, said[0], holds(&m), share(&m), m.CoordinatedBuckets, said[1], said[2], said[3], trip, queue, strings.Join(notes, "; "))
	}
	b.WriteString(t.String())
	return b.String()
}

// awayAt are the nodes that do not answer, by address.
func awayAt(all []api.Node) map[string]string {
	away := map[string]string{}
	for i := range all {
		if !all[i].Alive {
			away[all[i].Peer] = all[i].ID
		}
	}
	return away
}

// notesOn is what an operator should know of a node.
func notesOn(m *api.Node, away map[string]string) (notes []string) {
	if m.State == "leaving" && m.Replicas == 0 && m.Alive && m.Problem == "" {
		notes = append(notes, "drained, but still has "+guests(m.Connections))
	}
	if m.Problem != "" {
		notes = append(notes, m.Problem)
	}
	if m.Forecast != nil {
		notes = append(notes, m.Forecast.Describe())
	}
	if before := away[m.Peer]; before != "" && m.Alive && m.State == "recognised" {
		notes = append(notes, fmt.Sprintf("empty, and at the address of %s; if that node's disk is lost, run 'unkai replace %s %s'", before, before, m.ID))
	}
	return notes
}

// attaching reports whether a job gives a node its first share.
func attaching(j *api.Job, id string) bool {
	return j.Kind == "attach" && slices.Contains(j.Nodes, id) || j.Kind == "replace" && len(j.Nodes) == 2 && j.Nodes[1] == id
}

// holds is how many buckets a node holds, and how many come to it and go.
func holds(m *api.Node) string {
	text := strconv.Itoa(m.Present)
	if m.Joining > 0 {
		text += fmt.Sprintf("+%d", m.Joining)
	}
	if m.Leaving > 0 {
		text += fmt.Sprintf("-%d", m.Leaving)
	}
	return text
}

// share is what a node holds of what it should.
func share(m *api.Node) string {
	if m.IdealReplicas == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f %%", 100*float64(m.Present)/m.IdealReplicas)
}

// link is the round trip to a node and what waits for it.
func link(l *api.Link) (trip, queue string) {
	if l == nil {
		return "-", "-"
	}
	if trip = "-"; l.RoundTrip > 0 {
		trip = time.Duration(l.RoundTrip * float64(time.Second)).Round(10 * time.Microsecond).String()
	}
	queue = strconv.Itoa(l.InFlight)
	if !l.Up {
		queue = "down"
	}
	return trip, queue
}

// guests says how many clients a node has.
func guests(n int64) string {
	if n == 1 {
		return "1 client"
	}
	return fmt.Sprintf("%d clients", n)
}

func (o *outside) printJSON(v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the output: %w", err)
	}
	return o.print("%s\n", b)
}
