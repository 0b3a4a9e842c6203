package render

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/sliceutil"
	"unkai/internal/health/finding"
	"unkai/internal/node"
)

// statusIndent is as wide as the label column of Status.
const statusIndent = "                "

// The maximum numbers of lines about namespaces, and about refused Redis commands without --verbose.
const (
	maxNamespaces = 10
	maxRefusals   = 10
)

// StatusOptions selects the parts of a status.
type StatusOptions struct {
	// Terminal wraps the lines. Scripts get whole lines, because they search them for phrases.
	Terminal bool
	// All lists every finding, including the consequences. Verbose also adds the process's details.
	All, Verbose bool
}

func summarizeStatus(s *api.Status, names Names) string {
	switch {
	case !s.Ready && s.FaultTolerance != nil:
		return "this node is not serving\n" + formatCause(&s.Verdict, names)
	case !s.Ready:
		return s.State
	case s.Gateway:
		up := sliceutil.Count(s.Links, func(l api.Link) bool { return l.Up })
		text := fmt.Sprintf("gateway, connected to %d of %s", up, humanize.Plural(len(s.Links), "node"))
		return strings.TrimSuffix(text+"\n"+formatCause(&s.Verdict, names), "\n")
	case s.FaultTolerance == nil:
		return s.State
	}
	return formatCause(&s.Verdict, names)
}

// formatVerdict returns the root cause, the next step and the folded consequences.
func formatVerdict(s *api.Status, names Names, opts StatusOptions) string {
	wrap := func(text, indent string) string {
		if opts.Terminal {
			return Wrap(text, indent)
		}
		return text
	}
	text := wrap(summarizeStatus(s, names), "  ") + "\n" + formatStep(s.NextStep, names, "  ", opts.Terminal)
	if folded := formatConsequences(&s.Verdict, names); folded != "" && !opts.All {
		text += wrap("  "+folded, "    ") + "\n"
	}
	if s.Availability != "" {
		text += wrap("  "+humanize.Printable(s.Availability), "    ") + "\n"
	}
	return text
}

// Status formats a node's status: the verdict, the findings and the details that opts selects.
func Status(s *api.Status, names Names, opts StatusOptions) string {
	opts.All = opts.All || opts.Verbose
	names = addSubjectNames(names, s.Findings)
	return formatVerdict(s, names, opts) + StatusDetails(s, names, opts)
}

// StatusDetails formats the labeled lines below the verdict.
func StatusDetails(s *api.Status, names Names, opts StatusOptions) string {
	w := &statusWriter{table: NewTable(), names: names, StatusOptions: opts}
	w.addProcess(s)
	w.addFindings(s)
	w.addSettings(s)
	w.addStore(s)
	w.addClients(s)
	w.addFaultTolerance(s)
	w.addNamespaces(s)
	w.addAutoReplace(s)
	w.addRepair(s)
	if d := s.Manager; d != nil && d.IsLeader {
		w.detail("leader", "this node has been the leader of the managers since %s",
			time.UnixMilli(d.LeaderSince).UTC().Format(time.RFC3339))
	}
	text := w.table.String()
	if s.Job != nil {
		text += RunningJob(s.Job, names)
	}
	return text
}

// statusWriter writes the labeled lines below the verdict.
type statusWriter struct {
	StatusOptions
	table *Table
	names Names
}

// write adds a line that is always shown.
func (w *statusWriter) write(label, text string) {
	text = statusIndent + humanize.Printable(text)
	if w.Terminal {
		text = Wrap(text, statusIndent)
	}
	for part := range strings.SplitSeq(text, "\n") {
		w.table.AddRow(label, strings.TrimLeft(part, " "))
		label = ""
	}
}

// detail adds a line that only --verbose shows.
func (w *statusWriter) detail(label, format string, args ...any) {
	if w.Verbose {
		w.write(label, fmt.Sprintf(format, args...))
	}
}

func (w *statusWriter) addProcess(s *api.Status) {
	up := time.Duration(s.Uptime * float64(time.Second)).Round(time.Second)
	w.detail("state", "%s, up %v", s.State, up)
	if s.Gateway {
		w.detail("gateway", "unkai %s", s.Version)
	} else {
		w.detail("node", "%s, unkai %s", s.Node, s.Version)
	}
}

// addFindings omits what the verdict has already said, unless w.All is set.
func (w *statusWriter) addFindings(s *api.Status) {
	for _, f := range s.Findings {
		// The verdict summarizes the consequences (CausedBy), and names the nodes that are down if they are its cause.
		isInVerdict := f.CausedBy != "" || (f.Code == s.Cause && finding.NodeDown.Matches(f))
		if isInVerdict && !w.All {
			continue
		}
		if step := s.NextStep; step != nil && f.Remedy == cmp.Or(step.Action, step.Text) {
			f.Remedy = "" // The verdict has shown it as the next step
		}
		w.write(finding.Label(f), w.names.ReplaceIDs(f.Describe())+" ["+f.Code+"]")
	}
}

// addSettings adds the clock, the addresses, the certificate, the zone and the quorums.
func (w *statusWriter) addSettings(s *api.Status) {
	if c := s.Clock; c != nil && c.Verified {
		w.detail("cluster time",
			"%s; system clock %+.3f s", time.UnixMilli(c.Time).UTC().Format(time.RFC3339), c.Offset)
	}
	w.detail("client address", "%s", s.Addresses.Listen)
	if s.Addresses.Peer != "" {
		w.detail("peer address", "%s", s.Addresses.Peer)
	}
	if s.TLS != nil {
		w.detail("certificate", "for %s, expires %s", s.TLS.Certificate, s.TLS.Expires.Format(time.DateOnly))
	}
	if s.Zone != "" {
		w.detail("zone", "%s", s.Zone)
	}
	if s.Quorum == nil {
		return
	}
	incarnation := ""
	if s.Incarnation > 0 {
		incarnation = fmt.Sprintf("incarnation %d, ", s.Incarnation)
	}
	w.detail("cluster", "epoch %d, %s%d buckets, N:R:W %d:%d:%d",
		s.Epoch, incarnation, s.Buckets, s.Quorum.N, s.Quorum.R, s.Quorum.W)
	// A cluster with fewer nodes than its replication factor has fewer replicas (Quorum.N). With the default factor,
	// only --verbose reports that, so that the status of a small, healthy cluster stays one line.
	if s.ConfiguredN > s.Quorum.N && (w.Verbose || s.ConfiguredN != node.DefaultConfig().N) {
		w.write("replication", fmt.Sprintf("%d replicas configured; each key has %d until more nodes join",
			s.ConfiguredN, s.Quorum.N))
	}
}

func (w *statusWriter) addStore(s *api.Status) {
	st := s.Store
	if st == nil {
		return
	}
	w.detail("store", "%s, sync %s", st.Kind, st.Sync)
	w.detail("items", "%d, %s of keys and values; %d tombstones", st.Items, humanize.Bytes(st.Bytes), st.Tombstones)
	if st.Limit > 0 {
		w.detail("space", "%s of %s used", humanize.Bytes(st.Used), humanize.Bytes(st.Limit))
	} else {
		w.detail("space", "%s used", humanize.Bytes(st.Used))
	}
}

func (w *statusWriter) addClients(s *api.Status) {
	c := s.Clients
	if c == nil {
		return
	}
	w.detail("connections", "%d of %d, %d rejected", c.Connections, c.MaxConnections, c.Rejected)
	w.detail("reads", "%d, %s", c.Counts["cmd_get"], formatHitRate(c.Counts["get_hits"], c.Counts["get_misses"]))
	w.detail("writes", "%d", c.Counts["cmd_set"])
	w.detail("failures", "%d operations", c.Failures)
	for i, r := range c.RedisRefusals {
		isRecent := r.SecondsAgo < time.Hour.Seconds()
		if w.Verbose || (i < maxRefusals && isRecent) {
			w.write("refused", formatRefusal(r))
		}
	}
}

func (w *statusWriter) addFaultTolerance(s *api.Status) {
	if s.FaultTolerance == nil {
		return
	}
	for _, line := range s.FaultTolerance.Describe() {
		isShown := line.Level == api.DetailDefault || (w.All && line.Level == api.DetailAll)
		if w.Verbose || (!s.Healthy && isShown) {
			w.write(line.Label, w.names.ReplaceIDs(line.Text))
		}
	}
}

// addNamespaces adds the operations on each namespace, and the hints of always-writable keys.
func (w *statusWriter) addNamespaces(s *api.Status) {
	for i, ns := range s.Namespaces {
		if i == maxNamespaces {
			w.detail("", "and %d more; see 'unkai namespace list'", len(s.Namespaces)-i)
			break
		}
		if ns.Prefix != "" {
			w.detail("namespace", "%d operations on %s at this node, %d reads found siblings",
				ns.Operations, humanize.Printable(ns.Prefix), ns.Conflicts)
		}
	}
	if a := s.Eventual; a != nil && a.Hints > 0 {
		w.detail("hints", "%d writes (%s) await handoff to nodes that were unreachable",
			a.Hints, humanize.Bytes(a.HintBytes))
	}
}

func (w *statusWriter) addAutoReplace(s *api.Status) {
	if s.AutoReplaceSeconds != nil {
		w.detail("auto-replace", "%s", AutoReplace(*s.AutoReplaceSeconds))
	}
}

func (w *statusWriter) addRepair(s *api.Status) {
	r := s.Repair
	if r == nil {
		return
	}
	w.detail("replicas", "%s", formatLastVerified(r))
	for _, backlog := range r.PurgeBacklog {
		w.detail("tombstones", "%d (%s) cannot be purged yet: %s",
			backlog.Items, humanize.Bytes(backlog.Bytes), w.names.ReplaceIDs(formatPurgeBlocker(&backlog)))
	}
	w.detail("repaired", "since startup: %d records received, %d sent, %d keys resolved by consensus",
		r.RecordsInstalled, r.RecordsSent, r.Rounds)
}

func formatRefusal(r api.Refusal) string {
	return fmt.Sprintf("%s, last %s ago: %s", r.Describe(), Duration(max(1, r.SecondsAgo)), r.Remedy)
}

// formatPurgeBlocker explains why tombstones cannot be purged yet.
func formatPurgeBlocker(w *api.PurgeBacklog) string {
	switch w.Reason {
	case "away":
		return fmt.Sprintf("node %s is down; restart it or run 'unkai replace'", w.Node)
	case "silent":
		return fmt.Sprintf("node %s is up but did not respond; retrying", w.Node)
	case "moving":
		return "their buckets are migrating"
	case "lost":
		return "their buckets lost a replica; run 'unkai rebalance' to re-create it"
	case "data_loss":
		return "they keep 'unkai restore --merge' from returning deleted keys, until you acknowledge the loss"
	case "due":
		return "the next sweep, within seconds, will check them again"
	}
	return fmt.Sprintf("node %s may store an older version; repair will update it", w.Node)
}

func formatLastVerified(r *api.RepairStatus) string {
	if r.OldestBucket == nil {
		return "other nodes verify this node's buckets"
	}
	const format = "all buckets that this node verifies were identical on all replicas within the last %s%s"
	return fmt.Sprintf(format, Duration(max(1, r.OldestSeconds)), r.DescribeDifferences())
}

func formatHitRate(hits, misses int64) string {
	if hits+misses == 0 {
		return "no hits or misses yet"
	}
	return fmt.Sprintf("%.1f %% hits", 100*float64(hits)/float64(hits+misses))
}

// AutoReplace formats the delay before a dead node is replaced; 0 means off.
func AutoReplace(seconds float64) string {
	if seconds == 0 {
		return "off"
	}
	return fmt.Sprintf("after %v", time.Duration(seconds*float64(time.Second)))
}
