package frontend

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
)

// A refusal is the error reply to a request that Redis would serve but Unkai does not. Many libraries hide
// that error, so the server counts and logs refusals, each with a remedy for the operator. The Sentinel port
// also records an unknown master name as a refusal, and the memcached port a flush that covers no cache.

const (
	// maxRefusals limits the metric labels and log lines, because clients choose the names of commands.
	// Beyond that many entries, a new command or reason is counted as OtherCommand.
	maxRefusals = 100
	// refusalLogInterval is the minimum time between two log entries for one command and reason.
	refusalLogInterval = 10 * time.Minute
	// OtherCommand replaces the name of a refused command that is not recorded.
	OtherCommand = "other"
)

// refusalCounts counts refused requests. The zero value is empty.
type refusalCounts struct {
	mu      sync.Mutex
	entries []refusalEntry // One for each command and reason; guarded by mu
}

type refusalEntry struct {
	api.Refusal
	latest time.Time // Of the latest refusal
	logged time.Time // Of the latest log entry
}

// findEntry creates the entry if needed. The caller must hold r.mu.
func (r *refusalCounts) findEntry(command, reason string) *refusalEntry {
	i := slices.IndexFunc(r.entries, func(e refusalEntry) bool { return e.Command == command && e.Reason == reason })
	switch {
	case i >= 0:
		return &r.entries[i]
	case len(r.entries) >= maxRefusals && command != OtherCommand:
		return r.findEntry(OtherCommand, reason)
	}
	r.entries = append(r.entries, refusalEntry{Command: command, Reason: reason})
	return &r.entries[len(r.entries)-1]
}

// RecordRefusal reports a refused request to the operator.
func (c *Conn) RecordRefusal(command, reason, remedy string) {
	r := &c.s.refusals
	r.mu.Lock()
	e := r.findEntry(command, reason)
	e.Count++
	e.Remedy = remedy
	e.latest = time.Now()
	count := e.Count
	isLogDue := e.latest.Sub(e.logged) >= refusalLogInterval
	if isLogDue {
		e.logged = e.latest
	}
	r.mu.Unlock()
	if isLogDue {
		c.s.cfg.Log.Warn("refused a command",
			"command", command, "reason", reason, "count", count, "client", c.nc.RemoteAddr(), "remedy", remedy,
			"hint", "apply the remedy, because the client library may hide this error")
	}
}

// Refusals returns the counts of refused requests, the most recent first.
func (s *Server) Refusals() (out []api.Refusal) {
	s.refusals.mu.Lock()
	defer s.refusals.mu.Unlock()
	now := time.Now()
	for _, e := range s.refusals.entries {
		e.SecondsAgo = now.Sub(e.latest).Seconds()
		out = append(out, e.Refusal)
	}
	slices.SortStableFunc(out, func(a, b api.Refusal) int { return cmp.Compare(a.SecondsAgo, b.SecondsAgo) })
	return out
}
