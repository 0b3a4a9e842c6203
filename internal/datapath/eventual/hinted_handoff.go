package eventual

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/datapath/replica"
	"unkai/internal/monitor/retries"
	"unkai/internal/store"
)

// A hint is a record that this node stores for a key's replicas, because too few of them confirmed the write, or
// because this node has dropped the key's bucket. Hinted handoff merges each hint into the reachable replicas, and
// deletes it once W of them have confirmed it.

const (
	// handoffInterval is about a second. Like watermarkInterval, it is not a whole number of seconds, so that it
	// does not keep coinciding with the loops that run every second.
	handoffInterval = 1013 * time.Millisecond
	// handoffBatchSize is the number of hints that are delivered concurrently. Their values are in memory
	// together.
	handoffBatchSize = 64
)

// RunHandoff calls HandOffHints periodically until ctx is done.
func (c *Coordinator) RunHandoff(ctx context.Context) {
	for range wait.Ticks(ctx.Done(), handoffInterval) {
		c.HandOffHints(ctx)
	}
}

// HandOffHints delivers this node's hints to the reachable replicas.
func (c *Coordinator) HandOffHints(ctx context.Context) {
	hints := c.hints.Load()
	if hints == nil {
		return
	}
	for b := range c.buckets {
		if ctx.Err() != nil {
			return
		}
		if b := unkai.Bucket(b); hints.HasHints(b) {
			c.handOffBucket(ctx, hints, b)
		}
	}
}

// handOffBucket delivers the hints of one bucket, if any of its replicas is reachable.
func (c *Coordinator) handOffBucket(ctx context.Context, hints *replica.Hints, b unkai.Bucket) {
	route := c.cfg.Topology().Route(b)
	if !slices.ContainsFunc(route.Members, func(id unkai.NodeID) bool { return id == c.cfg.Self || c.isLivePeer(id) }) {
		return
	}
	var entries []store.Entry
	var failure error
	flush := func() {
		errs := make([]error, len(entries))
		wait.ForEachIndex(len(entries), handoffBatchSize, func(i int) { errs[i] = c.handOffHint(hints, b, &entries[i]) })
		failure = cmp.Or(failure, cmp.Or(errs...))
		entries = entries[:0]
	}
	for e, err := range hints.EventualEntries(b) {
		if err != nil || ctx.Err() != nil {
			failure = cmp.Or(ctx.Err(), err)
			break // The next handoff retries
		}
		entries = append(entries, e)
		if len(entries) == handoffBatchSize {
			flush()
		}
	}
	flush()
	c.cfg.Retries.Record(retries.Handoff, int(b), failure)
	hints.RefreshHasHints(b)
}

// handOffHint delivers one hint, and deletes it if W replicas confirm and it has not changed.
// Repair reaches the other replicas. It is no error if too few replicas are reachable.
func (c *Coordinator) handOffHint(hints *replica.Hints, b unkai.Bucket, e *store.Entry) error {
	if c.rejected.isWaiting(e.Hash) { // Back off after a replica has found the hint too large to merge
		return fmt.Errorf("key %q: %w", e.Key, replica.ErrTooManySiblings)
	}
	top := c.cfg.Topology()
	route := top.Route(b)
	_, want := top.KeyQuorum(e.Key)
	want = min(want, len(route.CurrentReplicas()))
	done := make(callChan, len(route.Members))
	sent, acks := 0, 0
	for _, id := range route.Members {
		if id != c.cfg.Self && !c.isLivePeer(id) {
			continue
		}
		call := &replica.Call{
			Epoch: route.Epoch, Bucket: b, Hash: e.Hash, Key: e.Key, Done: done,
			Causal: &replica.CausalArgs{Record: e.Record, Reason: replica.MergeHandoff},
		}
		merge := c.cfg.Local.Merge
		if id != c.cfg.Self {
			merge = c.cfg.Remote(id).Merge
		}
		sent++
		if merge(call) { // The call has completed synchronously, without notifying Done
			done <- call
		}
	}
	var failure error
	for range sent {
		call := <-done
		if call.Status == replica.OK {
			acks++
		} else if call.Err != nil {
			failure = fmt.Errorf("key %q: %w", e.Key, call.Err)
		}
	}
	if acks < max(want, 1) {
		if errors.Is(failure, replica.ErrTooManySiblings) {
			c.rejected.add(e.Hash)
		}
		return failure
	}
	// Keep the hint's causal context. If this node stands in for the replicas again, its next set then replaces
	// these writes instead of becoming their sibling.
	c.handedOff.remember(e)
	// A new write may claim to have seen this node's earlier writes, because the local records include them.
	// OnRecordsDropped ends that claim for the bucket's writes so far, so it must precede the delete.
	c.OnRecordsDropped(b)
	err := hints.DeleteHint(b, e)
	if errors.Is(err, store.ErrConflict) { // The hint has changed, and the next handoff delivers it
		return nil
	}
	if err == nil {
		c.counters.handedOff.Add(1)
	}
	return err
}

// DropCorruptHints deletes the corrupt records of the open hint store. The caller must have reported
// their loss.
func (c *Coordinator) DropCorruptHints() (err error) {
	for b := range c.buckets {
		err = cmp.Or(err, c.hints.Load().DeleteCorrupt(unkai.Bucket(b), c.OnRecordsDropped))
	}
	return err
}

// StoreHint stores an always-writable record of a bucket that this node drops as a hint for its replicas.
func (c *Coordinator) StoreHint(b unkai.Bucket, epoch unkai.Epoch, e *store.Entry) error {
	hints := c.hints.Load()
	if hints == nil {
		return errNoHints
	}
	done := make(callChan, 1)
	call := &replica.Call{
		Epoch: epoch, Bucket: b, Hash: e.Hash, Key: e.Key, Done: done,
		Causal: &replica.CausalArgs{Record: e.Record, Reason: replica.MergeHandoff, IsFromDroppedBucket: true},
	}
	if !hints.Merge(call) {
		<-done
	}
	if call.Status != replica.OK {
		return fmt.Errorf("store a hint: %w", errors.Join(call.Err, errNoHints))
	}
	return nil
}

var errNoHints = errors.New("the hint store is unavailable")

// HasHints reports whether this node may have writes that their replicas lack.
func (c *Coordinator) HasHints() bool {
	hints := c.hints.Load()
	if hints == nil {
		return true // The closed store may hold hints from before a restart
	}
	for b := range c.buckets {
		if hints.HasHints(unkai.Bucket(b)) {
			return true
		}
	}
	return false
}

// callChan receives completed calls. It must have capacity for all of them.
type callChan chan *replica.Call

func (a callChan) OnCallDone(c *replica.Call) { a <- c }
