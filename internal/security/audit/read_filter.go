package audit

import (
	"net"
	"slices"
	"strings"
	"sync"

	"unkai/internal/api"
)

// Log.RecordIfNew uses this filter to record a bulk read once per reader, prefix and minute, instead of once per page.

const (
	// readWindow is how long one event stands for the later pages of a bulk read, in milliseconds.
	readWindow = 60_000
	// maxReadTargets limits the prefixes that are logged for one reader in one window. An application
	// may list another prefix for each of its requests.
	// Further prefixes are omitted, except for the first read of all keys and the start of an export.
	maxReadTargets = 10
	// maxReaders limits the memory of a window. Further readers are logged each time.
	maxReaders = 4096
)

// reader identifies the requests of one bulk read. It omits the client's port, because the pages may
// arrive on several connections.
type reader struct{ action, outcome, user, host string }

// readFilter omits the repeated events of bulk reads, which consist of many requests. Logging only
// the first page would miss a client that starts at another one.
type readFilter struct {
	mu          sync.Mutex
	windowStart int64
	targets     map[reader][]string // The prefixes that were logged since windowStart
}

// admit reports whether to record a bulk read. It admits all denied and rejected requests, because Log limits those
// itself (maxRejectedPerSecond).
func (f *readFilter) admit(e *api.Event, now int64) bool {
	if e.Outcome == api.OutcomeDenied || e.Outcome == api.OutcomeRejected {
		return true
	}
	r := reader{e.Action, e.Outcome, e.User, e.Client}
	if host, _, err := net.SplitHostPort(e.Client); err == nil {
		r.host = host
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.targets == nil || now < f.windowStart || now-f.windowStart >= readWindow {
		f.windowStart = now
		f.targets = map[reader][]string{}
	}
	seen := f.targets[r]
	exceedsLimit := len(seen) >= maxReadTargets && e.Target != api.AllKeys
	if exceedsLimit || slices.Contains(seen, e.Target) {
		return e.StartsExport
	}
	if len(seen) > 0 || len(f.targets) < maxReaders {
		f.targets[r] = append(seen, strings.Clone(e.Target[:min(len(e.Target), maxFieldLen)]))
	}
	return true
}
