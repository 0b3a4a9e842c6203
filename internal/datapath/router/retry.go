package router

import (
	"bytes"
	"errors"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
)

// This file decides whether a fanout sends an operation again. An operation that was not applied can go to another
// node. The router retries a write in doubt only if a second attempt is harmless, and otherwise reports the doubt
// to the client.

// isRetryable reports whether an operation that one node may have applied can be sent to another.
func isRetryable(top *topology.View, op *kv.Op) bool {
	switch {
	case command.IsReadOnly(op):
		return true
	case top.Locate(op).IsEventual:
		return needsDeadline(top, op)
	}
	return isAtMostOnce(top, op)
}

// needsDeadline reports whether op is a plain set or delete of an always-writable key. Such a write
// can be retried once the first node can no longer start it (deadline.go). The client is still waiting,
// so the retry may be ordered after other clients' writes.
func needsDeadline(top *topology.View, op *kv.Op) bool {
	isPlainWrite := (op.Kind == kv.Set || op.Kind == kv.Delete) && !op.Compare && !op.Invalidate
	return isPlainWrite && top.Locate(op).IsEventual
}

// isAtMostOnce reports whether op takes effect at most once, however often it is sent. That holds
// if it compares a CAS unique that a coordinator generated, because no later item has that unique.
func isAtMostOnce(top *topology.View, op *kv.Op) bool {
	switch op.Kind {
	case kv.Set, kv.Append, kv.Prepend, kv.Increment, kv.Decrement, kv.Delete:
		// With these options, a second attempt could still take effect. NewCAS lets the client choose the next unique,
		// Vivify creates a missing item, and Invalidate lets a set with an older unique store a stale value.
		isPlainSwap := op.Compare && op.NewCAS == 0 && !op.Vivify && !op.Invalidate
		return isPlainSwap && coordinator.IsGeneratedCAS(top, op.CAS)
	}
	return false
}

// handleResult records a node's result for operation i, and reports whether the operation must be
// sent again.
func (f *fanout) handleResult(i int, node kv.NodeID, res kv.Result) bool {
	op, top := &f.batch.Ops[i], f.router.cfg.Topology()
	original, wasInDoubt := f.inDoubt[i]
	if errors.Is(res.Err, coordinator.ErrRequestExpired) { // Retry on the same node, whose clock the router now knows
		f.batch.Results[i] = original // Unanswered, unless an earlier attempt is in doubt
		return true
	}
	if res.Status == kv.InDoubt && needsDeadline(top, op) {
		f.countRetry(i) // The retry gets a higher attempt number, so it supersedes this attempt
	}
	switch {
	case res.Status == kv.InDoubt && !wasInDoubt && isRetryable(top, op):
		if f.inDoubt == nil {
			f.inDoubt = map[int]kv.Result{}
		}
		f.inDoubt[i] = res
		// A deferred retry would count as failed, and leave the write in doubt. An operation without a quota is not
		// deferred, unless an earlier one on its key is, so those lose their quotas too.
		for j := range f.batch.Ops[:i+1] {
			if bytes.Equal(f.batch.Ops[j].Key, op.Key) {
				f.batch.Ops[j].Quota = 0
			}
		}
	case wasInDoubt && (res.Status == kv.Failed || res.Status == kv.InDoubt):
		// A failed retry leaves the first attempt in doubt.
		res = original
	case wasInDoubt && res.Status != kv.OK && isAtMostOnce(top, op):
		// The mismatch may be due to another write or to the first attempt.
		f.batch.Results[i] = original
		return false
	case !shouldReroute(&res):
		f.storeResult(i, res)
		return false
	}
	f.batch.Results[i] = res
	f.markTried(i, node)
	return true
}
