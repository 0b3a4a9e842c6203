package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/node"
)

func (o *outside) statusCommand() *cobra.Command {
	address := node.DefaultConfig().HTTP
	var asJSON, verbose bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show cluster health and fault tolerance",
		Long: "Show the cluster's health and fault tolerance, as seen by one node. A healthy\n" +
			"cluster takes one line. Otherwise the output shows the problem, which keys are\n" +
			"unavailable, which nodes to recover, whether a restart is safe, and the\n" +
			"progress of the running job.\n\n" +
			"--verbose adds the node's own details and the full fault tolerance by node and\n" +
			"zone.\n\n" +
			"Exit codes:\n" +
			"  0  the node is serving and all keys are available\n" +
			"  1  the node is unreachable or not serving, or --join leads to another cluster\n" +
			"  4  some keys are unavailable",
		Example: `  unkai status
  unkai status --verbose
  unkai status --http 127.0.0.1:11080 --json
  UNKAI_HTTP=127.0.0.1:9000 unkai status`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := settle(cmd.Flags(), o.env); err != nil {
				return usageError{err}
			}
			return o.status(cmd.Context(), address, asJSON, verbose)
		},
	}
	cmd.Flags().StringVar(&address, "http", address, "HTTP address of a node (its --http setting)")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	askDetails(cmd, &verbose)
	return o.introduced(cmd)
}

// askDetails adds the flag for all there is to say.
func askDetails(cmd *cobra.Command, verbose *bool) {
	cmd.Flags().BoolVar(verbose, "verbose", false, "print all details")
}

func (o *outside) status(ctx context.Context, address string, asJSON, verbose bool) error {
	if address == "" || address == off {
		return usageError{errors.New("http: must be the address of a node, not " + off)}
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var s api.Status
	body, err := page(ctx, address, "/v1/status", &s)
	if err != nil {
		return err
	}
	if s.State == "" {
		return fmt.Errorf("the response from %s is not from an Unkai node", address)
	}
	if asJSON {
		err = o.print("%s", body)
	} else {
		var called names
		if s.Job != nil || s.Clock != nil && len(s.Clock.SkewedPeers) > 0 || len(s.Forecasts) > 0 || s.FaultTolerance != nil && !well(s.FaultTolerance) {
			called = o.names(ctx, address)
		}
		err = o.print("%s", describe(&s, called, o.terminal, verbose))
	}
	if err == nil && !s.Ready {
		err = fmt.Errorf("the node at %s is not serving: %s", address, s.State)
	}
	if err == nil && len(s.ForeignAddresses) > 0 {
		err = fmt.Errorf("--join leads to another cluster at %s", printable(few(s.ForeignAddresses)))
	}
	if err == nil {
		err = lame(s.FaultTolerance)
	}
	return err
}

// lame is the error of a cluster some of whose buckets have no quorum.
func lame(s *api.FaultTolerance) error {
	if s == nil || s.Unavailable == 0 {
		return nil
	}
	return fmt.Errorf("%s: %w", s.DescribeUnavailable(), errNoQuorum)
}

var errNoQuorum = errors.New("too few of their replicas are reachable")

// beside is as wide as the names of what describe writes, and what follows them.
const beside = "                "

// maxNamespaces is how many of them are described.
const maxNamespaces = 10

// inShort is a status in a line.
func inShort(s *api.Status, called names) string {
	switch {
	case !s.Ready:
		return s.State
	case s.Gateway:
		up := 0
		for _, l := range s.Links {
			if l.Up {
				up++
			}
		}
		return fmt.Sprintf("gateway, connected to %d of %s", up, several(len(s.Links), "node"))
	case s.FaultTolerance == nil:
		return s.State
	}
	return headline(s.FaultTolerance, called)
}

// inHeadline are the words of what a headline has said, or need not.
var inHeadline = []string{"down", "tolerates", "zones", "managers", "migrating"}

// describe writes a status for people. Long lines are folded for a terminal only: programs
// look for words in them.
func describe(s *api.Status, called names, terminal, verbose bool) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	write := func(name, text string) {
		text = beside + printable(text)
		if terminal {
			text = fold(text, beside)
		}
		for part := range strings.SplitSeq(text, "\n") {
			_, _ = fmt.Fprintf(w, "%s\t%s\n", name, strings.TrimLeft(part, " ")) // into memory
			name = ""
		}
	}
	detail := func(name, format string, args ...any) {
		if verbose {
			write(name, fmt.Sprintf(format, args...))
		}
	}
	wrong := false
	line := func(name, format string, args ...any) {
		wrong = true
		write(name, called.in(fmt.Sprintf(format, args...)))
	}
	up := time.Duration(s.Uptime * float64(time.Second)).Round(time.Second)
	detail("state", "%s, up %v", s.State, up)
	if s.Gateway {
		detail("gateway", "unkai %s", s.Version)
	} else {
		detail("node", "%s, unkai %s", s.Node, s.Version)
	}
	if s.Problem != "" {
		line("PROBLEM", "%s", s.Problem)
	}
	if c := s.Clock; c != nil && c.Verified {
		detail("cluster time", "%s; system clock %+.3f s", time.UnixMilli(c.Time).UTC().Format(time.RFC3339), c.Offset)
	}
	detail("client address", "%s", s.Addresses.Listen)
	if s.Addresses.Peer != "" {
		detail("peer address", "%s", s.Addresses.Peer)
	}
	if s.TLS != nil {
		day, _, _ := strings.Cut(s.TLS.Expires, "T")
		detail("certificate", "for %s, expires %s", s.TLS.Certificate, day)
	}
	if s.Zone != "" {
		detail("zone", "%s", s.Zone)
	}
	if s.Quorum != nil {
		incarnation := ""
		if s.Incarnation > 0 {
			incarnation = fmt.Sprintf("incarnation %d, ", s.Incarnation)
		}
		detail("cluster", "epoch %d, %s%d buckets, N:R:W %d:%d:%d", s.Epoch, incarnation, s.Buckets, s.Quorum.N, s.Quorum.R, s.Quorum.W)
	}
	if st := s.Store; st != nil {
		detail("store", "%s, sync %s", st.Kind, st.Sync)
		detail("items", "%d, %s of keys and values; %d tombstones", st.Items, amount(st.Bytes), st.Tombstones)
		if st.Limit > 0 {
			detail("space", "%s of %s used", amount(st.Used), amount(st.Limit))
		} else {
			detail("space", "%s used", amount(st.Used))
		}
		if st.Full {
			room := "free up disk space or delete keys"
			if st.Kind == node.StoreMemory {
				room = "delete keys"
			}
			line("FULL", "this node rejects writes that need more space, but serves reads and deletes; %s", room)
		}
		if st.Corrupt > 0 {
			line("CORRUPT", "corrupt records were detected %d times; see the log%s", st.Corrupt, healed(s.Repair))
			if s.Repair != nil && s.Repair.OldestSeconds > lately {
				line("", "if this persists, stop this node, empty its store and restart it; it then copies its data from the other replicas")
			}
		}
	}
	if c := s.Clients; c != nil {
		detail("connections", "%d of %d, %d rejected", c.Connections, c.MaxConnections, c.Rejected)
		detail("reads", "%d, %s", c.Counts["cmd_get"], hitRate(c.Counts["get_hits"], c.Counts["get_misses"]))
		detail("writes", "%d", c.Counts["cmd_set"])
		detail("failures", "%d operations", c.Failures)
	}
	if s.FaultTolerance != nil {
		for _, l := range s.FaultTolerance.Describe() {
			if slices.Contains(inHeadline, l[0]) || well(s.FaultTolerance) {
				detail(l[0], "%s", called.in(l[1]))
			} else {
				line(l[0], "%s", l[1])
			}
		}
	}
	for i, ns := range s.Namespaces {
		if i == maxNamespaces {
			detail("", "and %d more; see 'unkai namespace list'", len(s.Namespaces)-i)
			break
		}
		if ns.Prefix != "" {
			detail("namespace", "%d operations on %s at this node, %d reads found siblings", ns.Operations, printable(ns.Prefix), ns.Conflicts)
		}
	}
	if a := s.Eventual; a != nil && a.Hints > 0 {
		detail("hints", "%d writes (%s) await handoff to nodes that were unreachable", a.Hints, amount(a.HintBytes))
	}
	if s.AutoReplaceSeconds != nil {
		detail("auto-replace", "%s", autoReplace(*s.AutoReplaceSeconds))
	}
	for _, p := range s.Forecasts {
		line("automatic", "node %s %s", p.Node, p.Describe())
	}
	if r := s.Repair; r != nil {
		if r.OldestSeconds > lately {
			line("replicas", "%s", verifiedLast(r))
		} else {
			detail("replicas", "%s", verifiedLast(r))
		}
		for _, w := range r.PurgeBacklog {
			detail("tombstones", "%d (%s) cannot be purged yet: %s", w.Items, amount(w.Bytes), called.in(waitsFor(&w)))
		}
		detail("repaired", "since startup: %d records received, %d sent, %d keys resolved by consensus", r.RecordsInstalled, r.RecordsSent, r.Rounds)
	}
	if d := s.Manager; d != nil && d.IsLeader {
		detail("leader", "this node has been the leader of the managers since %s", time.UnixMilli(d.LeaderSince).UTC().Format(time.RFC3339))
	}
	_ = w.Flush() // into memory
	if s.Job != nil {
		b.WriteString(describeRunning(s.Job, called))
	}
	first := inShort(s, called)
	if wrong {
		first = strings.TrimPrefix(first, "healthy: ")
	}
	return fold(first, "  ") + "\n" + b.String()
}

// healed says what has become of damage.
func healed(r *api.RepairStatus) string {
	if r == nil {
		return ""
	}
	return fmt.Sprintf("; %d restored from replicas, %d keys remaining", r.Restored, r.CorruptKeys)
}

// waitsFor says what tombstones wait for.
func waitsFor(w *api.PurgeBacklog) string {
	switch w.Reason {
	case "away":
		return fmt.Sprintf("node %s is down; restart it or run 'unkai replace'", w.Node)
	case "silent":
		return fmt.Sprintf("node %s is up but did not respond; retrying", w.Node)
	case "moving":
		return "their buckets are migrating"
	case "lost":
		return "their buckets lost a replica; run 'unkai rebalance' to re-create it"
	case "due":
		return "the next sweep, within seconds, will check them again"
	}
	return fmt.Sprintf("node %s may store an older version; repair will update it", w.Node)
}

// lately is after what time a bucket should have been found equal again.
const lately = 60

// verifiedLast says for how long buckets were not found equal.
func verifiedLast(r *api.RepairStatus) string {
	differ := ""
	if r.Unreconciled > 0 {
		differ = fmt.Sprintf("; %d keys differed in the last comparison", r.Unreconciled)
	}
	switch {
	case r.OldestBucket == nil:
		return "other nodes verify this node's buckets"
	case r.OldestSeconds > lately:
		return fmt.Sprintf("NOT VERIFIED: bucket %d has not been found identical on all replicas for %s%s", *r.OldestBucket, span(r.OldestSeconds), differ)
	}
	return fmt.Sprintf("all buckets that this node verifies were identical on all replicas within the last %s%s", span(max(1, r.OldestSeconds)), differ)
}

func hitRate(hits, misses int64) string {
	if hits+misses == 0 {
		return "no hits or misses yet"
	}
	return fmt.Sprintf("%.1f %% hits", 100*float64(hits)/float64(hits+misses))
}

// amount is a number of bytes, rounded, in a unit that suits it.
func amount(n int64) string {
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	x, units := float64(n)/1024, "KMGTPE"
	for x >= 1024 {
		x, units = x/1024, units[1:]
	}
	return fmt.Sprintf("%.1f %ciB", x, units[0])
}
