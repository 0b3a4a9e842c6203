package eventual

import (
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/command"
	"unkai/internal/core/register"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// opState is the state of one operation while batch.runOps runs it. Only the batch's goroutine accesses it.
// The main steps are:
//
//  1. resolveRoute selects the local store, and fetchFromPeers requests the other nodes' records.
//  2. applyLocally reads or updates the local record. An update calls mutateRecord under the key lock.
//  3. replicateWrite and sendHints send the new record to other nodes.
//  4. setFinalStatus replaces the result if the local store has failed.
//
// A fetch reads another node's record, and a merge sends it the local one. A dot identifies one change of a key. A
// fallback node stores hints for unreachable replicas. A watermark is a counter below which all replicas have
// merged all writes (watermark.go). A node fences a request by rejecting its topology epoch.
type opState struct {
	batch                   *batch
	op                      *unkai.Op
	result                  *unkai.Result
	bucket                  unkai.Bucket
	hash                    uint64
	route                   *topology.Route
	readQuorum, writeQuorum int
	localStore              *replica.Local // This node's replica or hint store
	home                    string         // The key's home zone, or ""
	isLocal                 bool           // The namespace has a coordinator in each zone
	trustsLocalRecord       bool           // See canTrustLocalRecord

	// Fetches from other nodes.
	fetched        bool          // The operation has tried to fetch its key
	peerRecord     causal.Record // Merge of the fetched records
	fetchResponses []*request    // Including failures; reset returns them to the pool
	pendingFetches int           // Fetches without a response
	replicaFetches int           // Fetches sent to replicas, as opposed to fallback nodes

	// The local read or update.
	local    localState
	err      error // Why the local read or update failed, or mutateRecord refused the operation
	localReq *request
	outcome  causal.Outcome // Of the last read or mutateRecord
	written  bool           // The operation changed the record, so it must be replicated
	scratch  []byte
	mutateFn func(causal.Record) (causal.Record, bool) // o.mutateRecord, bound once

	pendingMerges    int            // Merges without a response
	acked            []unkai.NodeID // Nodes known to have the record
	pendingPreferred int            // The subset of pendingMerges for which isPreferred is true

	// See slow_replicas.go.
	skipped           []unkai.NodeID // Slow replicas that were sent no fetch
	dropped           []unkai.NodeID // Slow replicas whose optional merge has failed
	needsSlowReplicas bool           // No further merge is optional
	mergesSent        bool           // replicateWrite has sent all its merges
	mergesOverdue     bool           // The wait for the replicas has ended

	// See retry.go.
	newerEpoch unkai.Epoch    // The highest epoch with which another node has fenced a request
	retryTo    []unkai.NodeID // Replicas that may accept the merge shortly
}

// localState is the progress of an operation's request to the local store.
type localState uint8

const (
	localIdle    localState = iota
	localPending            // Applied, but not durable yet
	localDurable
	localFailed
)

func newOpState(bt *batch) *opState {
	o := &opState{batch: bt}
	o.mutateFn = o.mutateRecord
	return o
}

func (o *opState) startOp(op *unkai.Op, result *unkai.Result) {
	o.reset()
	o.op, o.result = op, result
	o.resolveRoute()
}

// resolveRoute looks up the key's replicas and quorums, and selects the local store. A node that is
// not a replica fails the operation unless all replicas are unreachable and it can store hints.
func (o *opState) resolveRoute() {
	bt, c := o.batch, o.batch.coord
	place := bt.top.Locate(o.op)
	o.hash = o.op.Placement.Hash
	o.bucket = place.Bucket
	o.route = place.Route
	o.readQuorum, o.writeQuorum = bt.top.QuorumOf(place.Namespace)
	o.home = bt.top.HomeZone(place.Namespace)
	o.isLocal = place.IsLocal()
	o.trustsLocalRecord = !bt.allReplicas && o.canTrustLocalRecord()
	o.localStore = c.cfg.Local
	if slices.Contains(o.route.Members, c.cfg.Self) {
		return
	}
	o.localStore = nil
	if hints := c.hints.Load(); hints != nil && !bt.top.IsDrained(c.cfg.Self) {
		o.localStore = hints.Local
	}
	if o.localStore == nil || bt.allReplicas || slices.ContainsFunc(o.route.CurrentReplicas(), c.isLivePeer) {
		*o.result = unkai.Result{Status: unkai.Failed, Err: coordinator.ErrNotReplica}
	}
}

func (c *Coordinator) isLivePeer(id unkai.NodeID) bool {
	return id != 0 && id != c.cfg.Self && c.cfg.Alive(id)
}

// fetchFromPeers requests the key's record from the live replicas and fallback nodes. It reports
// whether any response is outstanding.
func (bt *batch) fetchFromPeers(o *opState) bool {
	c := bt.coord
	o.fetched = true
	c.counters.peerReads.Add(1)
	for _, id := range o.route.Members {
		if o.shouldFetchFrom(id) {
			bt.sendFetch(o, id)
		} else if c.isLivePeer(id) && !bt.repairOnly {
			o.skipped = append(o.skipped, id)
		}
	}
	o.fetchSkippedIfNeeded() // A fetch can fail before the loop reaches the slow replica
	if !bt.repairOnly {
		for _, id := range bt.top.Fallbacks(o.bucket, numFallbacks, c.isFastPeer) {
			bt.sendFetch(o, id)
		}
	}
	return o.pendingFetches > 0
}

func (bt *batch) sendFetch(o *opState, id unkai.NodeID) {
	req := bt.newRequest(o, id)
	req.isFetch = true
	o.pendingFetches++
	if slices.Contains(o.route.Members, id) {
		o.replicaFetches++
	}
	bt.countFetches(id, 1)
	if bt.coord.cfg.Remote(id).Fetch(&req.Call) {
		bt.finishRequest(req)
	}
}

// handleResponse processes a completed request and reports whether the caller may return it to the
// pool.
func (o *opState) handleResponse(req *request) bool {
	if req.Status == replica.Fenced && req.to != 0 && req.Epoch > o.route.Epoch {
		o.newerEpoch = max(o.newerEpoch, req.Epoch)
		o.batch.coord.cfg.OnNewerTopology(req.to)
	}
	switch {
	case req.isFetch:
		o.pendingFetches--
		o.batch.countFetches(req.to, -1)
		o.mergeFetched(req)
		o.fetchSkippedIfNeeded()
		return false
	case req.to != 0:
		o.handleMergeResponse(req)
		return true
	}
	switch req.Status {
	case replica.OK:
		o.local = localDurable
		if req.isLocalRead && o.result.Status == unkai.Unanswered {
			_ = o.setReadResult(req) // If the item has just expired, a sweep writes the tombstone
		}
	default:
		o.local = localFailed
		o.err = req.Err
		if req.Status == replica.Fenced {
			o.err = coordinator.ErrNotReplica
		}
	}
	return false
}

// handleMergeResponse counts a node's copy, or arranges to send the record again.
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
	case req.Status == replica.Rejected && req.args.Reason == replica.MergeWrite && !o.batch.draining:
		// The replica promised a watermark above this write. Resend it as a handoff, which is
		// safe because this node makes no promise while the operation runs.
		o.sendMerge(req.to, replica.MergeHandoff, unkai.Watermark{})
	case req.Status == replica.Failed && req.Optional:
		o.dropped = append(o.dropped, req.to)
	case req.Status == replica.Fenced, o.batch.isStarting && !errors.Is(req.Err, store.ErrFull):
		o.retryTo = append(o.retryTo, req.to)
	}
	o.repeatDroppedMergesIfNeeded()
}

func (o *opState) mergeFetched(req *request) {
	o.fetchResponses = append(o.fetchResponses, req)
	if req.Status != replica.OK {
		return
	}
	if record, err := store.DecodeCausal(&req.Found.Record); err == nil {
		o.peerRecord = causal.Merge(o.peerRecord, record)
	}
}

// tryLocalRead serves a plain read from the local record. It returns false if the item has expired,
// which requires an update.
func (o *opState) tryLocalRead() bool {
	bt := o.batch
	req := bt.newRequest(o, 0)
	req.isLocalRead = true
	req.Access = store.AccessTimeOf(o.op, bt.now)
	o.localReq = req
	o.local = localPending
	if !o.localStore.Read(&req.Call) {
		return true
	}
	if req.Status == replica.OK && !o.setReadResult(req) {
		req.returnToPool()
		o.localReq, o.local = nil, localIdle
		return false
	}
	bt.finishRequest(req)
	return true
}

// setReadResult sets the result of a plain read. It returns false if the read must change the item.
func (o *opState) setReadResult(req *request) bool {
	rec, item := &req.Found.Record, unkai.Item{}
	flushed := sweep.IsFlushed(o.batch.top, o.op.Key, rec)
	switch {
	case req.Found.CausalMetaLen == 0 || rec.Tombstone || flushed:
	case causal.HasMultipleVersions(rec.CausalMeta):
		var err error
		if item, err = o.readWinner(rec); err != nil {
			o.err = err
			return true
		}
	default:
		item = rec.Item
	}
	out, _ := command.Env{Now: o.batch.now, MaxValueLen: o.batch.coord.cfg.MaxValue}.Apply(item, o.op, nil)
	o.outcome.Result = out.Result
	res := &o.outcome.Result
	res.Flushed = flushed && rec.Item.Exists()
	res.Fetched, res.Accessed = req.Found.Fetched, req.Found.LastAccess
	o.publishResult()
	return !out.Changed
}

// readWinner decodes a record with several versions, and returns the first sibling that is not flushed.
func (o *opState) readWinner(rec *store.Record) (unkai.Item, error) {
	record, err := store.DecodeCausal(rec)
	if err != nil {
		return unkai.Item{}, err
	}
	o.outcome.Record = record
	o.localStore.RecordSiblings(&o.localReq.Call, &record, rec)
	siblings := record.Siblings(nil, o.batch.top.FlushOf(o.op.Key))
	if len(siblings) == 0 {
		return unkai.Item{}, nil
	}
	if c := o.batch.coord; len(siblings) > 1 {
		c.counters.siblingReads.Add(1)
		if c.cfg.OnConflict != nil {
			c.cfg.OnConflict(o.op.Key)
		}
	}
	return siblings[0], nil
}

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
		req.args.ReplaceCorrupt = o.countFetched() > 0
		req.args.MergesHints = len(o.op.Beside) == 0 && o.hasFetchedHint()
		if !o.localStore.Update(&req.Call) {
			break // Applied; replicate it while the fsync is pending
		}
		if req.Status == replica.OK {
			if o.needsFetchForCAS() && bt.fetchFromPeers(o) { // Another node may have the value that the CAS unique refers to
				bt.awaitFetches(o)
				req.returnToPool()
				continue
			}
			bt.finishRequest(req)
			break
		}
		retry := try < maxRetries && o.prepareRetry(req)
		if !retry || o.result.Status != unkai.Unanswered {
			bt.finishRequest(req)
			if command.IsReadOnly(o.op) && o.outcome.Result.Status != unkai.Unanswered {
				o.publishResult() // The merged record could not be stored, but the read can return it
				o.local, o.err = localDurable, nil
			}
			return
		}
		req.returnToPool()
	}
	if o.err != nil {
		return // Nothing was written, though a barrier may still be pending
	}
	o.publishResult()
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
		c.observeOrder(top)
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

// needsFetchForCAS reports whether a compare-and-swap failed against the local record alone. A local
// key does not wait for other zones, so its client must read the key again.
func (o *opState) needsFetchForCAS() bool {
	status := o.outcome.Result.Status
	hasMismatch := o.op.Compare && (status == unkai.Exists || status == unkai.Miss)
	return hasMismatch && !o.fetched && !o.isLocal && !o.batch.repairOnly
}

// maxRetries limits the repetitions of a local update. Each new topology can cause one, so the limit ends
// the loop while the topology keeps changing.
const maxRetries = 8

// countFetched returns the number of successful fetches.
func (o *opState) countFetched() (n int) {
	for _, req := range o.fetchResponses {
		if req.Status == replica.OK {
			n++
		}
	}
	return n
}

// hasFetchedHint reports whether a node that is not a replica has returned a record.
func (o *opState) hasFetchedHint() bool {
	return slices.ContainsFunc(o.fetchResponses, func(req *request) bool {
		return req.Status == replica.OK && len(req.Found.Record.CausalMeta) > 0 && !slices.Contains(o.route.Members, req.to)
	})
}

var errOnlyCorruptCopies = fmt.Errorf("no intact replica has the key: %w", store.ErrCorrupt)

// mayBeHiddenByCorruption reports whether a key that no node has returned may still exist. Once a
// replica is corrupt, only all the other replicas together show that the key is absent.
func (o *opState) mayBeHiddenByCorruption() bool {
	corrupt, intact := o.localReq.args.WasCorrupt, 0
	if !corrupt && o.localStore == o.batch.coord.cfg.Local {
		intact++
	}
	for _, req := range o.fetchResponses {
		switch {
		case !slices.Contains(o.route.Members, req.to):
		case req.Status == replica.OK:
			intact++
		case errors.Is(req.Err, store.ErrCorrupt):
			corrupt = true
		}
	}
	return corrupt && intact < max(1, len(o.route.Members)-1)
}

// isCoveredByPeers reports whether enough other replicas have responded to stand in for a corrupt
// local record. Until then, that record may be the newest copy, and its file may be put back.
func (o *opState) isCoveredByPeers() bool {
	others, intact := 0, 0
	for _, id := range o.route.CurrentReplicas() {
		if id == 0 || id == o.batch.coord.cfg.Self {
			continue
		}
		others++
		if slices.ContainsFunc(o.fetchResponses, func(req *request) bool { return req.to == id && req.Status == replica.OK }) {
			intact++
		}
	}
	return intact >= min(others, o.batch.top.CoveringReplicas(o.bucket))
}

// awaitsFirstReplica reports whether a fetch is pending, and no replica has returned its record yet. The wait
// also ends if all replicas have failed, or if one has another topology. A newer one restarts the operation.
// An older one is normal during a change, and must not make operations wait for a stalled replica.
func (o *opState) awaitsFirstReplica() bool {
	failed := 0
	for _, req := range o.fetchResponses {
		if !slices.Contains(o.route.Members, req.to) {
			continue
		}
		if req.Status == replica.OK || req.Status == replica.Fenced || o.newerEpoch != 0 {
			return false
		}
		failed++
	}
	haveAllFailed := failed > 0 && failed == o.replicaFetches
	return o.pendingFetches > 0 && !haveAllFailed
}

// mutateRecord merges the fetched records into old and applies the operation. It runs under the key
// lock. It returns the new record and whether to store it, and reports a failure in o.err.
func (o *opState) mutateRecord(old causal.Record) (causal.Record, bool) {
	bt, c, req := o.batch, o.batch.coord, o.localReq
	if req.args.WasCorrupt { // The record had writes of this node that other nodes may still hold
		c.OnRecordsDropped(o.bucket)
	}
	record := old
	if o.fetched {
		record = causal.Merge(old, o.peerRecord)
		if len(record.Versions) == 0 && !command.IsBlindWrite(o.op) && o.mayBeHiddenByCorruption() {
			o.err = errOnlyCorruptCopies
			return old, false
		}
	}
	if len(record.Versions) > 0 { // An empty record may have been lost, not deleted
		record = record.WithWatermark(o.localStore.Watermark(o.bucket))
	}
	env := o.newEnv(&record)
	if bt.repairOnly {
		o.outcome = causal.Outcome{Record: record, Result: unkai.Result{Status: unkai.OK}}
	} else if !o.applyOp(&env, &record) {
		return old, false
	}
	next := o.outcome.Record
	o.written = o.outcome.Changed
	if req.args.WasCorrupt && !o.written && !o.isCoveredByPeers() {
		if bt.repairOnly {
			o.err = errOnlyCorruptCopies
		}
		return old, false
	}
	o.updateAccess()
	isDifferent := next.Digest() != old.Digest() || o.hasFetchedUnseenVersion(&old)
	return next, isDifferent && len(next.Versions) > 0
}

// newEnv returns the inputs for applying the operation to record. applyOp adds the dot.
func (o *opState) newEnv(record *causal.Record) causal.Env {
	bt, c := o.batch, o.batch.coord
	env := causal.Env{
		Now:              bt.now,
		MaxValueLen:      c.cfg.MaxValue,
		Epoch:            o.route.Epoch,
		Flush:            bt.top.FlushOf(o.op.Key),
		Stable:           o.canSkipFetch() && !o.isLocal && c.watch.stable.Load(),
		RecordsRemovals:  bt.top.SupportsRemovals(),
		StartsAnyCounter: bt.top.SupportsCounterStarts(),
		RecordsDeletes:   bt.top.DataLoss.RecordsDeletes(o.bucket),
	}
	env.ChangedSinceLoss = o.op.UnlessDeleted && bt.top.IsChangedSinceLoss(o.op.Key, record.LastWriteEpoch())
	if bt.top.SupportsVersionStamps() {
		env.Clock = register.ClockCounter(c.cfg.WriteTime())
	}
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
	if o.localStore != c.cfg.Local && causal.Overwrites(o.op) {
		env.HandedOff = c.handedOff.lookUp(o.op.Key)
	}
	seen := max(record.MaxDot().Counter(), record.Seen.MaxCounter(), env.HandedOff.MaxCounter())
	env.Dot, env.CompleteSince = c.nextDot(o.bucket, o.localStore, bt.self.Seat, bt.now, seen, len(o.op.Beside))
	o.outcome, o.scratch = env.Apply(*record, o.op, o.scratch[:0])
	if !o.outcome.Changed {
		return true
	}
	o.err = c.cfg.ReserveBallot(env.Dot)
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
	if a := store.AccessTimeOf(o.op, o.batch.now); a != store.NoAccess && res.Status == unkai.OK {
		req.Fetched, req.Accessed = true, uint32(a)
	}
}

// hasFetchedUnseenVersion reports whether another node holds a version that old's context lacks. The
// merge may drop that version because of a third node's context. The merged context must still be
// stored, or read repair could never remove the version from the node that holds it.
func (o *opState) hasFetchedUnseenVersion(old *causal.Record) bool {
	for _, req := range o.fetchResponses {
		if req.Status != replica.OK || uint64(req.Found.Record.Promise) == old.Digest() {
			continue
		}
		record, err := store.DecodeCausal(&req.Found.Record)
		if err == nil && slices.ContainsFunc(record.Versions, func(v causal.Version) bool { return !old.Seen.Has(v.Dot) }) {
			return true
		}
	}
	return false
}

// publishResult copies the outcome to the operation's result. It copies the values of a Get into
// the batch's memory.
func (o *opState) publishResult() {
	*o.result = o.outcome.Result
	v := o.result.Item.Value
	o.result.Item.Value = nil
	if o.op.Kind != unkai.Get || o.op.NoValue {
		return
	}
	o.result.Item.Value = o.batch.client.Keep(v)
	if o.result.Status != unkai.OK || !o.wantsSiblings() {
		return
	}
	if siblings := o.outcome.Record.Siblings(nil, o.batch.top.FlushOf(o.op.Key)); len(siblings) > 1 {
		o.result.Siblings = siblings[1:] // The first is the item itself
		for i := range o.result.Siblings {
			it := &o.result.Siblings[i]
			if !o.op.Kept {
				_, it.Value = terms.SplitRawValue(it.Value)
			}
			it.Value = o.batch.client.Keep(it.Value)
		}
	}
}

// wantsSiblings reports whether a read returns all siblings, because the operation or its namespace asks for them.
func (o *opState) wantsSiblings() bool {
	ns := o.batch.top.Locate(o.op).Namespace
	isDefault := ns != nil && ns.Siblings && !o.op.Meta
	return o.op.Siblings || isDefault
}

// replicateWrite sends the new record to the live replicas.
func (o *opState) replicateWrite() {
	for _, id := range o.route.Members {
		if o.batch.coord.isLivePeer(id) {
			o.sendMerge(id, replica.MergeWrite, unkai.Watermark{})
		} else if o.batch.isStarting && id != 0 && id != o.batch.coord.cfg.Self {
			o.retryTo = append(o.retryTo, id)
		}
	}
	o.mergesSent = true
	o.repeatDroppedMergesIfNeeded()
}

// sendMerge sends the local record to a node.
func (o *opState) sendMerge(id unkai.NodeID, reason replica.MergeReason, watermark unkai.Watermark) {
	bt := o.batch
	req := bt.newRequest(o, id)
	req.args.Record = o.localReq.args.Record
	req.args.Reason = reason
	req.args.Watermark = watermark
	isLocalCopyEnough := o.writeQuorum <= 1 && !bt.repairOnly && !bt.allReplicas
	req.args.Relaxed = reason == replica.MergeWrite && isLocalCopyEnough
	req.Optional = !bt.repairOnly && !o.needsSlowReplicas && o.canAvoid(id, o.writeQuorum)
	o.pendingMerges++
	req.isPreferred = o.isPreferred(id)
	if req.isPreferred {
		o.pendingPreferred++
		req.args.Relaxed = false
	}
	if reason == replica.MergeWrite && !req.isPreferred && o.mayOmitValue() {
		req.OmitValue(o.localReq.args.UnchangedValue)
	}
	if bt.coord.cfg.Remote(id).Merge(&req.Call) && !req.tryResendWithValue() {
		bt.finishRequest(req)
	}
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
func (o *opState) shouldWait() bool {
	if (o.batch.repairOnly || o.batch.allReplicas) && o.pendingMerges > 0 {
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
	storesHints := func(id unkai.NodeID) bool { return c.isLivePeer(id) && !top.IsDrained(id) }
	fallbacks := top.Fallbacks(o.bucket, missing, storesHints)
	for _, id := range fallbacks {
		o.sendMerge(id, replica.MergeHandoff, unkai.Watermark{})
		c.counters.hinted.Add(1)
	}
	o.mergesOverdue = true
	o.repeatDroppedMergesIfNeeded()
}

// setFinalStatus turns the result into Failed or InDoubt if the local read or update did not
// succeed.
func (o *opState) setFinalStatus() {
	c := o.batch.coord
	switch {
	case o.err != nil && o.local != localFailed:
		*o.result = unkai.Result{Status: unkai.Failed, Err: coordinator.WrapTooFewReplicas(o.err)}
	case o.localReq == nil: // resolveRoute has already failed the operation
	case command.IsReadOnly(o.op) && o.local != localFailed && o.result.Status != unkai.Unanswered: // The read has its result
	case o.local == localDurable:
		if !o.batch.repairOnly && o.written && o.countCopies() < o.writeQuorum {
			c.counters.underReplicated.Add(1)
		}
	case o.local == localPending && command.IsReadOnly(o.op):
		*o.result = unkai.Result{Status: unkai.Failed, Err: coordinator.WrapTooFewReplicas(errStoreTimeout)}
	case o.local == localPending:
		*o.result = unkai.Result{Status: unkai.InDoubt, Err: errStoreTimeout}
	case o.result.Status == unkai.Unanswered || !o.written: // Nothing was applied
		*o.result = unkai.Result{Status: unkai.Failed, Err: coordinator.WrapTooFewReplicas(o.err)}
	default:
		*o.result = unkai.Result{Status: unkai.InDoubt, Err: o.err}
	}
}

// errStoreTimeout means that the local store did not confirm durability in time.
var errStoreTimeout = errors.New("the local store timed out")

// reset returns the requests to the pool, and clears everything but the buffers.
func (o *opState) reset() {
	if o.op == nil {
		return
	}
	for _, req := range o.fetchResponses {
		req.returnToPool()
	}
	if o.localReq != nil && o.local != localPending { // OnCallDone releases a pending request
		o.localReq.returnToPool()
	}
	if cap(o.scratch) > maxPooledBuffer {
		o.scratch = nil
	}
	*o = opState{batch: o.batch, mutateFn: o.mutateFn, fetchResponses: o.fetchResponses[:0], acked: o.acked[:0], skipped: o.skipped[:0], scratch: o.scratch[:0]}
}
