package coordinator

import (
	"unkai"
	"unkai/internal/datapath/replica"
)

// Direct reads with a quota all run at once, because their memory is limited in bytes. The reads that go to one node
// share a message, whose budget is the sum of their quotas. Values from the local replica count against the batch's
// Budget.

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
	call.MaxValueLen = int(w.budget.left.Load())
	call.NoValue = call.MaxValueLen <= 0
	done := w.c.cfg.Local.Read(call)
	call.MaxValueLen = 0 // Calls are reused
	// A pending call has already set Found, and waits only for the record's fsync.
	if !call.NoValue && (!done || call.Status == replica.OK) && !call.HasKnownValue() {
		w.budget.left.Add(-int64(call.Found.ValueLen))
	}
	return done
}
