package frontend

import (
	"fmt"
	"sync"
	"time"

	"unkai/internal/api"
)

// This file reports problems of client applications to the operator: connections that were rejected at the
// limit, Redis collections near the size limit, and refused Redis commands (see refusals.go).

const (
	// nearLimitPercent is the share of the maximum value size from which a collection causes a warning.
	nearLimitPercent = 75
	// problemTTL is how long reports show a problem after its last occurrence.
	problemTTL = time.Hour
)

// largeCollection is the last collection that a command has left near the size limit.
type largeCollection struct {
	mu        sync.Mutex // Guards the fields below
	key       string     // Empty if there is none
	percent   int        // Its size, relative to the limit
	changedAt time.Time
}

// RecordCollectionSize records that a command has changed a Redis hash or collection from oldSize to size bytes.
func (s *Server) RecordCollectionSize(key []byte, oldSize, size, limit int) {
	if 100*max(oldSize, size) < nearLimitPercent*limit || limit <= 0 {
		return
	}
	l := &s.largeCollection
	l.mu.Lock()
	defer l.mu.Unlock()
	percent := 100 * size / limit
	switch {
	case percent >= nearLimitPercent:
		l.key = string(key)
		l.percent = percent
		l.changedAt = time.Now()
	case l.key == string(key): // The collection has shrunk
		l.key = ""
	}
}

// ListWarnings describes the risks to this server's clients. It omits keys, which need the read permission.
func (s *Server) ListWarnings() (warnings []string) {
	if at := s.total.rejectedAt.Load(); at != 0 && s.Uptime()-time.Duration(at) < problemTTL {
		warnings = append(warnings, fmt.Sprintf("clients were rejected at the limit of %d connections in the last hour; raise --max-connections", s.cfg.MaxConns))
	}
	l := &s.largeCollection
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.key == "" || time.Since(l.changedAt) > problemTTL {
		return warnings
	}
	return append(warnings, fmt.Sprintf("a Redis hash or collection has reached %d%% of --max-value; find it with 'redis-cli --memkeys', and shrink it or raise the limit", l.percent))
}

// ListRedisProblems describes the warnings and the latest refusals, for the reports about the whole cluster.
func (s *Server) ListRedisProblems() []string {
	problems := s.ListWarnings()
	for _, r := range s.Refusals() {
		if len(problems) < api.MaxRedisProblems && r.SecondsAgo < problemTTL.Seconds() {
			problems = append(problems, api.RefusalPrefix+r.Describe()+": "+r.Remedy)
		}
	}
	return problems
}
