package eventual

import (
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file reads a key's record from other nodes. The operation merges the fetched records into
// opState.peerRecords (op_state.go), and later into the local record (local_update.go).

// fetchFromPeers requests the key's record from the live replicas and fallback nodes. It reports
// whether any response is outstanding.
// It skips slow replicas, unless failed fetches leave too few others (slow_replicas.go). A batch for repair merges
// the replicas' records and applies no operation.
func (bt *batch) fetchFromPeers(o *opState) bool {
	c := bt.coord
	o.fetched = true
	c.counters.peerReads.Add(1)
	for _, id := range o.route.Members {
		if o.shouldFetchFrom(id) {
			bt.sendFetch(o, id)
		} else if c.isLivePeer(id) && bt.purpose != forRepair {
			o.skipped = append(o.skipped, id)
		}
	}
	o.fetchSkippedIfNeeded() // A fetch can fail before the loop reaches the slow replica
	if bt.purpose != forRepair {
		for _, id := range bt.top.Fallbacks(o.bucket, numFallbacks, c.isFastPeer) {
			bt.sendFetch(o, id)
		}
	}
	return o.pendingFetches > 0
}

func (bt *batch) sendFetch(o *opState, id kv.NodeID) {
	req := bt.newRequest(o, id)
	req.isFetch = true
	o.pendingFetches++
	if slices.Contains(o.route.Members, id) {
		o.replicaFetches++
	}
	bt.countFetches(id, 1)
	if bt.coord.cfg.Remote(id).Fetch(&req.Call) { // The call has already completed
		bt.finishRequest(req)
	}
}

func (o *opState) mergeFetched(req *request) {
	o.fetchResponses = append(o.fetchResponses, req)
	if req.Status != replica.OK {
		return
	}
	merged := &o.peerRecords.FromHints
	if slices.Contains(o.route.Members, req.to) {
		merged = &o.peerRecords.FromReplicas
	}
	if record, err := store.DecodeCausal(&req.Found.Record); err == nil {
		*merged = o.receiver().Merge(*merged, record)
	}
}

// receiver returns the state with which the operation merges fetched records.
func (o *opState) receiver() causal.Receiver {
	local := o.batch.coord.cfg.Local
	r := causal.Receiver{Promised: local.PromisedWatermark(o.bucket), Flush: o.batch.top.FlushOf(o.op.Key)}
	if o.localStore != nil {
		r.Watermark = o.localStore.Watermark(o.bucket)
	}
	return r
}

// countFetched returns the number of responses with status OK, even if mergeFetched could not decode them.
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
		return req.Status == replica.OK && len(req.Found.Record.CausalMeta) > 0 &&
			!slices.Contains(o.route.Members, req.to)
	})
}

var errOnlyCorruptCopies = fmt.Errorf("no intact replica has the key: %w", store.ErrCorrupt)

// mayBeHiddenByCorruption reports whether a key that no node has returned may still exist. Once a
// replica is corrupt, only all the other replicas together show that the key is absent.
func (o *opState) mayBeHiddenByCorruption() bool {
	corrupt, intact := o.localReq.args.WasCorrupt, 0
	if !corrupt && o.localStore == o.batch.coord.cfg.Local { // A fallback node uses its hint store instead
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
// local record. Until then, a read or repair must not overwrite that record: it may be the newest copy,
// and its data file may still be restored. CoveringReplicas is N-W+1, which intersects every write quorum.
func (o *opState) isCoveredByPeers() bool {
	others, intact := 0, 0
	for _, id := range o.route.CurrentReplicas() {
		if id == 0 || id == o.batch.coord.cfg.Self { // 0 is a retired seat, which has no node
			continue
		}
		others++
		isItsRecord := func(req *request) bool { return req.to == id && req.Status == replica.OK }
		if slices.ContainsFunc(o.fetchResponses, isItsRecord) {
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

// hasFetchedUnseenVersion reports whether another node holds a version that old's context lacks. The
// merge may drop that version because of a third node's context. The merged context must still be
// stored, or read repair could never remove the version from the node that holds it.
// The Promise field of an always-writable record holds its digest.
func (o *opState) hasFetchedUnseenVersion(old *causal.Record) bool {
	for _, req := range o.fetchResponses {
		if req.Status != replica.OK || uint64(req.Found.Record.Promise) == old.Digest() {
			continue
		}
		record, err := store.DecodeCausal(&req.Found.Record)
		isUnseen := func(v causal.Version) bool { return !old.Seen.Has(v.Dot) }
		if err == nil && slices.ContainsFunc(record.Versions, isUnseen) {
			return true
		}
	}
	return false
}
