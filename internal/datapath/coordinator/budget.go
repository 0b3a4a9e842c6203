package coordinator

import (
	"errors"
	"sync/atomic"

	"unkai/internal/core/command"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
)

// ErrDeferred means that a value did not fit into the Budget of its batch. Result.Size is the memory that the
// operation needs, or 0 if that is unknown. The router reserves it and repeats the operation, so clients never see
// this error.
var ErrDeferred = errcode.New(errcode.Deferred, "value exceeds the read quota")

// DeferredResult returns the result of an operation that needs size bytes.
func DeferredResult(size int) kv.Result {
	return kv.Result{Status: kv.Failed, Err: ErrDeferred, Size: size}
}

// IsDeferred reports whether an operation has failed with ErrDeferred.
func IsDeferred(res *kv.Result) bool { return res.Err != nil && errors.Is(res.Err, ErrDeferred) }

// SumQuotas returns the bytes that ops may hold together.
func SumQuotas(ops []kv.Op) (sum int64) {
	for i := range ops {
		sum += int64(ops[i].Quota)
	}
	return sum
}

// SizeFunc returns the size of the local record of an operation's key, or 0.
type SizeFunc func(*kv.Op) int

// Budget decides whether a value fits, for the coordinators of both consistency modes. It starts with the sum of a
// batch's quotas, which the router has reserved. An operation takes the size of its value before it loads the value.
// If too little is left, the operation is deferred, and so are the later ones on its key.
//
// Only the batch's goroutine may call Start, Admit and Defer.
type Budget struct {
	left atomic.Int64 // Negative after a refusal, so that the smaller values behind a large one do not pass it

	deferred     map[string]bool // By key
	written      hashFilter      // The keys of the admitted writes
	largestWrite int             // The longest value among them
	hasQuotas    bool
}

// Start prepares the budget for ops. earlier holds the preceding operations of their batch, with their results.
func (b *Budget) Start(ops, earlier []kv.Op, results []kv.Result) {
	b.deferred = nil
	if b.largestWrite > 0 {
		b.written = hashFilter{}
		b.largestWrite = 0
	}
	sum := SumQuotas(ops)
	b.hasQuotas = sum > 0
	if b.hasQuotas {
		b.left.Store(sum)
	}
	for i := range results {
		if IsDeferred(&results[i]) {
			b.Defer(&earlier[i], 0)
		}
	}
}

// Admit decides whether an operation may start. It returns the memory that the operation has taken, or that it needs.
// The operation's key must have been located. storedSize may be nil.
func (b *Budget) Admit(op *kv.Op, storedSize SizeFunc) (size int, ok bool) {
	if op.Quota > 0 && storedSize != nil {
		size = storedSize(op)
	}
	if op.Quota > 0 && b.written.mayContain(op.Placement.Hash) { // The store may not have that write yet
		size = max(size, b.largestWrite)
	}
	if b.deferred[string(op.Key)] || !b.take(size) {
		return size, false
	}
	if b.hasQuotas && len(op.Value) > 0 && op.Kind != kv.Program {
		b.written.add(op.Placement.Hash)
		b.largestWrite = max(b.largestWrite, len(op.Value))
	}
	return size, true
}

// Defer returns the result of an operation that needs size bytes. Admit then refuses its key.
func (b *Budget) Defer(op *kv.Op, size int) kv.Result {
	if b.deferred == nil {
		b.deferred = map[string]bool{}
	}
	b.deferred[string(op.Key)] = true
	if op.Kind != kv.Program || size == 0 {
		return DeferredResult(size)
	}
	if size > command.MaxProgramBytes { // The output might not fit into a message, so the sender runs the program
		return kv.Result{Status: kv.CannotRun}
	}
	return DeferredResult(size + 2*len(op.Value)) // Most programs add no more than their arguments
}

// take is safe for concurrent use.
func (b *Budget) take(size int) bool { return size <= 0 || b.left.Add(-int64(size)) >= 0 }

// Cover implements command.Budget. It reports whether the task may hold this many bytes in total, and takes the
// increase from its batch's budget. The round's leader calls it, on any goroutine.
func (t *task) Cover(bytes int) bool {
	if t.op.Quota > 0 && !t.worker.budget.take(bytes-t.covered) {
		return false
	}
	t.covered = max(t.covered, bytes)
	return true
}

// mayDeferLate reports whether a round may defer a get whose value has grown since Admit. It may not in two cases:
//
//   - The get has won the right to recache the item (Result.Won). Its repetition would not win it again.
//   - A later operation of the batch is a write, which could overtake the get.
//
// The get then returns its value despite the budget, and the router charges the memory afterwards.
func (t *task) mayDeferLate() bool {
	if t.result.Won {
		return false
	}
	return t.index >= t.worker.lastWrite
}

// findLastWrite returns the index of the last operation that is no plain read, or -1.
func findLastWrite(ops []kv.Op) int {
	i := len(ops) - 1
	for i >= 0 && command.IsReadOnly(&ops[i]) {
		i--
	}
	return i
}
