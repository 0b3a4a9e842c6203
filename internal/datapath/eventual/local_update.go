package eventual

import (
	"errors"

	"unkai/internal/core/causal"
	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// A change of an always-writable key starts in this node's replica or hint store, and is then replicated.
// batch.runOps calls applyLocally for each operation in order, after any fetch from other nodes (fetch.go).
//
// Under the key lock, mutateRecord merges the fetched records into the local one. It adds the bucket's
// [kv.Watermark]. applyOp then applies the operation with a new dot.
//
// A write's causal context covers all of this node's dots whose counters are above Env.CompleteSince, because the
// local record includes every change that the node has made to the key since then. A corrupt record has lost those
// changes. The update then calls OnRecordsDropped, which raises CompleteSince, so that the write does not replace
// versions that it has never seen.

// applyLocally applies the operation to the local record, and then starts replication or read
// repair. It retries after a topology change, and after fetching the key because of a CAS mismatch
// or a corrupt record.
func (o *opState) applyLocally() {
	bt := o.batch
	if !o.fetched && command.IsReadOnly(o.op) && o.tryLocalRead() {
		return
	}
	for try := 0; ; try++ {
		req := bt.newRequest(o, 0)
		o.localReq, o.local = req, localPending
		req.Access = store.AccessTimeOf(o.op, bt.now)
		req.args.Mutate = o.mutateFn
		// A corrupt local record may be replaced only after another node has responded to a fetch.
		req.args.ReplaceCorrupt = o.countFetched() > 0
		// A merge of hints has a lower size limit (replica/sibling_limits.go). A write that supplies its own
		// siblings in op.Beside, as a restore does, keeps the full limit.
		req.args.MergesHints = len(o.op.Beside) == 0 && o.hasFetchedHint()
		// Update runs mutateRecord before it returns, unless it fails first. It returns true if the call has
		// completed, for example because it has failed or has nothing to store.
		if !o.localStore.Update(&req.Call) {
			break // Applied; replicate it while the fsync is pending
		}
		if req.Status == replica.OK {
			if o.needsFetchForCAS() && bt.fetchFromPeers(o) {
				// Another node may have the value that the CAS unique refers to.
				bt.awaitFetches(o)
				req.returnToPool()
				continue
			}
			bt.finishRequest(req)
			break
		}
		retry := try < maxRetries && o.prepareRetry(req)
		if !retry || o.result.Status != kv.Unanswered { // resolveRoute may have set ErrNotReplica
			bt.finishRequest(req)
			if command.IsReadOnly(o.op) && o.outcome.Result.Status != kv.Unanswered {
				o.publishResult() // The merged record could not be stored, but the read can return it
				o.local, o.err = localDurable, nil
			}
			return
		}
		req.returnToPool()
	}
	if o.err != nil {
		return // Nothing was written, though the call may still wait for the old record's fsync
	}
	o.publishResult()
	isFetchingRead := o.fetched && o.op.Kind == kv.Get && bt.purpose != forRepair
	if isFetchingRead && len(o.outcome.Record.Versions) > 1 {
		o.reportConflict(o.visibleSiblings())
	}
	switch {
	case o.written:
		o.replicateWrite()
	case o.fetched:
		o.readRepair()
	}
}

// prepareRetry tries to remove the cause of a failed local update, and reports whether to repeat the update.
func (o *opState) prepareRetry(req *request) bool {
	bt, c := o.batch, o.batch.coord
	switch {
	case req.Status == replica.Fenced:
		top := c.cfg.Topology()
		if top == bt.top {
			return false
		}
		bt.top = top
		c.observeOrder(top) // top may change the key's coordinator; see coordinator_order.go
		o.resolveRoute()
		return true
	case errors.Is(req.Err, store.ErrCorrupt) && !o.fetched:
		c.OnRecordsDropped(o.bucket)
		if !bt.fetchFromPeers(o) {
			return false
		}
		bt.awaitFetches(o)
		return true
	}
	return false
}

// needsFetchForCAS reports whether a compare-and-swap failed against the local record alone. A local key does not
// wait for other zones, so its client must read the key again.
func (o *opState) needsFetchForCAS() bool {
	status := o.outcome.Result.Status
	hasMismatch := o.op.Compare && (status == kv.Exists || status == kv.Miss)
	return hasMismatch && !o.fetched && !o.isLocal
}

// maxRetries limits the repetitions of a local update. Each new topology can cause one, so the limit ends
// the loop while the topology keeps changing.
const maxRetries = 8

// mutateRecord merges the fetched records into old and applies the operation. It runs under the key
// lock. It returns the new record and whether to store it, and reports a failure in o.err.
func (o *opState) mutateRecord(old causal.Record) (causal.Record, bool) {
	bt, c, req := o.batch, o.batch.coord, o.localReq
	if req.args.WasCorrupt { // The record had writes of this node that other nodes may still hold
		c.OnRecordsDropped(o.bucket)
	}
	record, watermark := old, o.localStore.Watermark(o.bucket)
	if o.fetched {
		record = o.receiver().MergeFetched(old, &o.peerRecords)
		if len(record.Versions) == 0 && !command.IsBlindWrite(o.op) && o.mayBeHiddenByCorruption() {
			o.err = errOnlyCorruptCopies
			return old, false
		}
	}
	// An empty record gets no watermark, because that would mark the key's older versions as deleted, although this
	// node may only have lost them.
	if len(record.Versions) > 0 {
		record = record.WithWatermark(watermark)
	}
	env := o.newEnv(&record)
	if bt.purpose == forRepair {
		o.outcome = causal.Outcome{Record: record, Result: kv.Result{Status: kv.OK}}
	} else if !o.applyOp(&env, &record) {
		return old, false
	}
	next := o.outcome.Record
	o.written = o.outcome.Changed
	// The corrupt record may be the newest copy, and its file may still be restored. A read or repair therefore
	// replaces it only after enough other replicas have responded.
	if req.args.WasCorrupt && !o.written && !o.isCoveredByPeers() {
		if bt.purpose == forRepair {
			o.err = errOnlyCorruptCopies
		}
		return old, false
	}
	o.updateAccess()
	// The merge may drop a peer's version and change just the causal context. Read repair needs that context
	// stored to remove the version from the peer.
	isDifferent := next.Digest() != old.Digest() || o.hasFetchedUnseenVersion(&old)
	return next, isDifferent && len(next.Versions) > 0
}

// newEnv returns the inputs for applying the operation to record. applyOp adds the dot.
// After the cluster has lost data, RecordsDeletes and ChangedSinceLoss keep the merge of a backup (op.UnlessDeleted)
// from restoring a key that was written, deleted or flushed since.
func (o *opState) newEnv(record *causal.Record) causal.Env {
	bt, c := o.batch, o.batch.coord
	env := causal.Env{
		Now:            bt.now,
		MaxValueLen:    c.cfg.MaxValue,
		Epoch:          o.route.Epoch,
		Flush:          bt.top.FlushOf(o.op.Key),
		Clock:          register.ClockCounter(c.cfg.WriteTime()),
		LacksLineages:  bt.top.FeatureLevel() < topology.LineageLevel,
		RecordsDeletes: bt.top.DataLoss.RecordsDeletes(o.bucket),
	}
	env.ChangedSinceLoss = o.op.UnlessDeleted && bt.top.IsChangedSinceLoss(o.op.Key, record.LastWriteEpoch())
	return env
}

// applyOp applies the operation to record with a new dot, and sets o.outcome. If it fails, it sets o.err and
// returns false.
func (o *opState) applyOp(env *causal.Env, record *causal.Record) bool {
	bt, c := o.batch, o.batch.coord
	// In both cases the router may already have retried the write on another node.
	isPastDeadline := o.op.Until != 0 && int64(coordinator.Uptime()) > o.op.Until
	if isPastDeadline || record.Seen.Cancels(causal.Attempt(o.op.Attempt)) {
		o.err = coordinator.ErrRequestExpired
		return false
	}
	// An overwrite in the hint store must also replace the versions that this node has already handed off.
	if o.localStore != c.cfg.Local && causal.Overwrites(o.op) {
		env.HandedOff = c.handedOff.lookUp(o.op.Key)
	}
	seen := max(record.MaxDot().Counter(), record.Seen.MaxCounter(), env.HandedOff.MaxCounter())
	env.Dot, env.CompleteSince = c.nextDot(
		o.bucket, o.localStore, bt.self.Seat, bt.now, seen, len(o.op.Beside), record.MayRenew(o.op, bt.now))
	o.outcome, o.scratch = env.Apply(*record, o.op, o.scratch[:0])
	if !o.outcome.Changed {
		return true
	}
	o.err = c.cfg.ReserveBallot(env.Dot) // Durably records that the dot may have been used
	return o.err == nil
}

// updateAccess reports the item's earlier access metadata in the result, and sets the metadata to store.
func (o *opState) updateAccess() {
	req := o.localReq
	req.Fetched, req.Accessed = req.Found.Fetched, req.Found.LastAccess
	res := &o.outcome.Result
	if !res.Created {
		res.Fetched, res.Accessed = req.Fetched, req.Accessed
	}
	if o.outcome.Replaced {
		req.Fetched, req.Accessed = false, 0
	}
	if a := store.AccessTimeOf(o.op, o.batch.now); a != store.NoAccess && res.Status == kv.OK {
		req.Fetched, req.Accessed = true, uint32(a)
	}
}
