package frontend

import (
	"fmt"
	"sync"
	"time"

	"unkai/internal/api"
)

// This file reports problems of client applications to the operator: connections that were rejected at the
// limit, Redis collections and groups of keys near the size limit, and refused Redis commands (see refusals.go).

const (
	// nearLimitPercent is the share of the maximum value size from which a collection or group causes a warning.
	nearLimitPercent = 75
	// problemTTL is how long reports show a problem after its last occurrence.
	problemTTL = time.Hour
)

// largeRecord is the last collection or group that a command has left near the size limit.
type largeRecord struct {
	mu        sync.Mutex // Guards the fields below
	key       string     // Empty if there is none
	percent   int        // Its size, relative to the limit
	changedAt time.Time
}

// RecordCollectionSize records that a command has changed a Redis hash or collection from oldSize to size bytes.
func (s *Server) RecordCollectionSize(key []byte, oldSize, size, limit int) {
	s.largeCollection.recordSize(key, oldSize, size, limit)
}

// RecordGroupSize records that an operation has changed the group of a hash tag from oldSize to size bytes.
func (s *Server) RecordGroupSize(name []byte, oldSize, size int) {
	s.largeGroup.recordSize(name, oldSize, size, s.cfg.MaxValueLen)
}

func (l *largeRecord) recordSize(key []byte, oldSize, size, limit int) {
	if 100*max(oldSize, size) < nearLimitPercent*limit || limit <= 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	percent := 100 * size / limit
	switch {
	case percent >= nearLimitPercent:
		l.key = string(key)
		l.percent = percent
		l.changedAt = time.Now()
	case l.key == string(key): // It has shrunk
		l.key = ""
	}
}

// recentPercent returns the record's size relative to the limit, or 0 if there is nothing to report.
func (l *largeRecord) recentPercent() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.key == "" || time.Since(l.changedAt) > problemTTL {
		return 0
	}
	return l.percent
}

// ListWarnings describes the risks to this server's clients. It omits keys, which need the read permission.
func (s *Server) ListWarnings() (warnings []string) {
	if at := s.total.rejectedAt.Load(); at != 0 && s.Uptime()-time.Duration(at) < problemTTL {
		warnings = append(warnings, fmt.Sprintf("clients were rejected at the limit of %d connections in the last hour; raise --max-connections", s.cfg.MaxConns))
	}
	if percent := s.largeCollection.recentPercent(); percent > 0 {
		warnings = append(warnings, fmt.Sprintf("a Redis hash or collection has reached %d%% of --max-value; "+
			"find it with 'redis-cli --memkeys', and shrink it or raise the limit", percent))
	}
	if percent := s.largeGroup.recentPercent(); percent > 0 {
		warnings = append(warnings, fmt.Sprintf("the keys of one hash tag have reached %d%% of --max-value together; "+
			"use more tags, shrink the keys or raise the limit", percent))
	}
	return warnings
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
