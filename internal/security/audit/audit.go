// Package audit logs administrative requests and keeps a process's recent events.
//
// A bulk read is a listing or an export, which sends one request per page.
package audit

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/telemetry/logqueue"
)

// class is a kind of event with its own limit, so that a flood of one class cannot evict another.
type class int

const (
	classChange   class = iota // Requests that took effect or may have
	classRejected              // Requests without effect, which any client can send
	classState                 // Node and job events
	classGateway               // Gateway events, which a large deployment has in bursts
	classRead                  // Successful bulk reads
	numClasses
)

// maxEvents limits the recent events of each class.
// It bounds the memory of a Log. A new event then replaces the oldest one of its class.
var maxEvents = [numClasses]int{classChange: 128, classRejected: 64, classState: 64, classGateway: 64, classRead: 64}

// maxFieldLen limits each string of an event, in bytes. Clients choose most of them.
const maxFieldLen = 512

// maxRejectedPerSecond limits the log lines for requests without effect. Any client can send those,
// and a flood would fill the disk or make the system's logger drop other lines.
const maxRejectedPerSecond = 100

// MayHaveTakenEffect reports whether the request of an audit event succeeded or is in doubt.
func MayHaveTakenEffect(e *api.Event) bool {
	return e.Outcome == api.OutcomeOK || e.Outcome == api.OutcomeInDoubt
}

func classify(e *api.Event) class {
	switch {
	case e.Kind == api.EventGateway:
		return classGateway
	case e.Kind != api.EventAudit:
		return classState
	case e.IsBulkRead() && e.Outcome == api.OutcomeOK:
		return classRead
	case MayHaveTakenEffect(e):
		return classChange
	}
	return classRejected
}

// Log holds the recent events of a process in memory. It is safe for concurrent use.
type Log struct {
	logger *slog.Logger
	now    func() int64

	mu         sync.Mutex
	events     [numClasses][]api.Event // Oldest first
	second     int64                   // The Unix second in which rejected is counted
	rejected   int                     // Lines for requests without effect
	suppressed int                     // Lines omitted since the last line
	reads      readFilter
}

// New returns an empty Log. now returns the time in Unix milliseconds.
func New(logger *slog.Logger, now func() int64) *Log { return &Log{logger: logger, now: now} }

// Record writes an audit event to the server log and adds it to the recent events.
func (l *Log) Record(e api.Event) { l.RecordIfNew(e) }

// RecordIfNew is Record, and returns false if it omitted e as the repetition of a bulk read.
func (l *Log) RecordIfNew(e api.Event) bool {
	if e.IsBulkRead() && !l.reads.admit(&e, l.now()) {
		return false
	}
	e.Kind = api.EventAudit
	e = l.store(e)
	suppressed, ok := l.admitLine(&e)
	if !ok {
		return true
	}
	e.HideKeyPrefix() // A prefix can be a whole key, which must not reach the server log; the stored event keeps it
	r := slog.NewRecord(time.Now(), slog.LevelInfo, logqueue.AuditMessage, 0)
	r.Add("action", e.Action, "target", e.Target, "outcome", e.Outcome, "user", e.User, "client", e.Client)
	for _, attr := range [][2]string{{"detail", e.Detail}, {"gateway", e.Gateway}, {"err", e.Error}} {
		if attr[1] != "" {
			r.Add(attr[0], attr[1])
		}
	}
	if suppressed > 0 {
		r.Add("suppressed", suppressed)
	}
	// Calling the handler directly bypasses --log-level. A failed write has nowhere to be reported.
	_ = l.logger.Handler().Handle(context.Background(), r)
	return true
}

// admitLine reports whether to log e, and how many lines were omitted before it.
func (l *Log) admitLine(e *api.Event) (suppressed int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !MayHaveTakenEffect(e) {
		if second := e.Time / 1000; second != l.second {
			l.second, l.rejected = second, 0
		}
		if l.rejected == maxRejectedPerSecond {
			l.suppressed++
			return 0, false
		}
		l.rejected++
	}
	suppressed = l.suppressed
	l.suppressed = 0
	return suppressed, true
}

// Add adds an event to the recent events without logging it.
func (l *Log) Add(e api.Event) { l.store(e) }

// store truncates e's long fields, sets its time, adds it to the recent events and returns it. If
// e's class is full, the oldest event of that class is dropped.
func (l *Log) store(e api.Event) api.Event {
	fields := []*string{
		&e.Action, &e.Target, &e.DeclaredPrefix, &e.Detail, &e.Outcome, &e.Error, &e.User, &e.Client, &e.Gateway,
	}
	for _, field := range fields {
		if len(*field) > maxFieldLen {
			*field = strings.ToValidUTF8((*field)[:maxFieldLen], "") + "…"
		}
	}
	e.Time = l.now()
	c := classify(&e)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.events[c]) == maxEvents[c] {
		l.events[c] = slices.Delete(l.events[c], 0, 1)
	}
	l.events[c] = append(l.events[c], e)
	return e
}

// Recent returns the recent events, grouped by class and oldest first within each. Merge sorts them by time.
func (l *Log) Recent() []api.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Concat(l.events[:]...)
}

// Merge sorts the events of one or more logs, newest first, and applies the limits. Several nodes
// observe the failure and return of each node or gateway, so Merge keeps only the first report of each.
// It reorders events.
func Merge(events []api.Event) []api.Event {
	slices.SortStableFunc(events, func(a, b api.Event) int { return cmp.Compare(a.Time, b.Time) })
	lastAction := map[string]string{} // By target
	var unique []api.Event
	for _, e := range events {
		if e.Kind == api.EventNode || e.Kind == api.EventGateway {
			if lastAction[e.Target] == e.Action {
				continue
			}
			lastAction[e.Target] = e.Action
		}
		unique = append(unique, e)
	}
	out := []api.Event{}
	var counts [numClasses]int
	for _, e := range slices.Backward(unique) {
		if c := classify(&e); counts[c] < maxEvents[c] {
			counts[c]++
			out = append(out, e)
		}
	}
	return out
}
