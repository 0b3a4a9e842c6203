package eventual

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
)

// This node stores a hint if too few replicas have confirmed a write, or if it has dropped the key's bucket. Hinted
// handoff merges each hint into the reachable replicas, and deletes it once W of them have confirmed it.

const (
	// handoffInterval is about a second. Like watermarkInterval, it is not a whole number of seconds, so that it
	// does not keep coinciding with the loops that run every second.
	handoffInterval = 1013 * time.Millisecond
	// concurrentHandoffs is the number of buckets that are delivered together, so that small ones share fsyncs. Each
	// has one replica.HintBatch in flight.
	concurrentHandoffs = 8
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
	observeBacklog := func() { c.handoffs.observeBacklog(c.countBacklog() > 0) }
	observeBacklog()
	defer observeBacklog()
	var buckets []kv.Bucket
	for i := range c.buckets {
		if b := kv.Bucket(i); hints.HasHints(b) {
			buckets = append(buckets, b)
		}
	}
	wait.ForEachIndex(len(buckets), concurrentHandoffs, func(i int) {
		if ctx.Err() == nil {
			c.handOffBucket(ctx, hints, buckets[i])
		}
	})
}

// handOffBucket delivers the hints of one bucket, if any of its replicas is reachable.
func (c *Coordinator) handOffBucket(ctx context.Context, hints *replica.Hints, b kv.Bucket) {
	route := c.cfg.Topology().Route(b)
	if !slices.ContainsFunc(route.Members, func(id kv.NodeID) bool { return id == c.cfg.Self || c.isLivePeer(id) }) {
		return
	}
	var batch replica.HintBatch
	var failure error
	for e, err := range hints.EventualEntries(b) {
		if err != nil || ctx.Err() != nil {
			failure = cmp.Or(ctx.Err(), err)
			break // The next handoff retries
		}
		if c.rejected.isWaiting(e.Hash) { // Back off after a replica has found the hint too large to merge
			failure = fmt.Errorf("key %q: %w", e.Key, replica.ErrTooManySiblings)
			continue
		}
		batch.Add(e)
		if batch.IsFull() {
			failure = cmp.Or(failure, c.handOffBatch(hints, b, batch.Entries))
			batch.Reset()
		}
	}
	failure = cmp.Or(failure, c.handOffBatch(hints, b, batch.Entries))
	c.cfg.Retries.Record(retries.Handoff, int(b), failure)
	hints.RefreshHasHints(b)
}

// handOffBatch delivers hints, and deletes those that were confirmed and have not changed.
func (c *Coordinator) handOffBatch(hints *replica.Hints, b kv.Bucket, entries []store.Entry) error {
	running := c.running.registerBatch() // Precedes the read of the topology; see AwaitBatches
	defer running.Add(-1)
	delivered, _, failure := c.deliver(b, entries)
	if len(delivered) == 0 {
		return failure
	}
	// A new write may claim to have seen this node's earlier writes, because the local records include them.
	// OnRecordsDropped ends that claim for the bucket's writes so far, so it must precede the delete.
	c.OnRecordsDropped(b)
	return cmp.Or(failure, hints.DeleteHints(b, delivered))
}

// deliver merges records into the reachable replicas. A record is delivered once W of them have fsynced it, and repair
// reaches the others. It is no error if too few replicas are reachable.
func (c *Coordinator) deliver(b kv.Bucket, entries []store.Entry) (delivered, left []store.Entry, failure error) {
	top := c.cfg.Topology()
	route := top.Route(b)
	var receivers []Peer
	for _, id := range route.Members {
		if id == c.cfg.Self {
			receivers = append(receivers, c.cfg.Local)
		} else if c.isLivePeer(id) {
			receivers = append(receivers, c.cfg.Remote(id))
		}
	}
	args := replica.CausalArgs{Reason: causal.MergeHandoff}
	for i, calls := range mergeAll(receivers, b, route.Epoch, entries, args) {
		e := &entries[i]
		_, want := top.KeyQuorum(e.Key)
		want = min(want, len(route.CurrentReplicas()))
		acks, err := countAcks(calls)
		if acks < max(want, 1) {
			if errors.Is(err, replica.ErrTooManySiblings) {
				c.rejected.add(e.Hash)
			}
			failure = cmp.Or(failure, err)
			left = append(left, *e)
			continue
		}
		// Keep the hint's causal context. If this node stands in for the replicas again, its next set then replaces
		// these writes instead of becoming their sibling.
		c.handedOff.remember(e)
		delivered = append(delivered, *e)
	}
	c.counters.handedOff.Add(int64(len(delivered)))
	c.handoffs.addDelivered(len(delivered))
	return delivered, left, failure
}

// mergeAll sends every entry to every receiver before it waits, so that each receiver needs few fsyncs. It returns
// the completed calls of each entry.
func mergeAll(
	receivers []Peer, b kv.Bucket, epoch kv.Epoch, entries []store.Entry, args replica.CausalArgs,
) [][]*replica.Call {
	calls := make([][]*replica.Call, len(entries))
	done := make(callChan, len(entries)*len(receivers))
	pending := 0
	for i := range entries {
		e := &entries[i]
		for _, receiver := range receivers {
			own := args
			own.Record = e.Record
			call := &replica.Call{Epoch: epoch, Bucket: b, Hash: e.Hash, Key: e.Key, Done: done, Causal: &own}
			calls[i] = append(calls[i], call)
			if isDone := receiver.Merge(call); !isDone {
				pending++
			}
		}
	}
	for range pending {
		<-done
	}
	return calls
}

// countAcks returns the number of successful calls, and an error of the others.
func countAcks(calls []*replica.Call) (acks int, failure error) {
	for _, call := range calls {
		if call.Status == replica.OK {
			acks++
		} else if call.Err != nil {
			failure = fmt.Errorf("key %q: %w", call.Key, call.Err)
		}
	}
	return acks, failure
}

// DropCorruptHints deletes the corrupt records of the open hint store. The caller must have reported
// their loss.
func (c *Coordinator) DropCorruptHints() (err error) {
	for b := range c.buckets {
		err = cmp.Or(err, c.hints.Load().DeleteCorrupt(kv.Bucket(b), c.OnRecordsDropped))
	}
	return err
}

// AwaitBatches waits until no batch uses a topology before epoch, which this node must have reached. Calls must not
// overlap.
func (c *Coordinator) AwaitBatches(ctx context.Context, epoch kv.Epoch) error {
	if epoch <= c.awaitedEpoch {
		return nil
	}
	if err := c.running.waitForRunning(ctx); err != nil {
		return err
	}
	c.awaitedEpoch = epoch
	return nil
}

// HandOffCopy delivers records from a bucket of which this node is no longer a replica. It stores only the undelivered
// ones as hints, because such a former copy can be far larger than the hint store.
func (c *Coordinator) HandOffCopy(b kv.Bucket, batch *replica.HintBatch) error {
	_, left, _ := c.deliver(b, batch.Entries) // The handoff of the hints reports a lasting failure
	if len(left) == 0 {
		return nil
	}
	hints := c.hints.Load()
	if hints == nil {
		return errNoHints
	}
	args := replica.CausalArgs{Reason: causal.MergeRepair, IsFromDroppedBucket: true}
	for _, calls := range mergeAll([]Peer{hints}, b, c.cfg.Topology().Route(b).Epoch, left, args) {
		if acks, err := countAcks(calls); acks == 0 {
			return fmt.Errorf("store a hint: %w", cmp.Or(err, errNoHints))
		}
	}
	return nil
}

// SyncHints fsyncs the hint store whatever the sync policy.
func (c *Coordinator) SyncHints() error {
	hints := c.hints.Load()
	if hints == nil {
		return nil // HandOffCopy has stored nothing
	}
	return hints.Sync()
}

var errNoHints = errors.New("the hint store is unavailable")

// callChan receives completed calls. It must have capacity for all of them.
type callChan chan *replica.Call

func (a callChan) OnCallDone(c *replica.Call) { a <- c }
