package frontend

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/hashtag"
	"unkai/internal/health/finding"
)

// This file reports problems of client applications to the operator: connections that were rejected at the limit,
// Redis collections and groups of keys near the size limit, and refused Redis commands (see refusals.go). A
// collection or group must fit into the maximum value size.

const (
	// nearLimitPercent is the share of the maximum value size from which a collection or group causes a warning.
	// The warning must come before writes fail at the limit.
	nearLimitPercent = 75
	// problemTTL is how long reports show a problem after its last occurrence.
	problemTTL = time.Hour
	// rejectionTTL is how long a rejected connection is reported, so that a brief burst reaches a scrape.
	rejectionTTL = time.Minute
)

// largeRecord is the last collection or group that a command has left near the size limit.
type largeRecord struct {
	mu        sync.Mutex // Guards the fields below
	key       string     // Empty if there is none
	hash      uint64     // Of a group's name
	percent   int        // Its size, relative to the limit
	changedAt time.Time
}

// RecordCollectionSize records that a command has changed a Redis hash or collection from oldSize to size bytes.
func (s *Server) RecordCollectionSize(key []byte, oldSize, size, limit int) {
	s.largeCollection.recordSize(key, 0, oldSize, size, limit)
}

// RecordGroupSize records that an operation has changed the group of a hash tag from oldSize to size bytes.
func (s *Server) RecordGroupSize(name []byte, hash uint64, oldSize, size int) {
	s.largeGroup.recordSize(name, hash, oldSize, size, s.cfg.MaxValueLen)
}

func (l *largeRecord) recordSize(key []byte, hash uint64, oldSize, size, limit int) {
	if 100*max(oldSize, size) < nearLimitPercent*limit || limit <= 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	percent := 100 * size / limit
	switch {
	case percent >= nearLimitPercent:
		l.key = string(key)
		l.hash = hash
		l.percent = percent
		l.changedAt = time.Now()
	case l.key == string(key): // It has shrunk
		l.key = ""
	}
}

// loadRecent returns the record and its size relative to the limit. percent is 0 if there is nothing to report.
func (l *largeRecord) loadRecent() (key string, hash uint64, percent int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.key == "" || time.Since(l.changedAt) > problemTTL {
		return "", 0, 0
	}
	return l.key, l.hash, l.percent
}

// describeLargeGroup omits the tag, which is a part of the keys. The listing of the group's hash shows each
// user the keys that they may read.
func describeLargeGroup(name string, hash uint64, percent int) api.Finding {
	keys := "the keys of one hash tag"
	if scope, ok := hashtag.CutScope([]byte(name)); ok && len(scope) > 0 {
		keys += fmt.Sprintf(" under %q", scope)
	}
	f := finding.HashTagLarge.New("%s have reached %d%% of --max-value together", keys, percent)
	return f.WithRemedy(fmt.Sprintf("list them with GET /v1/keys?after=%016x-%016x, and %s", hash, hash, f.Remedy))
}

// ListFindings returns the lasting failures of this server's clients, and the risks to them. s may be nil.
func (s *Server) ListFindings() []api.Finding {
	if s == nil {
		return nil
	}
	out := append(s.listFailures(), s.listWarnings()...)
	if s.cfg.Guard != nil {
		out = append(out, s.cfg.Guard.CheckLockouts()...)
	}
	return out
}

func (s *Server) listWarnings() (out []api.Finding) {
	at := s.total.rejectedAt.Load()
	hasRejected := at != 0 && s.Uptime()-time.Duration(at) < rejectionTTL
	if hasRejected && !s.failures.connections.IsFailing() { // While the rejections continue, listFailures reports them
		const fact = "clients were rejected at the limit of %d connections in the last minute"
		out = append(out, finding.ConnectionLimitReached.New(fact, s.cfg.MaxConns))
	}
	if _, _, percent := s.largeCollection.loadRecent(); percent > 0 {
		const fact = "a Redis hash or collection has reached %d%% of --max-value"
		out = append(out, finding.CollectionLarge.New(fact, percent))
	}
	if name, hash, percent := s.largeGroup.loadRecent(); percent > 0 {
		out = append(out, describeLargeGroup(name, hash, percent))
	}
	return out
}

// RecentRefusals returns the latest refusals, for the reports about the whole cluster.
func (s *Server) RecentRefusals() []api.Refusal {
	recent := slices.DeleteFunc(s.Refusals(), func(r api.Refusal) bool { return r.SecondsAgo >= problemTTL.Seconds() })
	return recent[:min(len(recent), api.MaxRedisProblems)]
}

// ListRedisProblems describes the warnings and the latest refusals, for the reports about the whole cluster.
func (s *Server) ListRedisProblems() []string {
	problems := finding.ListWarnings(s.listWarnings(), api.Subject{} /* self */)
	for _, r := range s.RecentRefusals() {
		if len(problems) < api.MaxRedisProblems {
			problems = append(problems, "refused "+r.Describe()+": "+r.Remedy)
		}
	}
	return problems
}
