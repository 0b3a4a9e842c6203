package eventual

import (
	"errors"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file sends an operation's record to other nodes, and counts the copies.
//
// A merge to a slow replica can be optional, and is dropped if it fails (slow_replicas.go).

// replicateWrite sends the new record to the live replicas.
// On a node that has just started (isStarting), a replica that appears to be down may only lack a connection.
// awaitMerges resends the record to the replicas in retryTo while the write has fewer than W copies.
func (o *opState) replicateWrite() {
	for _, id := range o.route.Members {
		if o.batch.coord.isLivePeer(id) {
			o.sendMerge(id, causal.MergeWrite, kv.Watermark{})
		} else if o.batch.isStarting && id != 0 && id != o.batch.coord.cfg.Self {
			o.retryTo = append(o.retryTo, id)
		}
	}
	o.mergesSent = true
	o.repeatDroppedMergesIfNeeded()
}

// sendMerge sends the local record to a node.
func (o *opState) sendMerge(id kv.NodeID, reason causal.MergeReason, watermark kv.Watermark) {
	bt := o.batch
	req := bt.newRequest(o, id)
	req.args.Record = o.localReq.args.Record
	req.args.Reason = reason
	req.args.Watermark = watermark
	isLocalCopyEnough := o.writeQuorum <= 1 && bt.purpose == forClient
	req.args.Relaxed = reason == causal.MergeWrite && isLocalCopyEnough // The receiver may delay its fsync
	req.Optional = bt.purpose != forRepair && !o.needsSlowReplicas && o.isOptional(id, o.writeQuorum, 0)
	o.pendingMerges++
	req.isPreferred = o.isPreferred(id)
	if req.isPreferred {
		o.pendingPreferred++
		req.args.Relaxed = false
	}
	if reason == causal.MergeWrite && !req.isPreferred && o.mayOmitValue() {
		req.OmitValue(o.localReq.args.UnchangedValue)
	}
	if bt.coord.cfg.Remote(id).Merge(&req.Call) && !req.tryResendWithValue() {
		bt.finishRequest(req)
	}
}

// handleMergeResponse counts a node's copy, or arranges to send the record again. A draining batch is abandoning
// its requests, and must not send new ones.
func (o *opState) handleMergeResponse(req *request) {
	o.pendingMerges--
	if req.isPreferred {
		o.pendingPreferred--
	}
	switch {
	case req.Status == replica.OK:
		if !slices.Contains(o.acked, req.to) { // A former replica can also be a fallback node
			o.acked = append(o.acked, req.to)
		}
	case req.Status == replica.Rejected && req.args.Reason == causal.MergeWrite && !o.batch.draining:
		// The replica promised a watermark above this write. Resend it as a handoff, which skips that check.
		// This is safe because the watermark also needs this node's promise, and HandlePromise waits for the
		// running batches.
		o.sendMerge(req.to, causal.MergeHandoff, kv.Watermark{})
	case req.Status == replica.Failed && req.Optional:
		o.dropped = append(o.dropped, req.to)
	case req.Status == replica.Fenced, o.batch.isStarting && !errors.Is(req.Err, store.ErrFull):
		o.retryTo = append(o.retryTo, req.to)
	}
	o.repeatDroppedMergesIfNeeded()
}

// countCopies returns the number of nodes known to have the new record.
func (o *opState) countCopies() int {
	n := len(o.acked)
	if o.local == localDurable {
		n++
	}
	return n
}

// shouldWait reports whether the operation needs a response that is still outstanding.
// A repair (EnsureReplicated) and a prefix delete (DeleteEverywhere) wait for every merge. A client's write waits for W
// copies, and also for the preferred replicas. Routers choose those before this node, so one of them may serve the next
// read from its own copy.
func (o *opState) shouldWait() bool {
	if o.batch.purpose != forClient && o.pendingMerges > 0 {
		return true
	}
	if o.local == localPending {
		return true
	}
	if !o.hasLocalWrite() {
		return false
	}
	awaitsQuorum := o.pendingMerges > 0 && o.countCopies() < o.writeQuorum
	return o.pendingPreferred > 0 || awaitsQuorum
}

// hasLocalWrite reports whether the operation has changed the record, and the local store has not failed.
func (o *opState) hasLocalWrite() bool { return o.written && o.local != localFailed }

// sendHints sends the record to one fallback node for each copy missing from the write quorum. The write
// no longer relies on its pending merges, so sendHints also repeats the dropped ones.
func (o *opState) sendHints() {
	c := o.batch.coord
	missing := o.writeQuorum - o.countCopies()
	if !o.hasLocalWrite() || missing <= 0 {
		return
	}
	top := o.batch.top
	storesHints := func(id kv.NodeID) bool { return c.isLivePeer(id) && !top.IsDrained(id) }
	fallbacks := top.Fallbacks(o.bucket, missing, storesHints)
	for _, id := range fallbacks {
		o.sendMerge(id, causal.MergeHandoff, kv.Watermark{})
		c.counters.hinted.Add(1)
	}
	o.mergesOverdue = true
	o.repeatDroppedMergesIfNeeded()
}
