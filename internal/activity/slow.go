package activity

import (
	"bytes"
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
)

// SlowLog remembers the last operations that took long, and those that failed. The zero value is
// ready, and safe for concurrent use.
type SlowLog struct {
	above atomic.Int64 // nanoseconds; 0: slowAbove

	mu   sync.Mutex
	last []SlowOp // a ring, once it is full
	next int
}

const (
	slowAbove = 100 * time.Millisecond
	// maxOperations is how many are remembered.
	maxOperations = 64
)

// SlowOp is one that took long, or failed.
type SlowOp struct {
	EndedAt  int64  `json:"at"` // when it ended, in milliseconds since 1970
	Key      []byte `json:"key"`
	Kind     string `json:"kind"`
	Duration int64  `json:"took,omitempty"` // milliseconds, as the parts are; 0: not known
	Timings
	InDoubt bool   `json:"doubt,omitempty"`
	Error   string `json:"error,omitempty"` // "": it did not fail
}

// Timings say where the time of an operation went, as far as that is known.
type Timings struct {
	Queue      int64        `json:"queue,omitempty"`    // until those before it had changed the key
	Store      int64        `json:"store,omitempty"`    // this node's, which read the key, or wrote it where it is alone
	Replicas   int64        `json:"replicas,omitempty"` // until enough of them had answered
	LastNode   unkai.NodeID `json:"last,omitempty"`     // of these the last one, or who was asked to coordinate it
	RoundTrips int          `json:"asked,omitempty"`    // how many times they were
	Forwarded  bool         `json:"away,omitempty"`     // another node coordinated it, and did not find it slow
}

// Threshold is how long an operation takes that is remembered.
func (s *SlowLog) Threshold() time.Duration {
	return time.Duration(cmp.Or(s.above.Load(), int64(slowAbove)))
}

// SetThreshold changes that until the node is started again.
func (s *SlowLog) SetThreshold(d time.Duration) { s.above.Store(int64(d)) }

// Record remembers an operation that was slow or has failed, and marks its result.
func (s *SlowLog) Record(op *unkai.Op, res *unkai.Result, took time.Duration, p Timings) {
	res.Noted = true
	o := SlowOp{EndedAt: time.Now().UnixMilli(), Key: bytes.Clone(op.Key), Kind: op.Kind.String(), Duration: took.Milliseconds(), Timings: p, InDoubt: res.Status == unkai.InDoubt}
	if res.Err != nil {
		o.Error = res.Err.Error()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.last) < maxOperations {
		s.last = append(s.last, o)
		return
	}
	s.last[s.next] = o
	s.next = (s.next + 1) % maxOperations
}

// AnyLogged reports whether an operation of a batch is remembered as slow.
func AnyLogged(results []unkai.Result) bool {
	return slices.ContainsFunc(results, func(r unkai.Result) bool { return r.Noted })
}

// Recent are the operations that are remembered, the newest first.
func (s *SlowLog) Recent() []SlowOp {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := slices.Concat(s.last[s.next:], s.last[:s.next])
	slices.Reverse(out)
	return out
}
