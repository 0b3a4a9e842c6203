package coordinator

import (
	"bytes"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/store"
)

// A direct read does not queue in its key's round, so the queue cannot order it. A later operation
// of the same batch on that key therefore waits as the read's follower. Operations on other keys
// start without delay.
//
// A direct read queries the replicas without a CASPaxos round (direct_read.go). A task is one operation, and the
// worker is the goroutine of its batch.

// hashFilter is a Bloom filter of key hashes. It saves most searches for a repeated key. Each hash sets one
// of 2,048 bits: its low six bits select the bit, and the next five the word.
type hashFilter [32]uint64

func (f *hashFilter) add(hash uint64) { f[hash>>6%32] |= 1 << (hash % 64) }

func (f *hashFilter) mayContain(hash uint64) bool { return f[hash>>6%32]&(1<<(hash%64)) != 0 }

// beginDirectRead records that t waits for replicas outside a round.
func (w *worker) beginDirectRead(t *task) {
	t.state = taskInFlight
	t.blocksKey = true
	w.directReads++
	w.blockedKeys.add(t.hash)
}

// followPendingRead makes t wait if a direct read of its key is in flight, and reports whether it
// did.
func (w *worker) followPendingRead(t *task) bool {
	if w.directReads == 0 || !w.blockedKeys.mayContain(t.hash) {
		return false
	}
	for i := t.index - 1; i >= 0; i-- {
		if previous := &w.tasks[i]; previous.hash == t.hash {
			if previous.blocksKey {
				previous.follower = t
				t.state = taskWaiting
				t.blocksKey = true
			}
			return previous.blocksKey
		}
	}
	return false
}

// startFollowers starts the operations that wait for the direct read t, once it has ended.
// hasResult is false if t continues in a round. An identical read shares t's result, which is
// linearizable because both reads were received before t started.
func (w *worker) startFollowers(t *task, hasResult bool) {
	for !t.blocksKey && t.follower != nil && atomic.LoadUint32(&t.follower.state) == taskWaiting {
		next := t.follower
		next.blocksKey = false
		hasResult = hasResult && isSameRead(t.op, next.op)
		if hasResult {
			*next.result = *t.result
			next.state = taskDone
			if t.result.Status == unkai.OK && !t.op.NoBump {
				next.result.Fetched = true
				next.result.Accessed = uint32(store.AccessTimeOf(t.op, w.now))
			}
			if size := len(t.result.Item.Value); size > 0 && !next.chargeValue(size) { // Each reply copies it
				*next.result = DeferredResult(size)
			}
			w.onTaskDone(next)
		} else {
			w.c.startTask(w, next)
		}
		t = next
	}
}

// isSameRead reports whether b is a plain read that has the same result as the plain read a.
func isSameRead(a, b *unkai.Op) bool {
	hasSameOutput := a.NoValue == b.NoValue && a.NoSize == b.NoSize && a.Kept == b.Kept && (a.Quota > 0) == (b.Quota > 0)
	hasSameEffect := a.Meta == b.Meta && a.NoBump == b.NoBump && a.Compare == b.Compare && a.CAS == b.CAS
	return command.IsReadOnly(b) && bytes.Equal(a.Key, b.Key) && hasSameOutput && hasSameEffect
}
