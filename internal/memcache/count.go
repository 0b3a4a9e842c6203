package memcache

import (
	"errors"
	"sync/atomic"

	"unkai"
)

// tally is what one connection counts; its goroutine's own.
type tally [counts]int64

// What is counted, by memcached's names.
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
	counts
)

var countNames = [counts]string{
	"bytes_read", "bytes_written", "cmd_get", "cmd_set", "cmd_touch", "cmd_flush", "cmd_meta",
	"get_hits", "get_misses", "get_expired", "get_flushed", "delete_hits", "delete_misses", "incr_hits", "incr_misses",
	"decr_hits", "decr_misses", "cas_hits", "cas_misses", "cas_badval", "touch_hits", "touch_misses", "store_too_large",
	"store_no_memory", "total_items", "auth_cmds", "auth_errors",
}

// result counts an operation's outcome. One that failed neither hit nor missed.
func (t *tally) result(op *unkai.Op, res *unkai.Result) {
	hit := res.Status == unkai.OK
	if res.Created {
		t[totalItems]++
	}
	either := func(yes, no int) {
		switch {
		case hit:
			t[yes]++
		case res.Err == nil:
			t[no]++
		}
	}
	switch op.Kind {
	case unkai.Get:
		t[cmdGet]++
		either(getHits, getMisses)
		if op.Retouch {
			t[cmdTouch]++
			either(touchHits, touchMisses)
		}
		t.gone(res)
	case unkai.Touch:
		t[cmdTouch]++
		either(touchHits, touchMisses)
		t.gone(res)
	case unkai.Increment:
		either(incrHits, incrMisses)
	case unkai.Decrement:
		either(decrHits, decrMisses)
	case unkai.Delete:
		either(deleteHits, deleteMisses)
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

// gone counts an item that was found expired or flushed. As in memcached only reads and
// touches do, also one that makes a new item in its place.
func (t *tally) gone(res *unkai.Result) {
	switch {
	case res.Status != unkai.Miss && !res.Created:
	case res.Flushed:
		t[getFlushed]++
	case res.ExpiryBefore != 0:
		t[getExpired]++
	}
}

// failure counts an operation that went wrong. If a store was full, it gives the error that
// says so. There is no operation to a flush_all.
func (s *Server) failure(t *tally, op *unkai.Op, res *unkai.Result) (full textError) {
	if s.cfg.OnFailure != nil && op != nil {
		s.cfg.OnFailure(op, res)
	}
	s.total.failures.Add(1)
	if res.Status == unkai.InDoubt {
		s.total.doubts.Add(1)
	}
	if res.Status == unkai.Failed && errors.As(res.Err, &full) {
		t[storeNoMemory]++
	}
	return full
}

func (t *tally) add(o *tally) {
	for i := range t {
		t[i] += o[i]
	}
}

// counters are the server's own.
type counters struct {
	tally                                                                          tally // of connections that have left; under the server's lock
	opened, rejected, idleKicks, panics, noMemory, failures, failureCloses, doubts atomic.Int64
}

// Stats is a Server's counters at one moment.
type Stats struct {
	Commands            map[string]int64 // by memcached's names
	OpenConnections     int64
	TotalConnections    int64
	RejectedConnections int64
	IdleKicks           int64
	Panics              int64
	NoMemory            int64 // requests refused for want of buffers
	Failures            int64 // operations that failed
	// FailureCloses are the connections that were closed because of one.
	FailureCloses int64
	InDoubt       int64 // failures that may have been done
	BufferBytes   int64 // bytes held in large buffers
}

// Stats are the counters since the start or the last stats reset.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	sum := s.total.tally
	for c := range s.conns {
		c.mu.Lock()
		sum.add(&c.published)
		c.mu.Unlock()
	}
	conns := int64(len(s.conns))
	for i := range sum {
		sum[i] -= s.base[i]
	}
	s.mu.Unlock()
	t := &s.total
	out := Stats{
		Commands: make(map[string]int64, counts), OpenConnections: conns,
		TotalConnections: t.opened.Load(), RejectedConnections: t.rejected.Load(), IdleKicks: t.idleKicks.Load(),
		Panics: t.panics.Load(), NoMemory: t.noMemory.Load(), Failures: t.failures.Load(), FailureCloses: t.failureCloses.Load(), InDoubt: t.doubts.Load(),
		BufferBytes: s.cfg.MaxBufferBytes - s.budget.left.Load(),
	}
	for i, name := range countNames {
		out.Commands[name] = sum[i]
	}
	return out
}

// ResetStats makes the counters of commands begin at 0.
func (s *Server) ResetStats() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.base = s.total.tally
	for c := range s.conns {
		c.mu.Lock()
		s.base.add(&c.published)
		c.mu.Unlock()
	}
}

// publish lets others see what the connection has counted.
func (c *conn) publish() {
	c.mu.Lock()
	c.published = c.count
	c.mu.Unlock()
}
