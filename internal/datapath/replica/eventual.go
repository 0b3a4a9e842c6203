package replica

import (
	"errors"
	"fmt"

	"unkai/internal/base/atomicutil"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// This file changes always-writable records. The local coordinator calls Update. Other nodes send their records
// with Merge, and read this one with Fetch. The hint store is a second Local, which has r.hints set.

// CausalArgs holds the arguments of a Call for an always-writable key. Such keys need no Paxos
// promises, because any two records can be merged. See docs/decisions/always-writable-keys.md.
type CausalArgs struct {
	// Record is the input of Merge and the result of Update. It may alias the call's Buf.
	Record store.Record
	// UnchangedValue, unless it is zero, identifies the value that Record shares with the record it replaced.
	UnchangedValue Version
	// Reason is the cause of a Merge. For MergeRepair, Watermark is the replica's watermark at the
	// time of the comparison, as returned by Fetch.
	Reason    causal.MergeReason
	Watermark kv.Watermark
	// Relaxed means that enough other replicas have the record, so no client waits for this Merge.
	Relaxed bool
	// IsFromDroppedBucket means that this node moves the record from its replica to its hint store.
	IsFromDroppedBucket bool

	// Mutate returns the new record, or false to keep the stored one. It runs under the key lock
	// and must not block. If it is nil, Record is merged into the stored record.
	Mutate func(stored causal.Record) (causal.Record, bool)
	// MergesHints means that Mutate merges a hint of another node, so the size limit for hints applies.
	MergesHints bool
	// ReplaceCorrupt allows overwriting a corrupt record, because the caller has read the other
	// replicas. WasCorrupt reports that the record was corrupt.
	ReplaceCorrupt, WasCorrupt bool

	metaBuf []byte // Backs Record.CausalMeta
}

// Reset clears the arguments and results for another call. It keeps the buffer.
func (a *CausalArgs) Reset() { *a = CausalArgs{metaBuf: a.metaBuf} }

// Update applies c.Causal.Mutate to an always-writable key. It reports whether the call has
// completed; if not, c.Done is notified later. Unless the call fails, the change is applied and the
// key and value are copied before Update returns.
func (r *Local) Update(c *Call) bool { return r.retryOnConflict(c, (*Local).tryUpdate) }

// tryUpdate makes one attempt to mutate or merge an always-writable record, and reports whether the
// call has completed. Even if nothing changes, the call completes only once the record is durable.
func (r *Local) tryUpdate(c *Call) bool {
	l := r.lockKey(c)
	// If the key has become strong, a hint or repair succeeds without effect, whereas a new write fails.
	isReplay := c.Causal.Mutate == nil && c.Causal.Reason != causal.MergeWrite
	if !r.admitChange(c, topology.Eventual, isReplay) {
		l.Unlock()
		return true
	}
	args := c.Causal
	args.UnchangedValue = Version{}
	f, buf, err := r.engine.Get(c.Bucket, c.Hash, c.Key, c.Buf, c.Access)
	stored := causal.Record{}
	if err == nil {
		stored, err = store.DecodeCausal(&f.Record)
	}
	replacing := err != nil && args.ReplaceCorrupt && errors.Is(err, store.ErrCorrupt)
	args.WasCorrupt = replacing
	if replacing {
		f, stored = store.ReadResult{}, causal.Record{}
	} else if err != nil {
		_ = r.Corrupt.checkReplaceable(c, err) // Only marks the key
		l.Unlock()
		return c.completeWith(Failed, fmt.Errorf("update: %w", err))
	}
	c.Found, c.Buf = f, buf
	var next causal.Record
	var changed bool
	if args.Mutate != nil {
		next, changed = args.Mutate(stored)
	} else {
		next, changed, err = r.mergeIncoming(c, stored)
		if err != nil {
			l.Unlock()
			// ErrValueMissing means that the sender omitted a value that this replica lacks. It can resend the
			// value.
			if errors.Is(err, ErrValueMissing) {
				return c.completeWith(Failed, err)
			}
			return c.completeWith(Rejected, err)
		}
	}
	restoresRecord := replacing && len(next.Versions) > 0
	if !changed && !restoresRecord {
		args.Record = f.Record
		l.Unlock()
		if !f.Unsynced {
			c.Status = OK
			return true
		}
		return r.awaitDurable(c, (*writeCallback)(c))
	}
	args.Record, args.metaBuf = store.EncodeCausal(&next, args.metaBuf[:0])
	if len(next.Versions) > 1 {
		if err := r.admitSiblings(c, &stored, &next); err != nil {
			l.Unlock()
			return c.completeWith(Failed, err)
		}
		r.RecordSiblings(c, &next, &args.Record)
	}
	if r.hints != nil {
		if err := r.hints.admitHint(c); err != nil {
			l.Unlock()
			return c.completeWith(Failed, fmt.Errorf("store hints: %w", err))
		}
	}
	c.write = store.Write{
		Record:         args.Record,
		ReplaceCorrupt: replacing,
		LazySync:       args.Mutate == nil && args.Relaxed,
		Fetched:        c.Fetched,
		LastAccess:     c.Accessed,
	}
	if v := soleVersion(&next); !v.IsZero() && v == soleVersion(&stored) && !r.isKnownCorrupt(c) {
		args.UnchangedValue = v
		c.write.UseReserve = true // A touch adds no data
		c.write.KeepValue = true
		c.write.Record.Item.Value = nil
	}
	return r.writeAndUnlock(c, l, &f)
}

// Merge merges another node's record of an always-writable key. It completes like Update, and with
// Rejected if the record arrives too late.
func (r *Local) Merge(c *Call) bool {
	c.Causal.Mutate = nil
	// After a handoff, the sender deletes its hint, which may be the only fsynced copy. A replica therefore fsyncs the
	// record whatever its sync policy. A hint store need not, because its sender keeps its own copy.
	if c.Causal.Reason.NeedsSync() && r.hints == nil {
		return r.mergeAndSync(c)
	}
	return r.Update(c)
}

var errWriteTooLate = errors.New("the write arrived too late: a later delete may already have been purged")

// mergeIncoming merges the call's record with stored, and reports whether the result differs from stored.
func (r *Local) mergeIncoming(c *Call, stored causal.Record) (causal.Record, bool, error) {
	incoming, err := decodeIncoming(c, &stored)
	if err != nil {
		return stored, false, err
	}
	receiver := causal.Receiver{Watermark: r.engine.Watermark(c.Bucket), Promised: r.PromisedWatermark(c.Bucket)}
	receiver.IsHintStore = r.hints != nil
	needsFlush := len(stored.Versions) == 0 || stored.HasCounters() || incoming.HasCounters()
	if needsFlush { // FlushOf searches the flushed prefixes, so other merges skip it
		receiver.Flush = r.topology().FlushOf(c.Key)
	}
	in := causal.Incoming{Record: incoming, Reason: c.Causal.Reason, Compared: c.Causal.Watermark}
	next, ok := receiver.Receive(stored, in)
	if !ok {
		return stored, false, errWriteTooLate
	}
	return next, next.Digest() != stored.Digest(), nil
}

// Fetch is like Read for an always-writable key, and includes its siblings. The returned record is
// durable.
func (r *Local) Fetch(c *Call) bool {
	if c.Causal == nil {
		c.Causal = new(CausalArgs)
	}
	c.Causal.Watermark = r.engine.Watermark(c.Bucket) // Read before the record, because a purge follows the watermark
	c.NoValue = false
	return r.Read(c)
}

// PromiseWatermark makes the replica reject replicated writes that have nothing newer than w, until the process
// exits. Use WaitForInFlight to wait for merges in progress.
func (r *Local) PromiseWatermark(b kv.Bucket, w kv.Watermark) {
	atomicutil.StoreMax(&r.promisedWatermarks[b], uint64(kv.MakeBallot(w.Counter, w.Seat)))
}

// PromisedWatermark returns the highest watermark promised for a bucket.
func (r *Local) PromisedWatermark(b kv.Bucket) kv.Watermark {
	ballot := kv.Ballot(r.promisedWatermarks[b].Load())
	return kv.Watermark{Counter: ballot.Counter(), Seat: ballot.Seat()}
}

// Watermark returns the point up to which this replica has merged all writes to a bucket.
func (r *Local) Watermark(b kv.Bucket) kv.Watermark { return r.engine.Watermark(b) }

// SetWatermark records that all replicas of a bucket have merged the writes up to w. It never lowers the
// watermark, which stands in for the tombstones that have been purged below it.
func (r *Local) SetWatermark(b kv.Bucket, w kv.Watermark) error {
	isStored := func() bool {
		old := r.engine.Watermark(b)
		return w.Max(old) == old
	}
	if isStored() { // Repair calls this for each key, and need not wait for another bucket's fsync
		return nil
	}
	r.watermarkLock <- struct{}{}
	defer func() { <-r.watermarkLock }()
	if isStored() {
		return nil
	}
	if err := r.engine.SetWatermark(b, w); err != nil {
		return fmt.Errorf("store the watermark of bucket %d: %w", b, err)
	}
	r.Sweeps.RequestPurge(b) // Some tombstones may be purgeable now
	return nil
}
