package memcache

import (
	"errors"
	"sync/atomic"

	"unkai"
)

// commandCounts holds command statistics. It is not safe for concurrent use.
type commandCounts [numCounts]int64

// Indexes into commandCounts, named after memcached's stats.
const (
	bytesRead = iota
	bytesWritten
	cmdGet
	cmdSet
	cmdTouch
	cmdFlush
	cmdMeta
	getHits
	getMisses
	getExpired
	getFlushed
	deleteHits
	deleteMisses
	incrHits
	incrMisses
	decrHits
	decrMisses
	casHits
	casMisses
	casBadval
	touchHits
	touchMisses
	storeTooLarge
	storeNoMemory
	totalItems
	authCmds
	authErrors
	numCounts
)

var countNames = [numCounts]string{
	"bytes_read", "bytes_written", "cmd_get", "cmd_set", "cmd_touch", "cmd_flush", "cmd_meta",
	"get_hits", "get_misses", "get_expired", "get_flushed", "delete_hits", "delete_misses", "incr_hits", "incr_misses",
	"decr_hits", "decr_misses", "cas_hits", "cas_misses", "cas_badval", "touch_hits", "touch_misses", "store_too_large",
	"store_no_memory", "total_items", "auth_cmds", "auth_errors",
}

// recordResult counts the outcome of an operation. A failed operation is neither a hit nor a miss.
func (t *commandCounts) recordResult(op *unkai.Op, res *unkai.Result) {
	hit := res.Status == unkai.OK
	if res.Created {
		t[totalItems]++
	}
	countHitOrMiss := func(hits, misses int) {
		switch {
		case hit:
			t[hits]++
		case res.Err == nil:
			t[misses]++
		}
	}
	switch op.Kind {
	case unkai.Get:
		t[cmdGet]++
		countHitOrMiss(getHits, getMisses)
		if op.Retouch {
			t[cmdTouch]++
			countHitOrMiss(touchHits, touchMisses)
		}
		t.recordExpiredOrFlushed(res)
	case unkai.Touch:
		t[cmdTouch]++
		countHitOrMiss(touchHits, touchMisses)
		t.recordExpiredOrFlushed(res)
	case unkai.Increment:
		countHitOrMiss(incrHits, incrMisses)
	case unkai.Decrement:
		countHitOrMiss(decrHits, decrMisses)
	case unkai.Delete:
		countHitOrMiss(deleteHits, deleteMisses)
	default:
		t[cmdSet]++
		if hit && !res.Created {
			t[totalItems]++
		}
		if op.Compare {
			switch res.Status {
			case unkai.OK:
				t[casHits]++
			case unkai.Miss:
				t[casMisses]++
			case unkai.Exists:
				t[casBadval]++
			}
		}
	}
}

// recordExpiredOrFlushed counts an item that was found expired or flushed. As in memcached, only
// gets and touches count, including those that create a new item in its place.
func (t *commandCounts) recordExpiredOrFlushed(res *unkai.Result) {
	switch {
	case res.Status != unkai.Miss && !res.Created:
	case res.Flushed:
		t[getFlushed]++
	case res.ExpiryBefore != 0:
		t[getExpired]++
	}
}

// recordFailure counts a failed operation. If a full store was the cause, it returns that error. op
// is nil for flush_all.
func (s *Server) recordFailure(t *commandCounts, op *unkai.Op, res *unkai.Result) (full storeFullError) {
	if s.cfg.OnFailure != nil && op != nil {
		s.cfg.OnFailure(op, res)
	}
	s.total.failures.Add(1)
	if res.Status == unkai.InDoubt {
		s.total.inDoubt.Add(1)
	}
	if res.Status == unkai.Failed && errors.As(res.Err, &full) {
		t[storeNoMemory]++
	}
	return full
}

func (t *commandCounts) add(o *commandCounts) {
	for i := range t {
		t[i] += o[i]
	}
}

type serverCounters struct {
	commands                                                                        commandCounts // Of sessions and closed connections; guarded by Server.mu
	opened, rejected, idleKicks, panics, noMemory, failures, failureCloses, inDoubt atomic.Int64
}

// Stats is a snapshot of a Server's counters.
type Stats struct {
	Commands            map[string]int64 // Keyed by memcached's stat names
	OpenConnections     int64
	TotalConnections    int64
	RejectedConnections int64
	IdleKicks           int64
	Panics              int64
	NoMemory            int64 // Requests rejected because the buffer budget was exhausted
	Failures            int64 // Failed operations
	// FailureCloses counts the connections closed to signal a failed operation.
	FailureCloses int64
	InDoubt       int64 // Failed operations that may have been applied
	BufferBytes   int64 // Bytes in large buffers
}

// Stats returns the server's counters. Commands counts from the last ResetStats.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	sum := s.total.commands
	for c := range s.conns {
		c.mu.Lock()
		sum.add(&c.published)
		c.mu.Unlock()
	}
	conns := int64(len(s.conns))
	for i := range sum {
		sum[i] -= s.countsAtReset[i]
	}
	s.mu.Unlock()
	t := &s.total
	out := Stats{
		Commands: make(map[string]int64, numCounts), OpenConnections: conns,
		TotalConnections: t.opened.Load(), RejectedConnections: t.rejected.Load(), IdleKicks: t.idleKicks.Load(),
		Panics: t.panics.Load(), NoMemory: t.noMemory.Load(), Failures: t.failures.Load(), FailureCloses: t.failureCloses.Load(), InDoubt: t.inDoubt.Load(),
		BufferBytes: s.cfg.MaxBufferBytes - s.budget.available.Load(),
	}
	for i, name := range countNames {
		out.Commands[name] = sum[i]
	}
	return out
}

// ResetStats resets the command counters to 0.
func (s *Server) ResetStats() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.countsAtReset = s.total.commands
	for c := range s.conns {
		c.mu.Lock()
		s.countsAtReset.add(&c.published)
		c.mu.Unlock()
	}
}

// publishCounts makes the connection's counters visible to Stats.
func (c *conn) publishCounts() {
	c.mu.Lock()
	c.published = c.counts
	c.mu.Unlock()
}
