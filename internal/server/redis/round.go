package redis

import (
	"time"

	"unkai"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

const (
	// roundBytes is the size of the values that a round prepares before it commits them.
	roundBytes = 128 << 10
	// maxApplyTime is how long a round applies a key's tasks before it leaves the rest to the next one.
	maxApplyTime = 20 * time.Millisecond
)

// roundBatches holds the operations of a round.
type roundBatches struct {
	reads, writes unkai.Batch
	writers       []*queue    // Parallel to writes.Ops
	memory        reservation // For the values in writes
}

// runRound reads the keys of some queues, applies their tasks, and commits the changes. After a
// conflict the tasks stay queued. sender is the connection that created the queues, or nil.
func (qs *queues) runRound(sender unkai.BatchSender, round ...*queue) {
	b := qs.batches.Get().(*roundBatches)
	b.reads.Sender = sender
	start := time.Now()
	for _, q := range round {
		q.roundStart = start
		qs.takeArrived(q)
		if q.hasSeveralSenders() { // One client that has gone must not fail the tasks of others
			b.reads.Sender = nil
		}
		*b.reads.Add() = unkai.Op{Key: q.key, Kept: true}
	}
	for i := 0; i < len(round); {
		qs.shared.Handler.Do(&b.reads)
		qs.memory.Add(len(b.reads.Values))
		for ; i < len(b.reads.Results); i++ {
			if read := &b.reads.Results[i]; read.Err != nil {
				round[i].failTasks(len(round[i].tasks), &unkai.Result{Status: unkai.Failed, Err: read.Err, Noted: read.Noted})
			} else {
				qs.prepareWrite(b, round[i], read)
			}
			if b.memory.bytes >= roundBytes {
				qs.commit(b)
			}
		}
		qs.commit(b) // The new values may alias the old ones
		qs.memory.Release(len(b.reads.Values))
		b.reads.Values = b.reads.Values[:0]
	}
	b.reads.Sender = nil
	if b.reads.Reset(); cap(b.reads.Values) <= 2*roundBytes {
		qs.batches.Put(b)
	}
}

var noMemoryResult = unkai.Result{Status: unkai.Failed, Err: frontend.ErrNoBufferMemory}

// prepareWrite applies q's tasks to the item that was read. If they change it, it adds a write that
// succeeds only if the key still has that version.
func (qs *queues) prepareWrite(b *roundBatches, q *queue, read *unkai.Result) {
	k := qs.loadKey(&read.Item)
	if qs.applyTasks(q, k); q.applied == 0 {
		return
	}
	if !b.memory.grow(qs.memory, len(k.Value)) {
		q.failTasks(q.applied, &noMemoryResult)
		return
	}
	*b.writes.Add() = k.newWrite(q.key)
	b.writers = append(b.writers, q)
}

// applyTasks runs tasks in order. Those before the first change take effect at the read, so they are
// finished. The others take effect at the commit, which tasks that arrived during the read can join.
func (qs *queues) applyTasks(q *queue, k *loadedKey) {
	start := time.Now()
	var elapsed time.Duration
	for q.applied = 0; q.applied < len(q.tasks) && elapsed <= maxApplyTime; {
		t := q.tasks[q.applied]
		t.waited = max(q.roundStart.Sub(t.arrival), 0) + min(elapsed, start.Add(elapsed).Sub(t.arrival))
		qs.apply(t, k, t.budget)
		t.ran = time.Since(start) - elapsed
		elapsed += t.ran
		if k.Changes == 0 {
			q.finish(1)
		} else if q.applied++; q.applied == 1 {
			qs.takeArrived(q)
		}
	}
}

// commit runs the prepared writes and finishes their tasks, except after a conflict.
func (qs *queues) commit(b *roundBatches) {
	for len(b.writes.Results) < len(b.writes.Ops) {
		qs.shared.Handler.Do(&b.writes)
	}
	for i, q := range b.writers {
		success := unkai.OK
		if op := &b.writes.Ops[i]; op.Kind == unkai.Get || op.Kind == unkai.Delete && op.CAS == 0 {
			success = unkai.Miss
		}
		switch res := &b.writes.Results[i]; {
		case res.Status == success:
			q.finish(q.applied)
		case res.Err != nil:
			q.failTasks(q.applied, res)
		case res.Status == unkai.TooLarge:
			q.failTasks(q.applied, &unkai.Result{Status: unkai.Failed, Err: resp.ErrArgTooLarge})
		default:
			for _, t := range q.tasks[:q.applied] {
				t.conflicts++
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

// failTasks finishes the first n tasks with the error of res.
func (q *queue) failTasks(n int, res *unkai.Result) {
	for _, t := range q.tasks[:n] {
		if res.Status == unkai.InDoubt {
			t.loseReply(res.Err)
		} else {
			t.fail(res.Err)
		}
		t.logged = res.Noted
	}
	q.finish(n)
}
