package limits

import (
	"errors"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/command"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// This file applies the namespace limits to the batches that this node coordinates. A write that lacks space asks
// Limiter.Run to free some, waits for its next pass, and is retried.

// Coordinator runs all operations of a batch that have no result yet.
type Coordinator interface{ Do(*kv.Batch) }

// maxWait limits how long a batch waits for space. It is well below the time within which a
// forwarded write must start.
// A write that still lacks space then fails with an error that matches store.ErrFull.
const maxWait = 250 * time.Millisecond

// Wrap returns a coordinator that runs operations on next and enforces the limits.
func (l *Limiter) Wrap(next Coordinator) Coordinator { return &limitedCoordinator{l, next} }

// limitedCoordinator is the part of the limiter that runs in the goroutines of writers.
type limitedCoordinator struct {
	*Limiter
	next Coordinator
}

// Do implements Coordinator. If space is short, it runs the batch in parts, delays them, and retries the rejected
// writes.
func (c *limitedCoordinator) Do(b *kv.Batch) {
	if !c.currentPlan().hasLimits {
		c.next.Do(b)
		return
	}
	b.Run(c.runPart)
}

// runPart runs as many of the pending operations as may claim space together.
func (c *limitedCoordinator) runPart(b *kv.Batch) {
	p := c.currentPlan()
	first := len(b.Results)
	pending := b.Ops[first:]
	growth, cacheGrowth, tight := c.attachLimits(p, pending)
	part := pending
	if tight {
		part = part[:countUntilKeyRepeats(part)]
	}
	part = part[:c.countConcurrentWrites(p, part)]
	if len(part) < len(pending) { // A later part is charged for the remaining operations.
		growth, cacheGrowth, _ = c.attachLimits(p, part)
	}
	var deadline time.Time
	c.paceWrites(p, growth, cacheGrowth, &deadline)
	b.WithPrefix(first+len(part), c.next.Do)
	c.handleRejections(p, b, first, &deadline)
	growth, cacheGrowth = findExcessGrowth(p, part, b.Results[first:])
	c.paceWrites(p, growth, cacheGrowth, &deadline)
	for i := range pending {
		pending[i].Limits = nil
	}
}

// paceWrites slows a batch down to the pace of eviction.
func (l *Limiter) paceWrites(p *plan, growth, cacheGrowth int64, deadline *time.Time) {
	if delay := l.backpressure.reserveDelay(cacheGrowth); delay > 0 {
		if deadline.IsZero() {
			*deadline = time.Now().Add(maxWait)
		}
		time.Sleep(min(delay, time.Until(*deadline)))
	}
	if growth > 0 && len(p.caches) > 0 {
		l.waitForAllowance(growth, deadline)
	}
}

// findExcessGrowth returns what programs have added to the store and to its caches beyond maxGrowth, which is only an
// estimate for them. The Result.Size of a program is the number of bytes by which its value has grown.
func findExcessGrowth(p *plan, ops []kv.Op, results []kv.Result) (growth, cacheGrowth int64) {
	for i := range ops {
		op := &ops[i]
		if op.Kind != kv.Program || results[i].Status != kv.OK {
			continue
		}
		excess := max(int64(results[i].Size)-maxGrowth(op), 0)
		growth += excess
		if ns := p.top.Locate(op).Namespace; hasLimits(ns) && ns.Evict {
			cacheGrowth += excess
		}
	}
	return growth, cacheGrowth
}

// attachLimits sets Op.Limits where it is needed. It returns the most that ops can add to the store
// and to its caches, and whether some of them may be rejected for lack of space.
// The wrapped coordinator consults Op.Limits when it applies a write, and rejects growth that does not fit.
func (l *Limiter) attachLimits(p *plan, ops []kv.Op) (growth, cacheGrowth int64, tight bool) {
	for i := range ops {
		op := &ops[i]
		if command.IsReadOnly(op) {
			continue
		}
		growth += maxGrowth(op)
		ns := p.top.Locate(op).Namespace
		if !hasLimits(ns) {
			continue
		}
		if ns.Evict {
			cacheGrowth += maxGrowth(op)
		}
		op.Limits = &p.limits[op.Placement.Namespace-1] // Locate has stored 1 + the index of the namespace
		if ns.MaxBytes == 0 || maxGrowth(op) == 0 {
			continue
		}
		used, share := l.measure(p.top, ns)
		tight = tight || used+growth > share
		if ns.Evict && used+growth > fraction(share, namespaceHigh) {
			l.wake.Notify()
		}
	}
	mayFillStore := growth > 0 && l.isStoreTight.Load()
	return growth, cacheGrowth, tight || mayFillStore
}

// concurrentGrowthDivisor gives the part of a node's share that one batch may always write at once. A
// smaller part would serialize the overwrites of a full namespace.
const concurrentGrowthDivisor = 50

// countConcurrentWrites returns how many of ops, at least one, may run before their namespaces are measured
// again. A write counts only once it is stored, so writes that run together all claim the same free space.
// So do those of the other replicas. A cache needs no such limit, because it evicts any excess.
func (l *Limiter) countConcurrentWrites(p *plan, ops []kv.Op) int {
	var measured *topology.Namespace
	var growth, allowed int64
	for i := range ops {
		op := &ops[i]
		if op.Limits == nil || maxGrowth(op) == 0 {
			continue
		}
		ns := p.top.Locate(op).Namespace
		if ns.MaxBytes == 0 || ns.Evict {
			continue
		}
		if ns != measured {
			used, share := l.measure(p.top, ns)
			replicas, _, _ := p.top.Quorum()
			measured = ns
			allowed = max((share-used)/int64(replicas), share/concurrentGrowthDivisor)
		}
		isFirst := growth == 0
		growth += maxGrowth(op)
		if op.Kind == kv.Program { // A short script can write a value as large as its quota
			growth += int64(op.Quota)
		}
		if growth > allowed && !isFirst {
			return i
		}
	}
	return len(ops)
}

// maxGrowth returns the most that op can add to the size of its namespace.
func maxGrowth(op *kv.Op) int64 {
	const maxDigits = 20 // Of a uint64
	switch op.Kind {
	case kv.Touch, kv.Delete:
		return 0
	case kv.Increment, kv.Decrement:
		return int64(len(op.Key) + maxDigits)
	case kv.Program: // An estimate. The round checks the real size.
		return int64(len(op.Key) + len(op.Value))
	case kv.Get:
		if !op.Vivify {
			return 0
		}
	default:
	}
	n := len(op.Key) + len(op.Value)
	for i := range op.Beside { // Siblings that the write stores along with Value
		n += len(op.Beside[i].Value)
	}
	return int64(n)
}

// countUntilKeyRepeats returns how many of ops precede the first one that follows a growing write to
// the same key. A rejected write among them can be retried without reordering the key's operations.
func countUntilKeyRepeats(ops []kv.Op) int {
	if len(ops) == 1 {
		return 1
	}
	written := map[string]bool{}
	for i := range ops {
		if written[string(ops[i].Key)] {
			return i
		}
		if maxGrowth(&ops[i]) > 0 {
			written[string(ops[i].Key)] = true
		}
	}
	return len(ops)
}

// waitForAllowance slows writers down to the pace of eviction when the store is nearly full. A pass
// overwrites the allowance (trimStore), so a writer that has waited is charged again.
func (l *Limiter) waitForAllowance(growth int64, deadline *time.Time) {
	for {
		available := l.allowance.Add(-growth) + growth // Before this charge
		if available > 0 || !l.waitForPass(deadline) {
			return
		}
	}
}

// waitForPass waits for the end of a pass that starts after the call. It returns false at the
// deadline, which it sets if it is zero.
func (l *Limiter) waitForPass(deadline *time.Time) bool {
	if deadline.IsZero() {
		*deadline = time.Now().Add(maxWait)
	}
	done := *l.nextPass.Load()
	l.wake.Notify()
	return wait.Receive(done, time.Until(*deadline))
}

// handleRejections retries the writes that lacked space for as long as passes free some. It then
// removes the old values of the sets that remain rejected (command.RemoveOldValue).
func (c *limitedCoordinator) handleRejections(p *plan, b *kv.Batch, first int, deadline *time.Time) {
	rejected := findRejections(b, first)
	for len(rejected) > 0 {
		var retry []int
		for _, r := range rejected {
			res := &b.Results[r.index]
			if r.isLast && res.Status == kv.Failed && c.requestSpace(p, &b.Ops[r.index], res.Err) {
				retry = append(retry, r.index)
			}
		}
		if len(retry) == 0 || !c.waitForPass(deadline) {
			break
		}
		var again kv.Batch
		for _, i := range retry {
			*again.Add() = b.Ops[i]
		}
		c.next.Do(&again)
		for j, i := range retry {
			// The result of a get that creates an item may point into again.Values, which is never reused.
			b.Results[i] = again.Results[j]
		}
		rejected = findRejections(b, first)
	}
	var removals kv.Batch
	for _, r := range rejected {
		c.recordFailure(p.top, b.Results[r.index].Err)
		if op := &b.Ops[r.index]; command.IsPlainSet(op) && !r.isOverwritten && p.top.IsEvictable(op.Key) {
			removal := removals.Add()
			*removal = command.RemoveOldValue(op.Key)
			removal.Member = op.Member
			removal.Limits = op.Limits
		}
	}
	if len(removals.Ops) > 0 {
		c.next.Do(&removals)
	}
}

// rejection is an operation that failed for lack of space.
type rejection struct {
	index         int
	isLast        bool // No later operation of the batch has the same key
	isOverwritten bool // A later set, add or replace of the key has succeeded
}

// lacksSpace reports whether a write did not fit into the store, its namespace or its group.
func lacksSpace(err error) bool {
	return errors.Is(err, store.ErrFull) || errors.Is(err, hashtag.ErrTooLarge)
}

// findRejections returns the rejections from index first on, last one first.
func findRejections(b *kv.Batch, first int) (out []rejection) {
	isRejected := func(i int) bool { return b.Results[i].Err != nil && lacksSpace(b.Results[i].Err) }
	for first < len(b.Results) && !isRejected(first) {
		first++
	}
	if first == len(b.Results) {
		return nil
	}
	type clientKey struct{ record, member string }
	repeated := map[string]bool{} // The record of each later operation
	overwritten := map[clientKey]bool{}
	for i := len(b.Results) - 1; i >= first; i-- {
		op := &b.Ops[i]
		key := clientKey{string(op.Key), op.Member}
		if isRejected(i) {
			out = append(out, rejection{i, !repeated[key.record], overwritten[key]})
		}
		repeated[key.record] = true
		storesValue := op.Kind == kv.Set || op.Kind == kv.Add || op.Kind == kv.Replace
		if storesValue && b.Results[i].Status == kv.OK {
			overwritten[key] = true
		}
	}
	return out
}

// requestSpace asks the next pass to free space for a rejected write. It returns false if that would
// not help.
func (l *Limiter) requestSpace(p *plan, op *kv.Op, err error) bool {
	if !errors.Is(err, store.ErrFull) { // Evictions of other records free no space in a group
		return false
	}
	if _, ok := errors.AsType[tombstonesError](err); ok { // An eviction would add a tombstone
		return false
	}
	t, size := &l.store, maxGrowth(op)
	if full, ok := errors.AsType[namespaceFullError](err); ok {
		size = max(size, full.growth) // Only the round knows how much a program writes
		if _, share := l.measure(p.top, full.ns); size > share {
			return false
		}
		t = p.targets[string(full.ns.Prefix)]
	} else if len(p.caches) == 0 {
		return false
	}
	if t == nil || size == 0 || t.isBackingOff() {
		return false
	}
	t.requested.Add(size)
	return true
}
