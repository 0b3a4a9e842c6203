package coordinator

import (
	"bytes"
	"slices"
	"sync/atomic"

	"unkai/internal/core/command"
	"unkai/internal/core/groupcmd"
	"unkai/internal/core/kv"
	"unkai/internal/core/round"
	"unkai/internal/store"
)

// A direct read does not queue in its key's round, so the queue cannot order it. A later operation
// of the same batch on that key therefore waits as the read's follower. Operations on other keys
// start without delay.
//
// The worker owns a task's state until the task queues for a round, so the stores in this file need no atomics.

// hashFilter is a Bloom filter of key hashes. It saves most searches for a repeated key. Each hash sets one
// of 2,048 bits: its low six bits select the bit, and the next five the word.
type hashFilter [32]uint64

func (f *hashFilter) add(hash uint64) { f[hash>>6%32] |= 1 << (hash % 64) }

func (f *hashFilter) mayContain(hash uint64) bool { return f[hash>>6%32]&(1<<(hash%64)) != 0 }

// beginDirectRead records that t waits for replicas outside a round.
func (w *worker) beginDirectRead(t *task, read *round.Read) *directRead {
	t.state = taskInFlight
	t.blocksKey = true
	w.blockedKeys.add(t.hash)
	// A task reads directly at most once, so the reads never move.
	t.read = len(w.reads)
	w.reads = slices.Grow(w.reads, len(w.tasks)-t.read)[:t.read+1]
	r := &w.reads[t.read]
	r.Read = *read
	r.task = t
	return r
}

// end ignores the read's further responses, and lets the later operations on its key start.
func (r *directRead) end() {
	r.task.blocksKey = false
	r.task = nil
}

// followPendingRead makes t wait if a direct read of its key is in flight, and reports whether it
// did.
func (w *worker) followPendingRead(t *task) bool {
	if len(w.reads) == 0 || !w.blockedKeys.mayContain(t.hash) {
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

// startFollowers starts the operations that wait for the direct read first, once it has ended.
// hasResult is false if first continues in a round. A similar read needs no requests of its own, which is
// linearizable because both reads were received before first started.
//
// first.blocksKey was cleared when the read ended. If startTask makes a follower a direct read in flight, that
// follower blocks the key again. The loop then stops, and the rest of the chain waits for that read. The loop
// also stops at a follower that was abandoned because the batch timed out.
func (w *worker) startFollowers(first *task, hasResult bool) {
	if first.follower == nil {
		return
	}
	group := first.group
	first.group = nil
	t := first
	for !t.blocksKey && t.follower != nil && atomic.LoadUint32(&t.follower.state) == taskWaiting {
		next := t.follower
		next.blocksKey = false
		if hasResult {
			hasResult = w.shareRead(t, next, group)
		}
		if !hasResult {
			w.c.startTask(w, next)
		}
		t = next
	}
}

// shareRead completes next from the completed read t, and reports whether it could. group is nil if t has read an
// ordinary key, or has failed before it found a record. next then gets the same result.
func (w *worker) shareRead(t, next *task, group *sharedGroup) bool {
	if !isSimilarRead(t.op, next.op) {
		return false
	}
	if group == nil {
		*next.result = *t.result
	} else if !group.serveRead(next) {
		return false
	}
	next.state = taskDone
	// Unless it has NoBump, t counts as an access, so next reports that the item was read before, and when.
	if next.result.Status == kv.OK && !t.op.NoBump {
		next.result.Fetched = true
		next.result.Accessed = uint32(store.AccessTimeOf(t.op, w.now))
	}
	if size := len(next.result.Item.Value); !next.Cover(size) { // Each reply copies the value, so it needs budget
		*next.result = w.budget.Defer(next.op, size)
	}
	w.onTaskDone(next)
	return true
}

// isSimilarRead reports whether b is a plain read of the same record as the plain read a, with the same options.
// For a group, Key names the record and Op.Member holds the client's key, which may differ. Kept requests the value
// with its index terms, and Meta marks a get of memcached's meta protocol. KnownBallot and KnownEpoch identify a record
// whose value the caller already has.
func isSimilarRead(a, b *kv.Op) bool {
	hasSameRecord := bytes.Equal(a.Key, b.Key) && a.UsesGroup() == b.UsesGroup()
	hasSameOutput := a.NoValue == b.NoValue && a.NoSize == b.NoSize &&
		a.Kept == b.Kept && (a.Quota > 0) == (b.Quota > 0)
	hasSameEffect := a.Meta == b.Meta && a.NoBump == b.NoBump && a.Compare == b.Compare && a.CAS == b.CAS
	knowsSameValue := a.KnownBallot == b.KnownBallot && a.KnownEpoch == b.KnownEpoch
	return command.IsReadOnly(b) && knowsSameValue && hasSameRecord && hasSameOutput && hasSameEffect
}

// sharedGroup is the record of a group that a direct read has found. Each follower must look up its own key in it.
type sharedGroup struct {
	env    groupcmd.Env
	record kv.Item    // Its value is valid until the batch ends
	first  *kv.Result // Of the direct read; its access metadata describes the whole record
}

// newSharedGroup retains the record that the direct read t has found.
func newSharedGroup(env groupcmd.Env, record kv.Item, t *task) *sharedGroup {
	if t.op.NoValue {
		record.Value = bytes.Clone(record.Value) // The batch does not keep it
	}
	return &sharedGroup{env: env, record: record, first: t.result}
}

// serveRead sets the result of a plain read. It returns false if the read needs a round because it changes the
// record, for example by removing an expired member.
func (g *sharedGroup) serveRead(t *task) bool {
	effect := readFromGroup(g.env, g.record, t)
	if effect.Changed {
		*t.result = kv.Result{}
		return false
	}
	if t.op.NoValue {
		t.result.Item.Value = nil
	}
	t.result.Flushed = g.first.Flushed
	t.result.Hold = g.first.Hold
	t.result.Fetched = g.first.Fetched
	t.result.Accessed = g.first.Accessed
	return true
}
