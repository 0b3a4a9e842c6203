package kv

// Batch is a sequence of operations, typically the pipelined requests of one connection, and their
// results in the same order. Ops on the same key take effect in order. Ops on different keys are
// independent, unless Order says otherwise.
//
// The zero value is an empty batch, and Reset prepares a batch for reuse. A Batch is not safe for
// concurrent use.
type Batch struct {
	Ops     []Op
	Results []Result
	// Room is a soft limit on the bytes that one call adds to Values. Execution stops early once it is
	// reached, but always returns at least one result. Zero leaves the limit to the router.
	Room int
	// Values is the buffer that backs the values in Results.
	Values []byte
	// Parked is the router's state for the operations that directly follow those in Results. They may have
	// run, but their results wait behind an operation whose value did not fit into memory.
	// An entry with the status Failed had no effect, and may still have to run.
	Parked []Result
	// Last is the node that the batch most recently waited for, or 0 if there was none.
	Last NodeID
	// Sender is the source of the operations, or nil if it is unknown.
	Sender BatchSender
	// Order is the order among the writes to different keys. Only Unkai's own servers set it.
	Order Order
	// OnAdmit, if not nil, is called each time that admission control lets some operations start. An error rejects
	// all pending operations. Only Unkai's own servers set it.
	OnAdmit func() error
}

// Order is the order in which the writes of a batch become visible.
type Order uint8

// The orders of a batch.
const (
	Unordered     Order = iota
	InOrder             // A client that has seen a write also sees the earlier ones
	CallerOrdered       // The caller places the holds for its writes, and waits for those in Result.Hold
	CallerHolding       // CallerOrdered, and a hold is in place, so the batch must not wait for memory
)

// BatchSender is what admission control needs to know about the sender of a batch.
type BatchSender interface {
	// Host identifies the sender to an operator.
	Host() string
	// ExpectsReplies reports whether the sender would notice that the operations were rejected.
	ExpectsReplies() bool
	// HasClosed reports whether the sender has closed its connection.
	HasClosed() bool
}

// Run calls do until every operation has a result. The router may complete only the first pending operations in one
// call, which bounds the memory for their values.
func (b *Batch) Run(do func(*Batch)) {
	for len(b.Results) < len(b.Ops) {
		do(b)
	}
}

// Stream is Run for a caller that must not hold all values at once. After each call of do, consume gets the index
// of the first new result. The values are valid until consume returns. Stream returns false as soon as consume does.
func (b *Batch) Stream(do func(*Batch), consume func(first int) bool) bool {
	for first := len(b.Results); first < len(b.Ops); first = len(b.Results) {
		do(b)
		if !consume(first) {
			return false
		}
		b.Values = b.Values[:0]
	}
	return true
}

// WithPrefix calls do with only the operations before index end.
func (b *Batch) WithPrefix(end int, do func(*Batch)) {
	all := b.Ops
	b.Ops = all[:end]
	do(b)
	b.Ops = all
}

// Add appends a zero Op to the batch and returns a pointer to it. The caller must fill it in before
// the next call to Add.
func (b *Batch) Add() *Op {
	if len(b.Ops) < cap(b.Ops) {
		b.Ops = b.Ops[:len(b.Ops)+1]
		b.Ops[len(b.Ops)-1] = Op{}
	} else {
		b.Ops = append(b.Ops, Op{})
	}
	return &b.Ops[len(b.Ops)-1]
}

// Keep copies v into b.Values and returns the copy.
func (b *Batch) Keep(v []byte) []byte {
	if len(v) == 0 {
		return v
	}
	start := len(b.Values)
	b.Values = append(b.Values, v...)
	return b.Values[start:len(b.Values):len(b.Values)]
}

// ParkedBytes returns the total size of the values in b.Parked.
func (b *Batch) ParkedBytes() (n int) {
	for i := range b.Parked {
		n += b.Parked[i].ValueBytes()
	}
	return n
}

// Reject fails the pending operations with err, as not applied. A parked operation that has already run keeps its
// result.
func (b *Batch) Reject(err error) {
	for i := 0; len(b.Results) < len(b.Ops); i++ {
		res := Result{Status: Failed, Err: err}
		if i < len(b.Parked) && b.Parked[i].Status != Failed {
			res = b.Parked[i]
		}
		b.Results = append(b.Results, res)
	}
	b.Parked = nil
}

// Reset empties the batch but keeps its buffers for reuse.
func (b *Batch) Reset() {
	b.Ops = b.Ops[:0]
	b.Results = b.Results[:0]
	b.Values = b.Values[:0]
	b.Parked = nil
}
