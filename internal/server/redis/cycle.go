package redis

import (
	"slices"
	"time"

	"unkai/internal/core/groupcmd"
	"unkai/internal/core/kv"
	"unkai/internal/core/resp"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/hold"
	"unkai/internal/server/frontend"
)

// This file runs the cycles of queues. The cycles of several queues share their batches. Most procedures that write
// need no cycle, because they run on the record's coordinator (programs.go).
//
// A group's layout is the set of namespaces that determine which keys belong to it. A cycle's operations on a group
// carry a digest of the layout in Op.Delta. They fail with groupcmd.ErrLayoutChanged if the coordinator has another
// layout.

const (
	// cycleBytes is the size of the values that a cycle prepares before it commits them.
	// It bounds the memory of a cycle with many queues.
	cycleBytes = 128 << 10
)

// cycleBatches holds the operations of a cycle.
type cycleBatches struct {
	reads, writes kv.Batch
	writers       []*queue    // Parallel to writes.Ops
	memory        reservation // For the values in writes
}

// runCycle reads the keys of some queues, applies their procedures, and commits the changes. After a
// conflict the procedures stay queued. sender is the connection that created the queues, or nil.
func (qs *queues) runCycle(sender kv.BatchSender, running ...*queue) {
	b := qs.batches.Get().(*cycleBatches)
	b.reads.Sender = sender
	// The connections place and await the holds of their procedures themselves (holds.go), so the router must not.
	// While a procedure's hold is in place, other clients wait for it, so the batches must not wait for memory.
	b.reads.Order, b.writes.Order = kv.CallerOrdered, kv.CallerOrdered
	start := time.Now()
	for _, q := range running {
		q.cycleStart = start
		qs.takeArrived(q)
		if q.hasSeveralSenders() { // One client that has gone must not fail the procedures of others
			b.reads.Sender = nil
		}
		if slices.ContainsFunc(q.procedures, func(proc *procedure) bool { return proc.isHolding }) {
			b.reads.Order, b.writes.Order = kv.CallerHolding, kv.CallerHolding
		}
		read := b.reads.Add()
		read.Kept = true // The value includes its client-supplied index terms
		addressRecord(read, q.key)
		if read.WholeGroup {
			read.Delta = groupcmd.LayoutDigest(qs.topology(), read.Key)
		}
	}
	b.reads.Stream(qs.frontConfig.Handler.Do, func(first int) bool {
		qs.memory.Add(len(b.reads.Values))
		for i := first; i < len(b.reads.Results); i++ {
			if read := &b.reads.Results[i]; read.Err != nil {
				running[i].failProcedures(len(running[i].procedures), &kv.Result{
					Status: kv.Failed,
					Err:    read.Err,
					Noted:  read.Noted,
				})
			} else {
				qs.prepareWrite(b, running[i], &b.reads.Ops[i], read)
			}
			if b.memory.bytes >= cycleBytes {
				qs.commit(b)
			}
		}
		qs.commit(b) // The new values may alias the old ones
		qs.memory.Release(len(b.reads.Values))
		return true
	})
	b.reads.Sender = nil
	b.reads.Reset()
	if cap(b.reads.Values) <= 2*cycleBytes {
		qs.batches.Put(b)
	}
}

var noMemoryResult = kv.Result{Status: kv.Failed, Err: frontend.ErrNoBufferMemory}

// prepareWrite applies q's procedures to the item that was read. If they change it, it adds a write that
// succeeds only if the key still has that version.
func (qs *queues) prepareWrite(b *cycleBatches, q *queue, op *kv.Op, read *kv.Result) {
	q.hold = read.Hold
	rec, err := qs.loadRecord(op, &read.Item, qs.frontConfig.MaxValueLen)
	if err != nil {
		q.failProcedures(len(q.procedures), &kv.Result{Status: kv.Failed, Err: err})
		return
	}
	qs.applyProcedures(q, rec)
	if q.applied == 0 {
		return
	}
	if !b.memory.grow(qs.memory, rec.size()) {
		q.failProcedures(q.applied, &noMemoryResult)
		return
	}
	write := b.writes.Add()
	*write = rec.newWrite()
	write.Delta = op.Delta // The write of a group also depends on the layout of its read
	b.writers = append(b.writers, q)
}

// applyProcedures runs procedures in order. Those before the first change take effect at the read, so they are
// finished. The others take effect at the commit, which procedures that arrived during the read can join.
func (qs *queues) applyProcedures(q *queue, rec *loadedRecord) {
	start := time.Now()
	var elapsed time.Duration
	for q.applied = 0; q.applied < len(q.procedures) && elapsed <= coordinator.MaxApplyTime; {
		proc := q.procedures[q.applied]
		// For the slow log, a procedure has waited until the cycle started, and while the earlier procedures ran after
		// its arrival. The read does not count, because the data path logs a slow one.
		proc.waited = max(q.cycleStart.Sub(proc.arrival), 0) + min(elapsed, start.Add(elapsed).Sub(proc.arrival))
		qs.apply(proc, rec, proc.budget)
		proc.ran = time.Since(start) - elapsed
		elapsed += proc.ran
		if rec.changes() == 0 {
			q.finish(1)
			continue
		}
		q.applied++
		if q.applied == 1 {
			qs.takeArrived(q)
		}
	}
}

// commit runs the prepared writes and finishes their procedures, except after a conflict.
func (qs *queues) commit(b *cycleBatches) {
	b.writes.Run(qs.frontConfig.Handler.Do)
	for i, q := range b.writers {
		q.hold = hold.Merge(q.hold, b.writes.Results[i].Hold)
		switch res := &b.writes.Results[i]; {
		case res.Status == expectedStatus(&b.writes.Ops[i]):
			q.finish(q.applied)
		case res.Err != nil:
			q.failProcedures(q.applied, res)
		case res.Status == kv.TooLarge:
			q.failProcedures(q.applied, &kv.Result{Status: kv.Failed, Err: resp.ErrArgTooLarge})
		default: // The key has changed since the read, so the procedures stay queued for the next cycle
			for _, proc := range q.procedures[:q.applied] {
				proc.conflicts++
			}
		}
	}
	clear(b.writes.Ops)
	clear(b.writes.Results)
	clear(b.writers)
	b.writes.Reset()
	b.writers = b.writers[:0]
	b.memory.release(qs.memory)
}

// expectedStatus returns the status with which an operation from loadedKey.newWrite reports that the key
// was unchanged. A read, or a delete without a CAS unique, confirms that the key is still absent.
func expectedStatus(op *kv.Op) kv.Status {
	if op.Kind == kv.Get || (op.Kind == kv.Delete && op.CAS == 0) {
		return kv.Miss
	}
	return kv.OK
}

// failProcedures finishes the first n procedures with the error of res.
func (q *queue) failProcedures(n int, res *kv.Result) {
	for _, proc := range q.procedures[:n] {
		if res.Status == kv.InDoubt {
			proc.loseReply(res.Err)
		} else {
			proc.fail(res.Err)
		}
		proc.logged = res.Noted // A node has already put the operation into its slow log
	}
	q.finish(n)
}
