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

	"unkai/internal/core/kv"
	"unkai/internal/telemetry/stat"
)

// CommandCounts holds the counters that memcached's "stats" command reports. Each connection has its own,
// and Server.sumCounts adds them up. It is not safe for concurrent use.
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

// countNames holds the name of each index.
var countNames = [numCounts]string{
	"bytes_read", "bytes_written", "cmd_get", "cmd_set", "cmd_touch", "cmd_flush", "cmd_meta",
	"get_hits", "get_misses", "get_expired", "get_flushed", "delete_hits", "delete_misses", "incr_hits", "incr_misses",
	"decr_hits", "decr_misses", "cas_hits", "cas_misses", "cas_badval", "touch_hits", "touch_misses", "store_too_large",
	"store_no_memory", "total_items", "auth_cmds", "auth_errors", "unkai_redis_commands", "unkai_redis_retries",
}

// RecordResult counts the outcome of an operation. A failed operation is neither a hit nor a miss.
func (t *CommandCounts) RecordResult(op *kv.Op, res *kv.Result) {
	hit := res.Status == kv.OK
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
	case kv.Get:
		t[CmdGet]++
		countHitOrMiss(GetHits, GetMisses)
		if op.Retouch {
			t[CmdTouch]++
			countHitOrMiss(TouchHits, TouchMisses)
		}
		t.recordExpiredOrFlushed(res)
	case kv.Touch:
		t[CmdTouch]++
		countHitOrMiss(TouchHits, TouchMisses)
		t.recordExpiredOrFlushed(res)
	case kv.Increment:
		countHitOrMiss(IncrHits, IncrMisses)
	case kv.Decrement:
		countHitOrMiss(DecrHits, DecrMisses)
	case kv.Delete:
		countHitOrMiss(DeleteHits, DeleteMisses)
	default:
		t[CmdSet]++
		if hit && !res.Created { // A created item was counted above
			t[TotalItems]++
		}
		if op.Compare {
			switch res.Status {
			case kv.OK:
				t[CasHits]++
			case kv.Miss:
				t[CasMisses]++
			case kv.Exists:
				t[CasBadval]++
			}
		}
	}
}

// recordExpiredOrFlushed counts an item that was found expired or flushed. As in memcached, only
// gets and touches count, including those that create a new item in its place.
func (t *CommandCounts) recordExpiredOrFlushed(res *kv.Result) {
	switch {
	case res.Status != kv.Miss && !res.Created: // The item was live, or the operation failed
	case res.Flushed:
		t[GetFlushed]++
	case res.ExpiryBefore != 0:
		t[GetExpired]++
	}
}

// RecordFailure counts a failed operation, and applies NameNodes to res.Err. If a full store was the
// cause, it returns that error. op is nil for flush_all.
// NameNodes replaces the node IDs in the error's text with addresses.
func (s *Server) RecordFailure(t *CommandCounts, op *kv.Op, res *kv.Result) (full StoreFullError) {
	if s.cfg.OnFailure != nil && op != nil {
		s.cfg.OnFailure(op, res)
	}
	s.total.failures.Add(1)
	if errors.Is(res.Err, ErrNoBufferMemory) {
		s.total.noMemory.Add(1)
	}
	if res.Status == kv.InDoubt {
		s.total.inDoubt.Add(1)
	}
	if res.Status == kv.Failed && errors.As(res.Err, &full) {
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

// PublishCounts makes the connection's counters visible to the server's reports.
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

// serverCounters holds the totals since the server started. reportCounters describes them.
type serverCounters struct {
	commands CommandCounts // Of sessions and closed connections; guarded by Server.mu

	opened        atomic.Int64
	rejected      atomic.Int64 // At the limit, or closed there because they had not logged in
	idleKicks     atomic.Int64
	panics        atomic.Int64
	noMemory      atomic.Int64
	failures      atomic.Int64
	failureCloses atomic.Int64
	inDoubt       atomic.Int64

	evictions  [len(evictionCauses)]atomic.Int64
	rejectedAt atomic.Int64 // Server.Uptime plus 1, when a connection last exceeded the limit
}

// sumCounts returns the command counters since the last ResetStats, and the connections that have a slot.
func (s *Server) sumCounts() (sum CommandCounts, conns int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sum = s.total.commands
	for c := range s.conns {
		c.addPublishedTo(&sum)
	}
	for i := range sum {
		sum[i] -= s.countsAtReset[i]
	}
	return sum, int64(len(s.conns) - s.evicted)
}

// CountFailures returns the number of failed operations since the server started.
func (s *Server) CountFailures() int64 { return s.total.failures.Load() }

// Report declares the statistics of the client ports.
func (s *Server) Report(out *stat.Set) {
	s.reportCounters(out)
	for kind, durations := range s.Durations() {
		out.Add(durations).Metric("request_duration_seconds",
			"Seconds to execute the operations of this process's own clients, including failed ones. Pipelined operations share the duration of their batch.", "operation", kv.Kind(kind).String())
	}
	out.Add(s.Refusals()).JSON("clients.redis_refusals")
}

// reportCounters declares the counters as statistics.
func (s *Server) reportCounters(out *stat.Set) {
	t := &s.total
	commands, conns := s.sumCounts()
	out.Add(s.cfg.MaxConns).JSON("clients.max_connections").Stats("max_connections").Info("Clients", "maxclients").
		Metric("connections_limit", "Maximum number of memcached and Redis connections (--max-connections).")
	out.Add(conns).JSON("clients.connections").Stats("curr_connections").
		Info("Clients", "connected_clients").Metric("connections", "Open memcached and Redis connections.")
	out.Add(t.opened.Load()).JSON("clients.accepted").Stats("total_connections").
		Info("Stats", "total_connections_received").
		Metric("connections_accepted_total", "Memcached and Redis connections accepted.")
	out.Add(t.rejected.Load()).JSON("clients.rejected").Stats("rejected_connections").
		Info("Stats", "rejected_connections").
		Metric("connections_rejected_total", "Memcached and Redis connections rejected at the connection limit.")
	out.Add(t.idleKicks.Load()).JSON("clients.idle_closed").Stats("idle_kicks").
		Metric("connections_idle_closed_total", "Memcached and Redis connections closed by the idle timeout.")
	out.Add(t.failureCloses.Load()).Stats("unkai_failure_closes").Metric("connections_failure_closed_total",
		"Memcached client connections closed to signal a failed operation, because the client would misread an error reply.")
	out.Add(t.panics.Load()).JSON("clients.panics").Metric("connections_panicked_total",
		"Memcached and Redis connections closed after a panic, which is a bug in Unkai.")
	out.Add(t.failures.Load()).JSON("clients.failures").Stats("unkai_failures").
		Metric("operations_failed_total", "Client operations that failed, including those in doubt.")
	out.Add(t.inDoubt.Load()).JSON("clients.in_doubt").Stats("unkai_in_doubt").
		Metric("operations_in_doubt_total", "Failed client operations that may or may not have been applied.")
	out.Add(s.cfg.Memory.Used()).JSON("clients.buffer_bytes").
		Metric("buffers_bytes", "Bytes of buffer memory in use for large requests, values, replies and peer queues.")
	out.Add(t.noMemory.Load()).JSON("clients.no_memory").Stats("unkai_no_memory").Metric("buffers_refused_total",
		"Client requests rejected because the buffer memory for large values was exhausted.")
	for i, cause := range evictionCauses {
		out.Add(t.evictions[i].Load()).JSON("clients.evicted."+cause).Metric("connections_evicted_total",
			"Client connections closed to protect other clients, by cause: stalled, closed or pipeline. The log names the client.", "cause", cause)
	}
	commands.report(out)
}

func (t *CommandCounts) report(out *stat.Set) {
	var counts [numCounts]*stat.Value
	for i, name := range countNames {
		counts[i] = out.Add(t[i]).JSON("clients.counts." + name).Stats(name)
	}
	counts[BytesRead].Info("Stats", "total_net_input_bytes").
		Metric("received_bytes_total", "Bytes received from clients.")
	counts[BytesWritten].Info("Stats", "total_net_output_bytes").Metric("sent_bytes_total", "Bytes sent to clients.")
	counts[BytesWritten].Stats("bytes_write") // Its name in Unkai's predecessor Kai
	counts[CmdMeta].Metric("commands_meta_total", "Client commands that used memcached's meta protocol.")
	counts[GetHits].Info("Stats", "keyspace_hits")
	counts[GetMisses].Info("Stats", "keyspace_misses")
	counts[GetExpired].Metric("get_expired_total", "Client reads that found an expired item.")
	counts[GetFlushed].Metric("get_flushed_total", "Client reads that found an item invalidated by flush_all.")
	counts[StoreTooLarge].
		Metric("values_too_large_total", "Client writes rejected because the value exceeded --max-value.")
	counts[StoreNoMemory].Metric("values_without_room_total",
		"Client writes rejected because the store was full or buffer memory was exhausted.")
	counts[TotalItems].Metric("items_stored_total", "Items stored by client writes.")
	counts[AuthCmds].Metric("logins_total", "Authentication attempts by memcached and Redis clients.")
	counts[AuthErrors].Metric("logins_refused_total", "Failed authentication attempts by memcached and Redis clients.")
	counts[RedisCommands].Info("Stats", "total_commands_processed").
		Metric("redis_commands_total", "Commands received on the Redis port.")
	counts[RedisRetries].Metric("redis_retries_total",
		"Times that a Redis command, script or transaction ran again because its key changed before the commit.")
	for i, command := range map[int]string{CmdGet: "get", CmdSet: "set", CmdTouch: "touch", CmdFlush: "flush"} {
		counts[i].Metric("commands_total", "Client operations, by command.", "command", command)
	}
	const resultsHelp = "Client operations on a key, by command and result."
	for command, results := range map[string][2]int{
		"get": {GetHits, GetMisses}, "touch": {TouchHits, TouchMisses}, "delete": {DeleteHits, DeleteMisses},
		"incr": {IncrHits, IncrMisses}, "decr": {DecrHits, DecrMisses}, "cas": {CasHits, CasMisses},
	} {
		counts[results[0]].Metric("results_total", resultsHelp, "command", command, "result", "hit")
		counts[results[1]].Metric("results_total", resultsHelp, "command", command, "result", "miss")
	}
	counts[CasBadval].Metric("results_total", resultsHelp, "command", "cas", "result", "exists")
	// "stats slabs" reports all items as slab class 1.
	for _, i := range []int{GetHits, CmdSet, DeleteHits, IncrHits, DecrHits, CasHits, CasBadval, TouchHits} {
		counts[i].StatsIn("slabs", "1:"+countNames[i])
	}
}

// ListStats returns the lines of a section of "stats": those of the server, and then those of Config.Stats. ok is false
// if the latter does not know the section.
func (s *Server) ListStats(section string) (lines []Stat, ok bool) {
	var own stat.Set
	s.reportCounters(&own)
	more, ok := s.cfg.Stats(section)
	return append(own.Sections()[section], more...), ok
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
		out = append(out, Stat{Name: id + ":addr", Value: address(c.nc.RemoteAddr())},
			Stat{Name: id + ":listen_addr", Value: address(c.nc.LocalAddr())})
	}
	return out
}

// OpenConnections returns the number of open client connections.
func (s *Server) OpenConnections() int64 { return s.open.Load() }

// hasSeveralConns reports whether yielding could let another connection run.
func (s *Server) hasSeveralConns() bool { return s.open.Load() >= 2 }

// StoreFullError is the error of a full store. It supplies memcached's wording.
type StoreFullError interface{ MemcacheText() string }
