package peer

import "time"

// outageLog decides what to log about an unreachable node: one line when an outage starts and one
// when it ends. For a flapping node, it logs the first outage and then periodic summaries.
type outageLog struct {
	downSince     time.Time // Zero if connected or if no connection is needed
	everConnected bool
	loggedReason  string // "" if the current outage has not been logged
	lastLogged    time.Time

	// Number and total duration of the outages not logged since lastLogged.
	suppressed     int
	suppressedTime time.Duration
}

const (
	// outageSummaryInterval is how long after a log line brief outages are only counted.
	// A flapping link would otherwise flood the log.
	outageSummaryInterval = time.Minute
	// maxBriefOutage is how long an outage may last before it gets its own log line.
	// A lasting outage must not wait for the next summary.
	maxBriefOutage = 5 * time.Second
)

// recordDown records a lost connection or failed dial and reports whether to log it. A changed
// reason is logged again.
func (l *outageLog) recordDown(now time.Time, reason string) bool {
	if l.downSince.IsZero() {
		l.downSince = now
	}
	if l.loggedReason == reason {
		return false
	}
	loggedRecently := !l.lastLogged.IsZero() && now.Sub(l.lastLogged) < outageSummaryInterval
	isFlapping := loggedRecently || l.suppressed > 0 // A pending summary will cover this outage too
	isBrief := now.Sub(l.downSince) < maxBriefOutage
	if l.loggedReason == "" && isFlapping && isBrief {
		return false
	}
	l.loggedReason, l.lastLogged = reason, now
	return true
}

// recordShutdown records an outage that the node has announced. It does not count as flapping.
func (l *outageLog) recordShutdown(now time.Time, reason string) {
	l.downSince = now
	l.loggedReason = reason
}

// recordUp records a successful connection. It returns the downtime and whether to log it.
func (l *outageLog) recordUp(now time.Time) (downtime time.Duration, shouldLog bool) {
	if l.downSince.IsZero() {
		first := !l.everConnected
		l.everConnected = true
		return 0, first
	}
	downtime = now.Sub(l.downSince)
	shouldLog = l.loggedReason != ""
	if !shouldLog {
		l.suppressed++
		l.suppressedTime += downtime
	}
	l.downSince, l.loggedReason = time.Time{}, ""
	return downtime, shouldLog
}

// takeSummary returns and resets the suppressed outages if a summary is due.
func (l *outageLog) takeSummary(now time.Time) (count int, downtime time.Duration) {
	if l.suppressed == 0 || now.Sub(l.lastLogged) < outageSummaryInterval {
		return 0, 0
	}
	count, downtime = l.suppressed, l.suppressedTime
	l.lastLogged = now
	l.suppressed = 0
	l.suppressedTime = 0
	return count, downtime
}
