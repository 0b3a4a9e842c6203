package eventual

import (
	"errors"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// opState is the state of one operation while batch.runOps runs it. Only the batch's goroutine accesses it.
// The main steps are:
//
//  1. resolveRoute selects the local store. If needed, fetchFromPeers requests other nodes' records (fetch.go).
//  2. applyLocally reads or updates the local record (local_read.go, local_update.go).
//  3. replicateWrite and sendHints send the new record to other nodes (replicate.go).
//  4. setFinalStatus replaces the result if the local store has failed.
type opState struct {
	batch                   *batch
	op                      *kv.Op
	result                  *kv.Result
	bucket                  kv.Bucket
	hash                    uint64
	route                   *topology.Route
	readQuorum, writeQuorum int
	localStore              *replica.Local // This node's replica or hint store
	home                    string         // The key's home zone, or ""
	isLocal                 bool           // The namespace has a coordinator in each zone
	trustsLocalRecord       bool           // See canTrustLocalRecord

	// Fetches from other nodes.
	fetched        bool // The operation has tried to fetch its key
	peerRecords    causal.Fetched
	fetchResponses []*request // Including failures; reset returns them to the pool
	pendingFetches int        // Fetches without a response
	replicaFetches int        // Fetches sent to replicas, as opposed to fallback nodes

	// The local read or update.
	local    localState
	err      error // Why the local read or update failed, or mutateRecord refused the operation
	localReq *request
	outcome  causal.Outcome // Of the last read or mutateRecord
	written  bool           // The operation changed the record, so it must be replicated
	scratch  []byte
	mutateFn func(causal.Record) (causal.Record, bool) // o.mutateRecord, bound once

	pendingMerges    int         // Merges without a response
	acked            []kv.NodeID // Nodes known to have the record
	pendingPreferred int         // The subset of pendingMerges for which isPreferred is true

	// See slow_replicas.go.
	skipped           []kv.NodeID // Slow replicas that were sent no fetch
	dropped           []kv.NodeID // Slow replicas whose optional merge has failed
	needsSlowReplicas bool        // No further merge is optional
	mergesSent        bool        // replicateWrite has sent all its merges
	mergesOverdue     bool        // The wait for the replicas has ended

	// See retry.go.
	newerEpoch kv.Epoch    // The highest epoch with which another node has fenced a request
	retryTo    []kv.NodeID // Replicas that may accept the merge shortly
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

func (o *opState) startOp(op *kv.Op, result *kv.Result) {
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
	o.trustsLocalRecord = bt.purpose != forPrefixDelete && o.canTrustLocalRecord()
	o.localStore = c.cfg.Local
	if slices.Contains(o.route.Members, c.cfg.Self) {
		return
	}
	o.localStore = nil
	if hints := c.hints.Load(); hints != nil && !bt.top.IsDrained(c.cfg.Self) {
		o.localStore = hints.Local
	}
	if o.localStore == nil || bt.purpose == forPrefixDelete ||
		slices.ContainsFunc(o.route.CurrentReplicas(), c.isLivePeer) {
		*o.result = kv.Result{Status: kv.Failed, Err: coordinator.ErrNotReplica}
	}
}

func (c *Coordinator) isLivePeer(id kv.NodeID) bool {
	return id != c.cfg.Self && c.cfg.Peers.Load().IsUp(id)
}

// handleResponse processes a completed request and reports whether the caller may return it to the pool. That holds
// only for a merge, because the operation keeps its fetches and its local request until reset. req.to is 0 for a
// request to the local store.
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
		if req.isLocalRead && o.result.Status == kv.Unanswered {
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

// setFinalStatus turns the result into Failed or InDoubt if the local read or update did not
// succeed.
// An error that matches coordinator.ErrTooFewReplicas makes the router try another node.
func (o *opState) setFinalStatus() {
	c := o.batch.coord
	switch {
	case o.err != nil && o.local != localFailed: // The store worked, but the operation was refused or could not decode
		*o.result = kv.Result{Status: kv.Failed, Err: coordinator.WrapTooFewReplicas(o.err)}
	case o.localReq == nil: // resolveRoute has already failed the operation
	case command.IsReadOnly(o.op) && o.local != localFailed && o.result.Status != kv.Unanswered:
		// The read has its result.
	case o.local == localDurable:
		// The key is always-writable, so a durable local write succeeds even with fewer than W copies.
		if o.batch.purpose != forRepair && o.written && o.countCopies() < o.writeQuorum {
			c.counters.underReplicated.Add(1)
		}
	case o.local == localPending && command.IsReadOnly(o.op):
		*o.result = kv.Result{Status: kv.Failed, Err: coordinator.WrapTooFewReplicas(errStoreTimeout)}
	case o.local == localPending:
		*o.result = kv.Result{Status: kv.InDoubt, Err: errStoreTimeout}
	case o.written && o.localReq.Status == replica.Unknown: // The fsync may have failed before Update returned
		*o.result = kv.Result{Status: kv.InDoubt, Err: o.err}
	case o.result.Status == kv.Unanswered || !o.written: // Nothing was applied
		*o.result = kv.Result{Status: kv.Failed, Err: coordinator.WrapTooFewReplicas(o.err)}
	default:
		*o.result = kv.Result{Status: kv.InDoubt, Err: o.err}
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
	*o = opState{
		batch:          o.batch,
		mutateFn:       o.mutateFn,
		fetchResponses: o.fetchResponses[:0],
		acked:          o.acked[:0],
		skipped:        o.skipped[:0],
		scratch:        o.scratch[:0],
	}
}
