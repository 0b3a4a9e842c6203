// Package stats builds the parts of api.Status and of the memcached command "stats" that nodes and
// gateways have in common.
//
// Package stat declares statistics, and [UsageMeter] measures the process. Package api defines the other terms.
package stats

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/health/verdict"
	"unkai/internal/peer"
	"unkai/internal/server/frontend"
	"unkai/internal/telemetry/logqueue"
)

// NewStatus returns the fields that a process reports whether or not it serves. notReady is the
// reason why it does not serve, or "". cert is nil if the process has no certificate.
func NewStatus(version string, uptime time.Duration, notReady string, cert *api.TLSStatus) api.Status {
	out := api.Status{
		Ready:   notReady == "",
		State:   cmp.Or(notReady, "serving"),
		Version: version,
		Uptime:  float64(uptime.Milliseconds()) / 1000,
		TLS:     cert,
	}
	out.DroppedLogLines = logqueue.Dropped()
	return out
}

// JoinProblems returns the text for the JSON key "problem" of a status. It lists a split, which is another cluster at a
// --join address, and the problems of the clock, the ballots and the certificate. Without any, it returns the reason
// why s rejects clients.
func JoinProblems(s *api.Status) string {
	var all []string
	if s.Split != nil {
		all = append(all, s.Split.Text())
	}
	all = append(all, s.Clock.Problem)
	if s.Rounds != nil {
		all = append(all, verdict.DescribeBallotUsage(s.Rounds.BallotsUsed))
	}
	if s.TLS != nil {
		all = append(all, s.TLS.Problem)
	}
	all = slices.DeleteFunc(all, func(p string) bool { return p == "" })
	return cmp.Or(strings.Join(all, "; "), s.RejectReason)
}

// CountOperations returns the reads, writes and failures of a server's clients since it started.
// Each operation is either a read or a write, even if it failed.
func CountOperations(server *frontend.Server) (reads, writes, failures int64) {
	reads, writes = server.CountOperations()
	return reads, writes, server.CountFailures()
}

// Links returns the state of the connections to nodes, in the given order. port may be nil.
func Links(
	nodes []kv.NodeID, isReachable func(kv.NodeID) bool, roundTrip func(kv.NodeID) time.Duration,
	port *peer.Transport,
) (out []api.Link) {
	var counters map[kv.NodeID]api.Link
	if port != nil {
		counters = port.ConnStats()
	}
	for _, id := range nodes {
		l := counters[id]
		l.Node, l.Up = id.String(), isReachable(id)
		if l.Up { // The round-trip time of an unreachable node is stale
			l.RoundTrip = api.Seconds(roundTrip(id))
		}
		out = append(out, l)
	}
	return out
}
