package router

import (
	"bytes"
	"slices"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/hold"
)

// This file makes the writes of a batch with kv.InOrder become visible in order; see package hold. A hold begins
// after admission, so that no reader waits for a queued batch. It ends before Router.Do returns, because the caller
// may then wait for its client.

// runInOrder completes at least one pending operation of b.
func (r *Router) runInOrder(c *admission.Client, b *kv.Batch) {
	first, values := len(b.Results), len(b.Values)
	holds := r.admitBatch(c, b)
	if len(holds) > 0 && len(b.Parked) > 0 {
		r.repeatOvertaken(c, b, values)
	}
	for _, h := range holds {
		r.releaseHold(h, b, first)
	}
	// With either of these orders, the caller waits for the holds in the results itself.
	if b.Order != kv.CallerOrdered && b.Order != kv.CallerHolding {
		r.awaitHolds(b, first)
	}
}

// reserve acquires the memory for values of a known size. A batch under a hold overdraws the account, because stalled
// clients may have the memory, and readers wait for the hold.
func (r *Router) reserve(c *admission.Client, bytes int, isHolding bool) bool {
	gate := r.cfg.Gate
	if isHolding && gate.TryOverdraw(c, bytes) {
		return true
	}
	return gate.Reserve(c, bytes, admission.MaxWait(gate.Timeout()))
}

// isTouchingRead reports whether op is a read that changes at most the TTL or the right to recache. Such reads have
// no order among themselves, because any number of their values may wait for memory. A get with Vivify is not one,
// because it creates a missing item.
func isTouchingRead(op *kv.Op) bool { return op.Kind == kv.Get && !op.Vivify }

// isPendingWrite reports whether the ith pending operation of b is a write that has yet to run.
func isPendingWrite(b *kv.Batch, i int) bool {
	return !command.IsReadOnly(&b.Ops[len(b.Results)+i]) && (i >= len(b.Parked) || mustRepeat(b.Parked[i]))
}

// needsHold reports whether the writes among ops, the first pending operations of b, must be ordered and have more
// than one key.
func needsHold(b *kv.Batch, ops []kv.Op) bool {
	if b.Order != kv.InOrder || len(ops) == 1 {
		return false
	}
	var firstKey []byte
	hasSeveralKeys, hasOrder := false, false
	for i := 0; i < len(ops) && (!hasSeveralKeys || !hasOrder); i++ {
		if !isPendingWrite(b, i) {
			continue
		}
		if firstKey == nil {
			firstKey = ops[i].Key
		}
		hasSeveralKeys = hasSeveralKeys || !bytes.Equal(ops[i].Key, firstKey)
		hasOrder = hasOrder || !isTouchingRead(&ops[i])
	}
	return hasSeveralKeys && hasOrder
}

// deferBySize limits the values that a hold must keep in memory. If a read is deferred and a later write overtakes it,
// the read must be repeated before the hold ends, and the client cannot take its value until then.
//
// If that could happen to the pending operations of b, deferBySize looks up the sizes of those values, defers all
// operations instead of running them, and returns true. Each following pass reserves their memory before its hold
// begins, and covers only as many as fit.
func (r *Router) deferBySize(top *topology.View, b *kv.Batch) bool {
	ops := b.Ops[len(b.Results):]
	hasValues := slices.ContainsFunc(ops, func(op kv.Op) bool { return returnsValue(&op) })
	if !hasValues || !needsHold(b, ops) {
		return false
	}
	reads := slices.DeleteFunc(findOvertaken(ops, nil), func(i int) bool { return !returnsValue(&ops[i]) })
	if len(reads) == 0 {
		return false
	}
	var sizes kv.Batch
	for _, i := range reads { // The coordinator defers these reads, and reports their sizes
		*sizes.Add() = kv.Op{Key: ops[i].Key, Member: ops[i].Member, NoBump: true, Quota: 1}
	}
	r.routeOps(top, &sizes)
	b.Parked = slices.Repeat([]kv.Result{coordinator.DeferredResult(0)}, len(ops))
	for k, i := range reads {
		b.Parked[i].Size = sizes.Results[k].Size + countWritten(ops[:i], ops[i].Key)
	}
	return true
}

// countWritten returns the most that ops can add to the value of a key.
func countWritten(ops []kv.Op, key []byte) (n int) {
	for i := range ops {
		if bytes.Equal(ops[i].Key, key) {
			n += len(ops[i].Value)
		}
	}
	return n
}

// placeHold returns a hold on the pending writes before index end, or nil if they need none. It also returns the end
// of the operations that may run. If only some keys could be held, they end before the first write that is not held.
// One write can always run, because it needs no hold on its own.
func (r *Router) placeHold(top *topology.View, b *kv.Batch, end int) (*hold.Hold, int) {
	ops := b.Ops[len(b.Results):end]
	if !needsHold(b, ops) || r.cfg.Holds == nil {
		return nil, end
	}
	keys := make([]hold.Key, 0, len(ops))
	for i := range ops {
		if isPendingWrite(b, i) {
			keys = append(keys, hold.Locate(top, ops[i].Key, &ops[i].Placement))
		}
	}
	h, held := r.cfg.Holds.Place(top, keys)
	for i, writes := 0, 0; held < len(keys) && i < len(ops); i++ {
		if isPendingWrite(b, i) {
			writes++
		}
		if writes > max(held, 1) {
			return h, len(b.Results) + i
		}
	}
	return h, end
}

// findOvertaken returns the indexes of the parked results that must be repeated before their hold ends. They are the
// writes that precede a write which has run, and the earlier operations on their keys. held has the parked result of
// each operation. If it is nil, nothing has run yet, and findOvertaken returns every operation to which that could
// happen.
//
// The loop runs backwards. precedesTouch means that some write follows, and precedesWrite that one follows which is
// more than a touching read. A touching read is overtaken only by the latter.
func findOvertaken(ops []kv.Op, held []kv.Result) (indexes []int) {
	keys := map[string]bool{}
	precedesWrite, precedesTouch := false, false
	for i := range slices.Backward(ops) {
		op := &ops[i]
		isWrite := !command.IsReadOnly(op)
		isOvertaken := isWrite && (precedesWrite || (precedesTouch && !isTouchingRead(op)))
		switch {
		case (held == nil || mustRepeat(held[i])) && (isOvertaken || keys[string(op.Key)]):
			keys[string(op.Key)] = true
			indexes = append(indexes, i)
		case held != nil && held[i].Status == kv.Failed:
			continue
		}
		precedesTouch = precedesTouch || isWrite
		precedesWrite = precedesWrite || (isWrite && !isTouchingRead(op))
	}
	slices.Reverse(indexes)
	return indexes
}

// repeatOvertaken completes the operations of findOvertaken. The client cannot take their values in the meantime, so
// deferBySize has kept them within window, the limit on the values of one call. If other clients have just enlarged the
// values, the operations fail once those fill a quarter of the account. This call's values begin at b.Values[values].
func (r *Router) repeatOvertaken(c *admission.Client, b *kv.Batch, values int) {
	ops := b.Ops[len(b.Results):]
	indexes := findOvertaken(ops[:len(b.Parked)], b.Parked)
	rest := kv.Batch{Order: kv.CallerHolding, Sender: b.Sender}
	for _, i := range indexes {
		rest.Ops = append(rest.Ops, ops[i])
		rest.Parked = append(rest.Parked, b.Parked[i])
	}
	restClient := r.clients.Get().(*admission.Client)
	for next := 0; next < len(rest.Ops); {
		if int64(b.ParkedBytes()) > max(r.cfg.Gate.Memory.Size()/4, 2*window) {
			r.cfg.Gate.Clients.Reject(&rest, admission.ErrNoMemory)
		} else {
			r.admitBatch(restClient, &rest)
		}
		for ; next < len(rest.Results); next++ {
			b.Parked[indexes[next]] = rest.Results[next]
			copyValues(&b.Parked[indexes[next]], bytes.Clone)
		}
		rest.Values = rest.Values[:0]
		c.ChargeValues(len(b.Values) - values + b.ParkedBytes())
	}
	restClient.Reset()
	r.clients.Put(restClient)
	releaseResults(b, func(int) bool { return false })
}

// resultOf returns the result of operation i, which may be parked.
func resultOf(b *kv.Batch, i int) *kv.Result {
	if i < len(b.Results) {
		return &b.Results[i]
	}
	return &b.Parked[i-len(b.Results)]
}

// releaseHold ends a hold on the operations from index first on. Their results need not wait for that hold. If it may
// have been broken, the writes to strong keys are in doubt, because a reader may have seen them out of order.
func (r *Router) releaseHold(h *hold.Hold, b *kv.Batch, first int) {
	isIntact, tag := h.Release(), h.Tag()
	for i := first; i < len(b.Results)+len(b.Parked); i++ {
		op, res := &b.Ops[i], resultOf(b, i)
		if res.Hold == tag {
			res.Hold = 0
		}
		if isIntact || res.Err != nil || command.IsReadOnly(op) {
			continue
		}
		if !r.cfg.Topology().Locate(op).IsEventual {
			*res = kv.Result{Status: kv.InDoubt, Err: hold.ErrBroken}
		}
	}
}

// awaitHolds delays the results from index first on that may reveal a held write. The result of a plain set does not
// depend on the earlier value, so it reveals nothing.
func (r *Router) awaitHolds(b *kv.Batch, first int) {
	var indexes []int
	for i := first; i < len(b.Results)+len(b.Parked); i++ {
		res := resultOf(b, i)
		if res.Hold != 0 && res.Err == nil && !command.IsPlainSet(&b.Ops[i]) {
			indexes = append(indexes, i)
		}
		res.Hold = 0
	}
	if len(indexes) == 0 || r.cfg.Holds == nil {
		return
	}
	top := r.cfg.Topology()
	keys := make([]hold.Key, len(indexes))
	for k, i := range indexes {
		keys[k] = hold.Locate(top, b.Ops[i].Key, &b.Ops[i].Placement)
	}
	r.cfg.Holds.Await(top, keys, func(k int) {
		res := resultOf(b, indexes[k])
		*res = kv.Result{Status: kv.InDoubt, Err: hold.ErrHeld}
		if command.IsReadOnly(&b.Ops[indexes[k]]) {
			res.Status = kv.Failed
		}
	})
}

// tagResults adds this node's holds to results. The coordinator has added those of the other replicas.
func (d *Dispatcher) tagResults(ops []kv.Op, results []kv.Result) {
	top := d.Topology()
	for i := range results {
		if op := &ops[i]; !command.IsPlainSet(op) { // Its result reveals nothing
			top.Locate(op)
			results[i].Hold = hold.Merge(results[i].Hold, d.Holds.Lookup(op.Placement.Hash))
		}
	}
}
