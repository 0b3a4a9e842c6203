package coordinator

import (
	"unkai"
	"unkai/internal/core/errcode"
	"unkai/internal/datapath/replica"
)

// Reads with an unkai.Op.Quota all run at once, because their memory is limited in bytes. The reads
// that go to one node share a message, whose budget is the sum of their quotas. Values from the
// local replica and from rounds count against worker.budget, the sum of all quotas in the batch.
//
// A read whose value exceeds the remaining budget returns ErrDeferred.

// ErrDeferred means that a value did not fit into the quotas of its batch. Result.Size is the size
// of the value, or 0 if it is unknown. The router repeats the read with a larger quota, so clients
// never see this error.
var ErrDeferred = errcode.New(errcode.Deferred, "value exceeds the read quota")

// DeferredResult returns the result of a read whose value of the given size was not returned.
func DeferredResult(size int) unkai.Result {
	return unkai.Result{Status: unkai.Failed, Err: ErrDeferred, Size: size}
}

// SumQuotas returns the bytes that the reads among ops may hold together.
func SumQuotas(ops []unkai.Op) (sum int64) {
	for i := range ops {
		sum += int64(ops[i].Quota)
	}
	return sum
}

// batchReader is a Replica that serves many reads in one message; see replica.Remote.ReadMany.
type batchReader interface {
	ReadMany(calls []*replica.Call, budget int)
}

// readMessage collects the reads for one node until flushReads sends them.
type readMessage struct {
	to     unkai.NodeID
	reader batchReader
	calls  []*replica.Call
	budget int
}

// queueRead adds a read to the next message to a node. It returns false if the node's replica
// serves only single reads.
func (w *worker) queueRead(to unkai.NodeID, call *replica.Call, quota int) bool {
	i := 0
	for i < len(w.outbox) && w.outbox[i].to != to {
		i++
	}
	if i == len(w.outbox) {
		reader, ok := w.c.remoteReplica(to).(batchReader)
		if !ok {
			return false
		}
		if i < cap(w.outbox) {
			w.outbox = w.outbox[:i+1] // Reuse the entry's slice of calls
		} else {
			w.outbox = append(w.outbox, readMessage{})
		}
		w.outbox[i].to, w.outbox[i].reader = to, reader
	}
	m := &w.outbox[i]
	m.calls = append(m.calls, call)
	if !call.NoValue {
		m.budget += quota
	}
	if len(m.calls) == replica.MaxReadsPerMessage {
		m.send()
	}
	return true
}

// flushReads sends the queued reads. The worker calls it before it waits.
func (w *worker) flushReads() {
	for i := range w.outbox {
		if m := &w.outbox[i]; len(m.calls) > 0 {
			m.send()
		}
	}
	w.outbox = w.outbox[:0]
}

func (m *readMessage) send() {
	m.reader.ReadMany(m.calls, m.budget)
	clear(m.calls)
	m.calls, m.budget = m.calls[:0], 0
}

// readLocalWithinBudget reads a key from the local replica for an operation with the given quota.
// The call gets only the size of a value that exceeds the budget, because the read may wait for other replicas.
// The result reports whether the call has completed. If it has not, call.Done is notified later.
func (w *worker) readLocalWithinBudget(call *replica.Call, quota int) bool {
	if quota == 0 || call.NoValue {
		return w.c.cfg.Local.Read(call)
	}
	call.MaxValueLen = int(w.budget.Load())
	call.NoValue = call.MaxValueLen <= 0
	done := w.c.cfg.Local.Read(call)
	call.MaxValueLen = 0 // Calls are reused
	// A pending call has already set Found, and waits only for the record's fsync.
	if !call.NoValue && (!done || call.Status == replica.OK) {
		w.budget.Add(-int64(call.Found.ValueLen))
	}
	return done
}

// chargeValue counts a value that a round found for t. It returns false if the value exceeds the budget
// of t's batch. The round's leader calls it, on any goroutine.
func (t *task) chargeValue(size int) bool {
	return t.op.Quota == 0 || t.worker.budget.Add(-int64(size)) >= 0
}
