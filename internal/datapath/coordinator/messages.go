package coordinator

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
)

// A worker collects what its batch sends to each node, and sends it when it has nothing else to do. The direct reads
// share one message, and the accepts of the rounds that it leads another.
//
// The direct reads of a batch all run at once, because their memory is limited in bytes. A message's budget is the sum
// of their quotas. Values from the local replica count against the batch's Budget instead.

// readMessage carries the reads of a batch to one node.
type readMessage struct {
	replica.Reads
	worker *worker
	reads  []int // Indexes into worker.reads
}

// queueRead adds a call of the direct read t to the next message to a node.
func (w *worker) queueRead(to kv.NodeID, t *task, call *replica.Call) {
	// A read without a quota has the memory for any value. It travels alone, because others would use that budget.
	if t.op.Quota == 0 && !call.NoValue {
		m := w.newMessage(to)
		m.add(t, call, kv.MaxValueLen)
		w.sendMessage(m)
		return
	}
	i := slices.IndexFunc(w.queuedReads, func(m *readMessage) bool { return m.To == to })
	if i < 0 {
		i = len(w.queuedReads)
		w.queuedReads = append(w.queuedReads, w.newMessage(to))
	}
	m := w.queuedReads[i]
	if call.NoValue {
		m.add(t, call, 0)
	} else {
		m.add(t, call, t.op.Quota)
	}
	if len(m.reads) == replica.MaxCallsPerMessage {
		w.queuedReads = slices.Delete(w.queuedReads, i, i+1)
		w.sendMessage(m)
	}
}

func (w *worker) newMessage(to kv.NodeID) *readMessage {
	m := w.c.messagePool.Get().(*readMessage)
	m.worker = w
	m.To = to
	return m
}

func (m *readMessage) add(t *task, call *replica.Call, quota int) {
	m.Add(call, quota)
	m.reads = append(m.reads, t.read)
}

// queueAccept adds an accept to the next message to a node.
func (w *worker) queueAccept(to kv.NodeID, call *replica.Call) {
	i := slices.IndexFunc(w.queuedAccepts, func(m *replica.Accepts) bool { return m.To() == to })
	if i < 0 {
		i = len(w.queuedAccepts)
		w.queuedAccepts = append(w.queuedAccepts, w.c.cfg.NewAccepts(to))
	}
	m := w.queuedAccepts[i]
	if isFull := m.Add(call); isFull {
		w.queuedAccepts = slices.Delete(w.queuedAccepts, i, i+1)
		m.Send()
	}
}

// flushMessages sends the queued reads and accepts. The worker calls it before it waits.
func (w *worker) flushMessages() {
	for _, m := range w.queuedReads {
		w.sendMessage(m)
	}
	for _, m := range w.queuedAccepts {
		m.Send()
	}
	w.queuedReads = slices.Delete(w.queuedReads, 0, len(w.queuedReads))
	w.queuedAccepts = slices.Delete(w.queuedAccepts, 0, len(w.queuedAccepts))
}

func (w *worker) sendMessage(m *readMessage) {
	w.pendingResponses++
	// A read that has gone to all of its replicas cannot be hedged, and must not postpone the hedge of the others.
	canBeHedged := func(read int) bool { return w.reads[read].tally.Unsent() != 0 }
	if slices.ContainsFunc(m.reads, canBeHedged) {
		w.scheduleHedge(w.c.roundTrip(m.To))
	}
	m.Done = m
	w.c.cfg.SendReads(&m.Reads)
}

// CallDone passes the response to the worker, unless that has detached.
func (m *readMessage) CallDone(*peer.Call) { m.worker.postEvent(event{message: m}) }

// onMessage continues the reads of a message that has completed.
func (w *worker) onMessage(m *readMessage) {
	for i := range m.Responses(&w.response) {
		w.onReadResponse(&w.reads[m.reads[i]], m.To, &w.response)
	}
	w.response.Found.Record.Item.Value = nil
	m.Reset()
	m.worker = nil
	m.reads = m.reads[:0]
	w.c.messagePool.Put(m)
}
