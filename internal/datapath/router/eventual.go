package router

import (
	"errors"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// This file holds the rules of a fanout that apply only to always-writable keys.

// isFullEverywhere reports whether a full replica rejected operation i and next is not a replica.
// The fanout then returns that error, because a fallback node should coordinate a write only in place of
// unreachable replicas.
func (f *fanout) isFullEverywhere(top *topology.View, i int, next kv.NodeID) bool {
	if !errors.Is(f.batch.Results[i].Err, store.ErrFull) {
		return false
	}
	return !slices.Contains(top.Locate(&f.batch.Ops[i]).Route.Members, next)
}

// extendForFailover extends the deadline by half the timeout, once per batch, if the failed call
// has operations on always-writable keys. Detecting the failure may have used up the timeout.
func (f *fanout) extendForFailover(nc *nodeCall) {
	top := f.router.cfg.Topology()
	isEventual := func(i int) bool { return top.Locate(&f.batch.Ops[i]).IsEventual }
	if !f.extended && slices.ContainsFunc(nc.ops, isEventual) {
		f.deadline = f.deadline.Add(f.router.cfg.Timeout / 2)
		f.extended = true
	}
}

// attemptID returns the kv.Op.Attempt for the next attempt at operation i, or 0 if it needs none. All
// attempts at a set share a write ID, so that a retry can cancel the earlier ones (causal.Attempt).
// Only a plain set of an always-writable key gets one. Each router's write IDs start at a random number.
func (f *fanout) attemptID(top *topology.View, i int) uint64 {
	if op := &f.batch.Ops[i]; op.Kind != kv.Set || !needsDeadline(top, op) {
		return 0
	}
	if f.firstWrite == 0 { // Reserve one write ID for each operation of the batch
		n := uint64(len(f.batch.Ops))
		f.firstWrite = f.router.lastWriteID.Add(n) - n
	}
	return uint64(causal.NewAttempt(f.firstWrite+uint64(i), f.retries[i]))
}

// countRetry records that a node may have applied an operation that will be attempted again.
func (f *fanout) countRetry(i int) {
	if f.retries == nil {
		f.retries = map[int]uint8{}
	}
	f.retries[i]++ // At most maxPasses, so it fits
}
