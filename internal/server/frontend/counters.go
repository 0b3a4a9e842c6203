package frontend

import (
	"cmp"
	"errors"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"unkai"
)

// CommandCounts holds the counters that memcached's "stats" command reports. Each connection has its own,
// and Server.Stats adds them up. It is not safe for concurrent use.
type CommandCounts [numCounts]int64

// Indexes into CommandCounts, named after memcached's stats.
const (
	BytesRead = iota
	BytesWritten
	CmdGet
	CmdSet
	CmdTouch
	CmdFlush
	CmdMeta
	GetHits
	GetMisses
	GetExpired
	GetFlushed
	DeleteHits
	DeleteMisses
	IncrHits
	IncrMisses
	DecrHits
	DecrMisses
	CasHits
	CasMisses
	CasBadval
	TouchHits
	TouchMisses
	StoreTooLarge
	StoreNoMemory
	TotalItems
	AuthCmds
	AuthErrors
	RedisCommands
	RedisRetries
	numCounts
)

// CountNames holds the name of each index.
var CountNames = [numCounts]string{
	"bytes_read", "bytes_written", "cmd_get", "cmd_set", "cmd_touch", "cmd_flush", "cmd_meta",
	"get_hits", "get_misses", "get_expired", "get_flushed", "delete_hits", "delete_misses", "incr_hits", "incr_misses",
	"decr_hits", "decr_misses", "cas_hits", "cas_misses", "cas_badval", "touch_hits", "touch_misses", "store_too_large",
	"store_no_memory", "total_items", "auth_cmds", "auth_errors", "unkai_redis_commands", "unkai_redis_retries",
}

// RecordResult counts the outcome of an operation. A failed operation is neither a hit nor a miss.
func (t *CommandCounts) RecordResult(op *unkai.Op, res *unkai.Result) {
	hit := res.Status == unkai.OK
	if res.Created {
		t[TotalItems]++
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
		t[CmdGet]++
		countHitOrMiss(GetHits, GetMisses)
		if op.Retouch {
			t[CmdTouch]++
			countHitOrMiss(TouchHits, TouchMisses)
		}
		t.recordExpiredOrFlushed(res)
	case unkai.Touch:
		t[CmdTouch]++
		countHitOrMiss(TouchHits, TouchMisses)
		t.recordExpiredOrFlushed(res)
	case unkai.Increment:
		countHitOrMiss(IncrHits, IncrMisses)
	case unkai.Decrement:
		countHitOrMiss(DecrHits, DecrMisses)
	case unkai.Delete:
		countHitOrMiss(DeleteHits, DeleteMisses)
	default:
		t[CmdSet]++
		if hit && !res.Created {
			t[TotalItems]++
		}
		if op.Compare {
			switch res.Status {
			case unkai.OK:
				t[CasHits]++
			case unkai.Miss:
				t[CasMisses]++
			case unkai.Exists:
				t[CasBadval]++
			}
		}
	}
}

// recordExpiredOrFlushed counts an item that was found expired or flushed. As in memcached, only
// gets and touches count, including those that create a new item in its place.
func (t *CommandCounts) recordExpiredOrFlushed(res *unkai.Result) {
	switch {
	case res.Status != unkai.Miss && !res.Created: // The item was live, or the operation failed
	case res.Flushed:
		t[GetFlushed]++
	case res.ExpiryBefore != 0:
		t[GetExpired]++
	}
}

// RecordFailure counts a failed operation, and applies NameNodes to res.Err. If a full store was the
// cause, it returns that error. op is nil for flush_all.
// NameNodes replaces the node IDs in the error's text with addresses.
func (s *Server) RecordFailure(t *CommandCounts, op *unkai.Op, res *unkai.Result) (full StoreFullError) {
	if s.cfg.OnFailure != nil && op != nil {
		s.cfg.OnFailure(op, res)
	}
	s.total.failures.Add(1)
	if errors.Is(res.Err, ErrNoBufferMemory) {
		s.total.noMemory.Add(1)
	}
	if res.Status == unkai.InDoubt {
		s.total.inDoubt.Add(1)
	}
	if res.Status == unkai.Failed && errors.As(res.Err, &full) {
		t[StoreNoMemory]++
	}
	res.Err = s.NameNodes(res.Err)
	s.meterFailure(op, res.Err)
	return full
}

func (t *CommandCounts) add(o *CommandCounts) {
	for i := range t {
		t[i] += o[i]
	}
}

// connCounts holds the counters of one connection. The connection increments Counts without a lock, and
// publishes a copy each time it has processed its input.
type connCounts struct {
	Counts CommandCounts

	publishMu sync.Mutex
	published CommandCounts // For other goroutines; guarded by publishMu
}

// PublishCounts makes the connection's counters visible to Stats.
func (c *connCounts) PublishCounts() {
	c.publishMu.Lock()
	c.published = c.Counts
	c.publishMu.Unlock()
}

func (c *connCounts) addPublishedTo(sum *CommandCounts) {
	c.publishMu.Lock()
	sum.add(&c.published)
	c.publishMu.Unlock()
}

// serverCounters holds the totals since the server started. Stats describes them.
type serverCounters struct {
	commands CommandCounts // Of sessions and closed connections; guarded by Server.mu

	opened        atomic.Int64
	rejected      atomic.Int64
	idleKicks     atomic.Int64
	panics        atomic.Int64
	noMemory      atomic.Int64
	failures      atomic.Int64
	failureCloses atomic.Int64
	inDoubt       atomic.Int64

	evictions  [len(evictionCauses)]atomic.Int64
	rejectedAt atomic.Int64 // Server.Uptime plus 1, when a connection last exceeded the limit
}

// Stats is a snapshot of a Server's counters.
type Stats struct {
	Commands            map[string]int64 // Keyed by memcached's stat names
	OpenConnections     int64
	TotalConnections    int64 // Admitted since the server started
	RejectedConnections int64 // Rejected at the limit, or closed there because they had not logged in
	IdleKicks           int64 // Connections closed by Config.IdleTimeout
	Panics              int64
	NoMemory            int64 // Requests rejected because the account was exhausted
	Failures            int64 // Failed operations
	// FailureCloses counts the connections closed to signal a failed operation.
	FailureCloses int64
	InDoubt       int64            // Failed operations that may have been applied
	BufferBytes   int64            // Charged to the account
	Evictions     map[string]int64 // Connections, by cause
}

// Stats returns the server's counters. Commands counts from the last ResetStats.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	sum := s.total.commands
	for c := range s.conns {
		c.addPublishedTo(&sum)
	}
	conns := int64(len(s.conns) - s.evicted)
	for i := range sum {
		sum[i] -= s.countsAtReset[i]
	}
	s.mu.Unlock()
	t := &s.total
	out := Stats{
		Commands:            make(map[string]int64, numCounts),
		OpenConnections:     conns,
		TotalConnections:    t.opened.Load(),
		RejectedConnections: t.rejected.Load(),
		IdleKicks:           t.idleKicks.Load(),
		Panics:              t.panics.Load(),
		NoMemory:            t.noMemory.Load(),
		Failures:            t.failures.Load(),
		FailureCloses:       t.failureCloses.Load(),
		InDoubt:             t.inDoubt.Load(),
		BufferBytes:         s.cfg.Memory.Used(),
		Evictions:           map[string]int64{},
	}
	for i, cause := range evictionCauses {
		out.Evictions[cause] = t.evictions[i].Load()
	}
	for i, name := range CountNames {
		out.Commands[name] = sum[i]
	}
	return out
}

// ResetStats resets the command counters to 0.
func (s *Server) ResetStats() {
	s.Detail.reset()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.countsAtReset = s.total.commands
	for c := range s.conns {
		c.addPublishedTo(&s.countsAtReset)
	}
}

// ConnStats lists the open connections, numbered in the order in which they were accepted.
func (s *Server) ConnStats() (out []Stat) {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	slices.SortFunc(conns, func(a, b *Conn) int { return cmp.Compare(a.ID, b.ID) })
	address := func(a net.Addr) string { return a.Network() + ":" + a.String() }
	for _, c := range conns {
		id := strconv.FormatInt(c.ID, 10)
		out = append(out, Stat{id + ":addr", address(c.nc.RemoteAddr())}, Stat{
			id + ":listen_addr", address(c.nc.LocalAddr()),
		})
	}
	return out
}

// OpenConnections returns the number of open client connections.
func (s *Server) OpenConnections() int64 { return s.open.Load() }

// hasSeveralConns reports whether yielding could let another connection run.
func (s *Server) hasSeveralConns() bool { return s.open.Load() >= 2 }

// StoreFullError is the error of a full store. It supplies memcached's wording.
type StoreFullError interface{ MemcacheText() string }
