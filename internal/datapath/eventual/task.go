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

type task struct {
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
	fetched        bool
	peerRecord     causal.Record // Merge of the fetched records
	fetchResponses []*request
	pendingFetches int

	// The local read or update.
	local    localState
	err      error
	localReq *request
	outcome  causal.Outcome
	written  bool // The operation changed the record, so it must be replicated
	scratch  []byte
	mutateFn func(causal.Record) (causal.Record, bool) // t.mutateRecord, bound once

	pendingMerges    int            // Merges without a response
	acked            []unkai.NodeID // Nodes known to have the record
	pendingPreferred int            // The subset of pendingMerges for which isPreferred is true

	// See retry.go.
	newerEpoch unkai.Epoch    // The highest epoch with which another node has fenced a request
	retryTo    []unkai.NodeID // Replicas that may accept the merge shortly
}

type localState uint8

const (
	localIdle    localState = iota
	localPending            // Applied, but not durable yet
	localDurable
	localFailed
)

func newTask(bt *batch) *task {
	t := &task{batch: bt}
	t.mutateFn = t.mutateRecord
	return t
}

func (t *task) startOp(op *unkai.Op, result *unkai.Result) {
	t.reset()
	t.op, t.result = op, result
	t.resolveRoute()
}

// resolveRoute looks up the key's replicas and quorums, and selects the local store. A node that is
// not a replica fails the operation unless all replicas are unreachable.
func (t *task) resolveRoute() {
	bt, c := t.batch, t.batch.coord
	place := bt.top.Locate(t.op)
	t.hash, t.bucket, t.route = t.op.Placement.Hash, place.Bucket, place.Route
	t.readQuorum, t.writeQuorum = bt.top.QuorumOf(place.Namespace)
	t.home, t.isLocal = bt.top.HomeZone(place.Namespace), place.IsLocal()
	t.localStore, t.trustsLocalRecord = c.cfg.Local, !bt.allReplicas && t.canTrustLocalRecord()
	if slices.Contains(t.route.Members, c.cfg.Self) {
		return
	}
	t.localStore = nil
	if hints := c.hints.Load(); hints != nil {
		t.localStore = hints.Local
	}
	if t.localStore == nil || bt.allReplicas || slices.ContainsFunc(t.route.CurrentReplicas(), c.isLivePeer) {
		*t.result = unkai.Result{Status: unkai.Failed, Err: coordinator.ErrNotReplica}
	}
}

func (c *Coordinator) isLivePeer(id unkai.NodeID) bool {
	return id != 0 && id != c.cfg.Self && c.cfg.Alive(id)
}

// fetchFromPeers requests the key's record from the live replicas and fallback nodes. It reports
// whether any response is outstanding.
func (bt *batch) fetchFromPeers(t *task) bool {
	c := bt.coord
	t.fetched = true
	c.counters.peerReads.Add(1)
	for _, id := range t.route.Members {
		if t.shouldFetchFrom(id) {
			bt.sendFetch(t, id)
		}
	}
	if !bt.repairOnly {
		for _, id := range bt.top.Fallbacks(t.bucket, numFallbacks, c.isFastPeer) {
			bt.sendFetch(t, id)
		}
	}
	return t.pendingFetches > 0
}

func (bt *batch) sendFetch(t *task, id unkai.NodeID) {
	req := bt.newRequest(t, id)
	req.isFetch = true
	t.pendingFetches++
	bt.countFetches(id, 1)
	if bt.coord.cfg.Remote(id).Fetch(&req.Call) {
		bt.finishRequest(req)
	}
}

// handleResponse processes a completed request and reports whether the caller may return it to the
// pool.
func (t *task) handleResponse(req *request) bool {
	if req.Status == replica.Fenced && req.to != 0 && req.Epoch > t.route.Epoch {
		t.newerEpoch = max(t.newerEpoch, req.Epoch)
		t.batch.coord.cfg.OnNewerTopology(req.to)
	}
	switch {
	case req.isFetch:
		t.pendingFetches--
		t.batch.countFetches(req.to, -1)
		t.mergeFetched(req)
		return false
	case req.to != 0:
		t.pendingMerges--
		if req.isPreferred {
			t.pendingPreferred--
		}
		if req.Status == replica.OK {
			if !slices.Contains(t.acked, req.to) { // A former replica can also be a fallback node
				t.acked = append(t.acked, req.to)
			}
		} else if req.Status == replica.Rejected && req.args.Reason == replica.MergeWrite && !t.batch.draining {
			// The replica promised a watermark above this write. Resend it as a handoff, which is
			// safe because this node makes no promise while the operation runs.
			t.sendMerge(req.to, replica.MergeHandoff, unkai.Watermark{})
		} else if req.Status == replica.Fenced || t.batch.isStarting && !errors.Is(req.Err, store.ErrFull) {
			t.retryTo = append(t.retryTo, req.to)
		}
		return true
	}
	switch req.Status {
	case replica.OK:
		if t.local = localDurable; req.isLocalRead && t.result.Status == unkai.Unanswered {
			_ = t.setReadResult(req) // If the item has just expired, a sweep writes the tombstone
		}
	default:
		t.local, t.err = localFailed, req.Err
		if req.Status == replica.Fenced {
			t.err = coordinator.ErrNotReplica
		}
	}
	return false
}

func (t *task) mergeFetched(req *request) {
	t.fetchResponses = append(t.fetchResponses, req)
	if req.Status != replica.OK {
		return
	}
	if record, err := store.DecodeCausal(&req.Found.Record); err == nil {
		t.peerRecord = causal.Merge(t.peerRecord, record)
	}
}

// tryLocalRead serves a plain read from the local record. It returns false if the item has expired,
// which requires an update.
func (t *task) tryLocalRead() bool {
	bt := t.batch
	req := bt.newRequest(t, 0)
	t.localReq, t.local, req.isLocalRead, req.NoValue, req.Access = req, localPending, true, false, store.AccessTimeOf(t.op, bt.now)
	if !t.localStore.Read(&req.Call) {
		return true
	}
	if req.Status == replica.OK && !t.setReadResult(req) {
		req.returnToPool()
		t.localReq, t.local = nil, localIdle
		return false
	}
	bt.finishRequest(req)
	return true
}

// setReadResult sets the result of a plain read. It returns false if the read must change the item.
func (t *task) setReadResult(req *request) bool {
	rec, item := &req.Found.Record, unkai.Item{}
	flushed := sweep.IsFlushed(t.batch.top, t.op.Key, rec)
	switch {
	case req.Found.CausalMetaLen == 0 || rec.Tombstone || flushed:
	case causal.HasMultipleVersions(rec.CausalMeta):
		var err error
		if item, err = t.readWinner(rec); err != nil {
			t.err = err
			return true
		}
	default:
		item = rec.Item
	}
	out, _ := command.Env{Now: t.batch.now, MaxValueLen: t.batch.coord.cfg.MaxValue}.Apply(item, t.op, nil)
	t.outcome.Result = out.Result
	res := &t.outcome.Result
	res.Flushed = flushed && rec.Item.Exists()
	res.Fetched, res.Accessed = req.Found.Fetched, req.Found.LastAccess
	t.publishResult()
	return !out.Changed
}

// readWinner decodes a record with several versions, and returns the first sibling that is not flushed.
func (t *task) readWinner(rec *store.Record) (unkai.Item, error) {
	record, err := store.DecodeCausal(rec)
	if err != nil {
		return unkai.Item{}, err
	}
	t.outcome.Record = record
	t.localStore.RecordSiblings(&t.localReq.Call, &record, rec)
	siblings := record.Siblings(nil, t.batch.top.FlushOf(t.op.Key))
	if len(siblings) == 0 {
		return unkai.Item{}, nil
	}
	if c := t.batch.coord; len(siblings) > 1 {
		c.counters.siblingReads.Add(1)
		if c.cfg.OnConflict != nil {
			c.cfg.OnConflict(t.op.Key)
		}
	}
	return siblings[0], nil
}

// applyLocally applies the operation to the local record, and then starts replication or read
// repair. It retries after a topology change, and after fetching the key because of a CAS mismatch
// or a corrupt record.
func (t *task) applyLocally() {
	bt, c := t.batch, t.batch.coord
	if !t.fetched && command.IsReadOnly(t.op) && t.tryLocalRead() {
		return
	}
	for try := 0; ; try++ {
		req := bt.newRequest(t, 0)
		t.localReq, t.local = req, localPending
		req.args.Mutate, req.args.ReplaceCorrupt, req.Access = t.mutateFn, t.countFetched() > 0, store.AccessTimeOf(t.op, bt.now)
		req.args.MergesHints = len(t.op.Beside) == 0 && t.hasFetchedHint()
		if !t.localStore.Update(&req.Call) {
			break // Applied; replicate it while the fsync is pending
		}
		if req.Status == replica.OK {
			if t.needsFetchForCAS() && bt.fetchFromPeers(t) { // Another node may have the value that the CAS unique refers to
				bt.awaitFetches(t)
				req.returnToPool()
				continue
			}
			bt.finishRequest(req)
			break
		}
		retry := false
		switch {
		case try == maxRetries:
		case req.Status == replica.Fenced:
			if top := c.cfg.Topology(); top != bt.top {
				bt.top, retry = top, true
				c.observeOrder(top)
				t.resolveRoute()
			}
		case errors.Is(req.Err, store.ErrCorrupt) && !t.fetched:
			c.OnRecordsDropped(t.bucket)
			if retry = bt.fetchFromPeers(t); retry {
				bt.awaitFetches(t)
			}
		}
		if !retry || t.result.Status != unkai.Unanswered {
			bt.finishRequest(req)
			if command.IsReadOnly(t.op) && t.outcome.Result.Status != unkai.Unanswered {
				t.publishResult() // The merged record could not be stored, but the read can return it
				t.local, t.err = localDurable, nil
			}
			return
		}
		req.returnToPool()
	}
	if t.err != nil {
		return // Nothing was written, though a barrier may still be pending
	}
	t.publishResult()
	switch {
	case t.written:
		t.replicateWrite()
	case t.fetched:
		t.readRepair()
	}
}

// needsFetchForCAS reports whether a compare-and-swap failed against the local record alone. A local
// key does not wait for other zones, so its client must read the key again.
func (t *task) needsFetchForCAS() bool {
	s := t.outcome.Result.Status
	return t.op.Compare && !t.fetched && !t.isLocal && !t.batch.repairOnly && (s == unkai.Exists || s == unkai.Miss)
}

const maxRetries = 8

func (t *task) countFetched() (n int) {
	for _, req := range t.fetchResponses {
		if req.Status == replica.OK {
			n++
		}
	}
	return n
}

// hasFetchedHint reports whether a node that is not a replica has returned a record.
func (t *task) hasFetchedHint() bool {
	return slices.ContainsFunc(t.fetchResponses, func(req *request) bool {
		return req.Status == replica.OK && len(req.Found.Record.CausalMeta) > 0 && !slices.Contains(t.route.Members, req.to)
	})
}

var errOnlyCorruptCopies = fmt.Errorf("no intact replica has the key: %w", store.ErrCorrupt)

// mayBeHiddenByCorruption reports whether a key that no node has returned may still exist. Once a
// replica is corrupt, only all the other replicas together show that the key is absent.
func (t *task) mayBeHiddenByCorruption() bool {
	corrupt, intact := t.localReq.args.WasCorrupt, 0
	if !corrupt && t.localStore == t.batch.coord.cfg.Local {
		intact++
	}
	for _, req := range t.fetchResponses {
		switch {
		case !slices.Contains(t.route.Members, req.to):
		case req.Status == replica.OK:
			intact++
		case errors.Is(req.Err, store.ErrCorrupt):
			corrupt = true
		}
	}
	return corrupt && intact < max(1, len(t.route.Members)-1)
}

// isCoveredByPeers reports whether enough other replicas have responded to stand in for a corrupt
// local record. Until then, that record may be the newest copy, and its file may be put back.
func (t *task) isCoveredByPeers() bool {
	others, intact := 0, 0
	for _, id := range t.route.CurrentReplicas() {
		if id == 0 || id == t.batch.coord.cfg.Self {
			continue
		}
		others++
		if slices.ContainsFunc(t.fetchResponses, func(req *request) bool { return req.to == id && req.Status == replica.OK }) {
			intact++
		}
	}
	return intact >= min(others, t.batch.top.CoveringReplicas(t.bucket))
}

// awaitsFirstReplica reports whether the operation has asked other nodes, and no replica has
// responded yet.
func (t *task) awaitsFirstReplica() bool {
	return t.pendingFetches > 0 && !slices.ContainsFunc(t.fetchResponses, func(req *request) bool { return slices.Contains(t.route.Members, req.to) })
}

// mutateRecord merges the fetched records into old and applies the operation. It runs under the key
// lock. It returns the new record and whether to store it, and reports a failure in t.err.
func (t *task) mutateRecord(old causal.Record) (causal.Record, bool) {
	bt, c, req := t.batch, t.batch.coord, t.localReq
	if req.args.WasCorrupt { // The record had writes of this node that other nodes may still hold
		c.OnRecordsDropped(t.bucket)
	}
	record := old
	if t.fetched {
		record = causal.Merge(old, t.peerRecord)
		if len(record.Versions) == 0 && !command.IsBlindWrite(t.op) && t.mayBeHiddenByCorruption() {
			t.err = errOnlyCorruptCopies
			return old, false
		}
	}
	if len(record.Versions) > 0 { // An empty record may have been lost, not deleted
		record = record.WithWatermark(t.localStore.Watermark(t.bucket))
	}
	env := causal.Env{
		Now: bt.now, MaxValueLen: c.cfg.MaxValue, Epoch: t.route.Epoch, Flush: bt.top.FlushOf(t.op.Key),
		Stable:           t.canSkipFetch() && !t.isLocal && c.watch.stable.Load(),
		RecordsRemovals:  bt.top.SupportsRemovals(),
		StartsAnyCounter: bt.top.SupportsCounterStarts(),
		RecordsDeletes:   bt.top.DataLoss.RecordsDeletes(t.bucket),
	}
	env.ChangedSinceLoss = t.op.UnlessDeleted && bt.top.IsChangedSinceLoss(t.op.Key, record.LastWriteEpoch())
	if bt.top.SupportsVersionStamps() {
		env.Clock = register.ClockCounter(c.cfg.WriteTime())
	}
	if !t.batch.repairOnly {
		if deadline := t.op.Until; deadline != 0 && int64(coordinator.Uptime()) > deadline || record.Seen.Cancels(causal.Attempt(t.op.Attempt)) {
			t.err = coordinator.ErrRequestExpired
			return old, false
		}
		if t.localStore != c.cfg.Local && causal.Overwrites(t.op) {
			env.HandedOff = c.handedOff.lookUp(t.op.Key)
		}
		seen := max(record.MaxDot().Counter(), record.Seen.MaxCounter(), env.HandedOff.MaxCounter())
		env.Dot, env.CompleteSince = c.nextDot(t.bucket, t.localStore, bt.self.Seat, bt.now, seen, len(t.op.Beside))
		if t.outcome, t.scratch = env.Apply(record, t.op, t.scratch[:0]); t.outcome.Changed {
			if t.err = c.cfg.ReserveBallot(env.Dot); t.err != nil {
				return old, false
			}
		}
	} else {
		t.outcome = causal.Outcome{Record: record, Result: unkai.Result{Status: unkai.OK}}
	}
	next := t.outcome.Record
	t.written = t.outcome.Changed
	if req.args.WasCorrupt && !t.written && !t.isCoveredByPeers() {
		if bt.repairOnly {
			t.err = errOnlyCorruptCopies
		}
		return old, false
	}
	// Carry over or update the access metadata.
	req.Fetched, req.Accessed = req.Found.Fetched, req.Found.LastAccess
	res := &t.outcome.Result
	if !res.Created {
		res.Fetched, res.Accessed = req.Fetched, req.Accessed
	}
	if t.outcome.Replaced {
		req.Fetched, req.Accessed = false, 0
	}
	if a := store.AccessTimeOf(t.op, bt.now); a != store.NoAccess && res.Status == unkai.OK {
		req.Fetched, req.Accessed = true, uint32(a)
	}
	return next, (next.Digest() != old.Digest() || t.hasFetchedUnseenVersion(&old)) && len(next.Versions) > 0
}

// hasFetchedUnseenVersion reports whether another node holds a version that old's context lacks. The
// merge may drop that version because of a third node's context. The merged context must still be
// stored, or read repair could never remove the version from the node that holds it.
func (t *task) hasFetchedUnseenVersion(old *causal.Record) bool {
	for _, req := range t.fetchResponses {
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
func (t *task) publishResult() {
	*t.result = t.outcome.Result
	v := t.result.Item.Value
	t.result.Item.Value = nil
	if t.op.Kind != unkai.Get || t.op.NoValue {
		return
	}
	t.result.Item.Value = t.batch.client.Keep(v)
	if t.result.Status != unkai.OK || !t.wantsSiblings() {
		return
	}
	if siblings := t.outcome.Record.Siblings(nil, t.batch.top.FlushOf(t.op.Key)); len(siblings) > 1 {
		t.result.Siblings = siblings[1:] // The first is the item itself
		for i := range t.result.Siblings {
			it := &t.result.Siblings[i]
			if !t.op.Kept {
				_, it.Value = terms.SplitRawValue(it.Value)
			}
			it.Value = t.batch.client.Keep(it.Value)
		}
	}
}

func (t *task) wantsSiblings() bool {
	ns := t.batch.top.Locate(t.op).Namespace
	return t.op.Siblings || ns != nil && ns.Siblings && !t.op.Meta
}

func (t *task) replicateWrite() {
	for _, id := range t.route.Members {
		if t.batch.coord.isLivePeer(id) {
			t.sendMerge(id, replica.MergeWrite, unkai.Watermark{})
		} else if t.batch.isStarting && id != 0 && id != t.batch.coord.cfg.Self {
			t.retryTo = append(t.retryTo, id)
		}
	}
}

// sendMerge sends the local record to a node.
func (t *task) sendMerge(id unkai.NodeID, reason replica.MergeReason, watermark unkai.Watermark) {
	bt := t.batch
	req := bt.newRequest(t, id)
	req.args.Record, req.args.Reason, req.args.Watermark = t.localReq.args.Record, reason, watermark
	req.args.Relaxed = reason == replica.MergeWrite && t.writeQuorum <= 1 && !bt.repairOnly && !bt.allReplicas // The local copy satisfies W=1
	req.Optional = !bt.repairOnly && t.canAvoid(id, t.writeQuorum)
	t.pendingMerges++
	if req.isPreferred = t.isPreferred(id); req.isPreferred {
		t.pendingPreferred++
		req.args.Relaxed = false
	}
	if reason == replica.MergeWrite && !req.isPreferred && t.mayOmitValue() {
		req.OmitValue(t.localReq.args.UnchangedValue)
	}
	if bt.coord.cfg.Remote(id).Merge(&req.Call) && !req.tryResendWithValue() {
		bt.finishRequest(req)
	}
}

// countCopies returns the number of nodes known to have the new record.
func (t *task) countCopies() int {
	n := len(t.acked)
	if t.local == localDurable {
		n++
	}
	return n
}

// shouldWait reports whether the operation needs a response that is still outstanding.
func (t *task) shouldWait() bool {
	if (t.batch.repairOnly || t.batch.allReplicas) && t.pendingMerges > 0 {
		return true
	}
	return t.local == localPending || t.written && t.local != localFailed && (t.pendingPreferred > 0 || t.pendingMerges > 0 && t.countCopies() < t.writeQuorum)
}

// sendHints sends the record to one fallback node for each copy missing from the write quorum.
func (t *task) sendHints() {
	c := t.batch.coord
	missing := t.writeQuorum - t.countCopies()
	if !t.written || t.local == localFailed || missing <= 0 {
		return
	}
	for _, id := range t.batch.top.Fallbacks(t.bucket, missing, c.isLivePeer) {
		t.sendMerge(id, replica.MergeHandoff, unkai.Watermark{})
		c.counters.hinted.Add(1)
	}
}

// setFinalStatus turns the result into Failed or InDoubt if the local read or update did not
// succeed.
func (t *task) setFinalStatus() {
	c := t.batch.coord
	switch {
	case t.err != nil && t.local != localFailed:
		*t.result = unkai.Result{Status: unkai.Failed, Err: coordinator.WrapTooFewReplicas(t.err)}
	case t.localReq == nil || command.IsReadOnly(t.op) && t.local != localFailed && t.result.Status != unkai.Unanswered:
	case t.local == localDurable:
		if !t.batch.repairOnly && t.written && t.countCopies() < t.writeQuorum {
			c.counters.underReplicated.Add(1)
		}
	case t.local == localPending && command.IsReadOnly(t.op):
		*t.result = unkai.Result{Status: unkai.Failed, Err: coordinator.WrapTooFewReplicas(errStoreTimeout)}
	case t.local == localPending:
		*t.result = unkai.Result{Status: unkai.InDoubt, Err: errStoreTimeout}
	case t.result.Status == unkai.Unanswered || !t.written: // Nothing was applied
		*t.result = unkai.Result{Status: unkai.Failed, Err: coordinator.WrapTooFewReplicas(t.err)}
	default:
		*t.result = unkai.Result{Status: unkai.InDoubt, Err: t.err}
	}
}

// errStoreTimeout means that the local store did not confirm durability in time.
var errStoreTimeout = errors.New("the local store timed out")

func (t *task) reset() {
	if t.op == nil {
		return
	}
	for _, req := range t.fetchResponses {
		req.returnToPool()
	}
	if t.localReq != nil && t.local != localPending { // OnCallDone releases a pending request
		t.localReq.returnToPool()
	}
	if cap(t.scratch) > maxPooledBuffer {
		t.scratch = nil
	}
	*t = task{batch: t.batch, mutateFn: t.mutateFn, fetchResponses: t.fetchResponses[:0], acked: t.acked[:0], scratch: t.scratch[:0]}
}
