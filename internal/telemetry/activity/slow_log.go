package activity

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
)

// SlowLog keeps the most recent slow and failed operations. The zero value is ready to use, and it
// is safe for concurrent use.
type SlowLog struct {
	threshold atomic.Int64 // Nanoseconds; 0 means defaultSlowThreshold

	mu      sync.Mutex // Guards the fields below
	entries []SlowOp   // Oldest first
	added   int        // All entries so far
}

const (
	// MinSlowThreshold is the resolution of the timings.
	MinSlowThreshold = time.Millisecond
	// defaultSlowThreshold is well above the usual latency, so that ordinary operations do not fill the log.
	defaultSlowThreshold = 100 * time.Millisecond
	// MaxSlowOps bounds the memory of the log, because every operation can be slow during an overload.
	// In a full log, a new entry replaces the oldest.
	MaxSlowOps = 64
)

// SlowOp describes a slow or failed operation.
type SlowOp struct {
	EndedAt  int64  `json:"at"` // Unix milliseconds
	Key      []byte `json:"key"`
	Kind     string `json:"kind"`
	Duration int64  `json:"took,omitempty"` // Milliseconds; 0 if unknown
	Timings
	InDoubt bool   `json:"doubt,omitempty"`
	Error   string `json:"error,omitempty"` // Empty on success
	// Gateway names the gateway that logged it. A node sets it when it receives the entry.
	Gateway string `json:"-"`
}

// Timings breaks down an operation's latency, as far as it is known. Durations are in milliseconds.
type Timings struct {
	Queue      int64     `json:"queue,omitempty"`    // Waiting for earlier operations on the key, or other pages
	Store      int64     `json:"store,omitempty"`    // Local store: the read, or the write on a single node
	Replicas   int64     `json:"replicas,omitempty"` // Waiting for a quorum
	LastNode   kv.NodeID `json:"last,omitempty"`     // The last replica to respond, or the remote coordinator
	RoundTrips int       `json:"asked,omitempty"`    // Round trips to the replicas
	Forwarded  bool      `json:"away,omitempty"`     // Another node coordinated it and did not log it as slow
}

// Threshold returns the latency at which an operation counts as slow.
func (s *SlowLog) Threshold() time.Duration {
	return time.Duration(cmp.Or(s.threshold.Load(), int64(defaultSlowThreshold)))
}

// CustomThreshold returns the argument of the last SetThreshold, or 0.
func (s *SlowLog) CustomThreshold() time.Duration { return time.Duration(s.threshold.Load()) }

// SetThreshold changes the threshold until the process restarts. 0 selects the default.
func (s *SlowLog) SetThreshold(d time.Duration) { s.threshold.Store(int64(d)) }

// Record logs a slow or failed operation and sets res.Noted.
// That flag keeps the other layers that handle the result from logging it again.
func (s *SlowLog) Record(op *kv.Op, res *kv.Result, duration time.Duration, timings Timings) {
	res.Noted = true
	entry := SlowOp{
		EndedAt:  time.Now().UnixMilli(),
		Key:      bytes.Clone(op.Key),
		Kind:     op.Kind.String(),
		Duration: duration.Milliseconds(),
		Timings:  timings,
		InDoubt:  res.Status == kv.InDoubt,
	}
	if res.Err != nil {
		entry.Error = res.Err.Error()
	}
	s.Add(entry)
}

// The kinds of the entries for a page of keys. Their key is a prefix.
const (
	KindList  = "list"
	KindQuery = "query"
)

// RecordListing logs the request for a page of keys if it was slow or has failed. An invalid query is no failure, and
// neither is a request whose context has ended. The entry omits the conditions, because they hold parts of values.
func (s *SlowLog) RecordListing(ctx context.Context, q *kv.List, took time.Duration, timings Timings, err error) {
	hasFailed := err != nil && ctx.Err() == nil && !errors.Is(err, kv.ErrQuestion)
	if !hasFailed && took < s.Threshold() {
		return
	}
	entry := SlowOp{
		EndedAt:  time.Now().UnixMilli(),
		Key:      bytes.Clone(commonPrefix(q.Prefixes)),
		Kind:     KindList,
		Duration: took.Milliseconds(),
		Timings:  timings,
	}
	if len(q.Where) > 0 {
		entry.Kind = KindQuery
	}
	if hasFailed {
		entry.Error = err.Error()
	}
	s.Add(entry)
}

func commonPrefix(all [][]byte) []byte {
	if len(all) == 0 {
		return nil
	}
	common := all[0]
	for _, prefix := range all[1:] {
		for !bytes.HasPrefix(prefix, common) {
			common = common[:len(common)-1]
		}
	}
	return common
}

// Add appends an entry, which may be from another process.
func (s *SlowLog) Add(entry SlowOp) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.added++
	s.entries = append(s.entries, entry)
	s.entries = s.entries[max(0, len(s.entries)-MaxSlowOps):]
}

// AnyLogged reports whether any of the results has been recorded in a slow log.
func AnyLogged(results []kv.Result) bool {
	return slices.ContainsFunc(results, func(r kv.Result) bool { return r.Noted })
}

// Recent returns the logged operations, newest first.
func (s *SlowLog) Recent() []SlowOp {
	out := s.Since(new(0))
	slices.Reverse(out)
	return out
}

// Since returns the entries after a position, oldest first, and advances the position to the end. The
// log starts at position 0.
func (s *SlowLog) Since(position *int) []SlowOp {
	s.mu.Lock()
	defer s.mu.Unlock()
	unseen := min(s.added-*position, len(s.entries))
	*position = s.added
	return slices.Clone(s.entries[len(s.entries)-unseen:])
}
