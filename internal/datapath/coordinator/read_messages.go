package coordinator

import (
	"slices"

	"unkai"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
)

// The direct reads of a batch all run at once, because their memory is limited in bytes. The reads that go to one node
// share a message, whose budget is the sum of their quotas. Values from the local replica count against the batch's
// Budget instead.

// readMessage carries the reads of a batch to one node.
type readMessage struct {
	replica.Reads
	worker *worker
	to     unkai.NodeID
	reads  []int // Indexes into worker.reads
}

// queueRead adds a call of the direct read t to the next message to a node.
func (w *worker) queueRead(to unkai.NodeID, t *task, call *replica.Call) {
	// A read without a quota has the memory for any value. It travels alone, because others would use that budget.
	if t.op.Quota == 0 && !call.NoValue {
		m := w.newMessage(to)
		m.add(t, call, unkai.MaxValueLen)
		w.sendMessage(m)
		return
	}
	i := slices.IndexFunc(w.outbox, func(m *readMessage) bool { return m.to == to })
	if i < 0 {
		i = len(w.outbox)
		w.outbox = append(w.outbox, w.newMessage(to))
	}
	m := w.outbox[i]
	if call.NoValue {
		m.add(t, call, 0)
	} else {
		m.add(t, call, t.op.Quota)
	}
	if len(m.reads) == replica.MaxReadsPerMessage {
		w.outbox = slices.Delete(w.outbox, i, i+1)
		w.sendMessage(m)
	}
}

func (w *worker) newMessage(to unkai.NodeID) *readMessage {
	m := w.c.messagePool.Get().(*readMessage)
	m.worker = w
	m.to = to
	return m
}

func (m *readMessage) add(t *task, call *replica.Call, quota int) {
	m.Add(call, quota)
	m.reads = append(m.reads, t.read)
}

// flushReads sends the queued reads. The worker calls it before it waits.
func (w *worker) flushReads() {
	for i, m := range w.outbox {
		w.sendMessage(m)
		w.outbox[i] = nil
	}
	w.outbox = w.outbox[:0]
}

func (w *worker) sendMessage(m *readMessage) {
	w.awaitResponse(w.c.roundTrip(m.to))
	m.Done = m
	w.c.cfg.SendReads(m.to, &m.Reads)
}

// CallDone passes the response to the worker, unless that has detached.
func (m *readMessage) CallDone(*peer.Call) { m.worker.postEvent(event{message: m}) }

// onMessage continues the reads of a message that has completed.
func (w *worker) onMessage(m *readMessage) {
	for i := range m.Responses(&w.response) {
		w.onReadResponse(&w.reads[m.reads[i]], m.to, &w.response)
	}
	w.response.Found.Record.Item.Value = nil
	m.Reset()
	m.worker = nil
	m.reads = m.reads[:0]
	w.c.messagePool.Put(m)
}
