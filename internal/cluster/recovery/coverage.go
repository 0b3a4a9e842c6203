package recovery

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
	"unkai/internal/store"

	"golang.org/x/sync/errgroup"
)

const (
	// maxConcurrentVerifications limits the buckets that other nodes read for this one at once.
	// Those nodes also serve clients, and each verification reads a whole bucket.
	maxConcurrentVerifications = 8
	// reverifyDelay keeps a waiting node from reading another node's corrupt bucket continuously.
	reverifyDelay = 10 * time.Second
)

// Coverage decides whether a node may give up its damaged store without an operator. A bucket is covered
// if N-W+1 other replicas serve and have verified their copy, that is, read it without an error. Set the
// exported fields. It is not safe for concurrent use.
type Coverage struct {
	Participant *Participant
	Remotes     *replica.Remotes
	// ServingFunc returns a function that reports whether a member of the topology is serving.
	ServingFunc func(*topology.Topology) func(kv.NodeID) bool

	verified map[bucketCopy]bool      // Whether the last verification succeeded
	failedAt map[bucketCopy]time.Time // When a verification last failed
}

// bucketCopy identifies a replica within one process of its node.
type bucketCopy struct {
	node   kv.NodeID
	bootID uint64
	bucket kv.Bucket
}

// Check returns nil if intact replicas hold every acknowledged write to this node's strong keys. The
// replicas read their copies first, because they may not know of their own corruption.
func (c *Coverage) Check(ctx context.Context, top *topology.Topology) error {
	if c.verified == nil {
		c.verified = map[bucketCopy]bool{}
		c.failedAt = map[bucketCopy]time.Time{}
	}
	cfg, isServing := &c.Participant.cfg, c.ServingFunc(top)
	for start := time.Now(); ctx.Err() == nil; {
		var unverified []bucketCopy
		// UncoveredBuckets stops at N-W+1 accepted copies of a bucket, which overlap every write quorum. The
		// callback accepts unverified copies provisionally. If one fails, the next iteration tries another replica.
		uncovered := top.UncoveredBuckets(cfg.Self, func(id kv.NodeID, b kv.Bucket) bool {
			key := bucketCopy{id, cfg.Network.BootID(id), b}
			if !isServing(id) || start.Sub(c.failedAt[key]) < reverifyDelay {
				return false
			}
			if !c.verified[key] {
				unverified = append(unverified, key)
			}
			return true
		})
		if len(uncovered) > 0 {
			return fmt.Errorf("%d of its buckets have too few intact replicas on serving nodes", len(uncovered))
		}
		if len(unverified) == 0 {
			return nil
		}
		c.verifyCopies(ctx, unverified)
	}
	return ctx.Err()
}

// verifyCopies stops after a failure, which may make the rest unnecessary.
func (c *Coverage) verifyCopies(ctx context.Context, copies []bucketCopy) {
	done, start := 0, time.Now()
	for batch := range slices.Chunk(copies, maxConcurrentVerifications) {
		c.Participant.cfg.OnPhase(formatProgress("verifying the other replicas", done, len(copies), start))
		errs := make([]error, len(batch))
		wait.ForEachIndex(len(batch), maxConcurrentVerifications, func(i int) {
			errs[i] = c.Participant.Records.verifyBucket(ctx, batch[i].node, batch[i].bucket)
		})
		for i, key := range batch {
			c.verified[key] = errs[i] == nil
			if errs[i] != nil {
				c.failedAt[key] = time.Now()
			}
		}
		if errors.Join(errs...) != nil {
			return
		}
		done += len(batch)
	}
}

// HandOff sends the records of always-writable keys to another replica. Such a write may have been
// acknowledged with the damaged store as its only copy.
// The records of those keys are the ones with CausalMeta.
func (c *Coverage) HandOff(ctx context.Context, top *topology.Topology, entries iter.Seq[store.Entry]) error {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(peer.MaxConcurrent)
	for e := range entries {
		if groupCtx.Err() != nil {
			break
		}
		if len(e.Record.CausalMeta) > 0 && top.Space().Hash(e.Key) == e.Hash { // The store may be another cluster's
			e := e.Clone()
			group.Go(func() error { return c.sendRecord(top, &e) })
		}
	}
	if err := errors.Join(group.Wait(), ctx.Err()); err != nil {
		return fmt.Errorf("its always-writable keys are not handed off yet: %w", err)
	}
	return nil
}

func (c *Coverage) sendRecord(top *topology.Topology, e *store.Entry) error {
	b := top.Space().Bucket(e.Hash)
	route, isServing := top.Route(b), c.ServingFunc(top)
	errs := []error{fmt.Errorf("no replica of bucket %d has stored a record", b)}
	for _, id := range route.CurrentReplicas() {
		if id == c.Participant.cfg.Self || !isServing(id) {
			continue
		}
		done := make(callDone)
		call := replica.Call{Epoch: route.Epoch, Bucket: b, Hash: e.Hash, Key: e.Key, Done: done}
		call.Causal = &replica.CausalArgs{Record: e.Record, Reason: causal.MergeHandoff}
		if !c.Remotes.Get(id).Merge(&call) { // The call completes asynchronously
			<-done
		}
		if call.Status == replica.OK {
			return nil
		}
		errs = append(errs, call.Err)
	}
	return errors.Join(errs...)
}

// callDone is closed when an asynchronous replica call ends.
type callDone chan struct{}

func (d callDone) OnCallDone(*replica.Call) { close(d) }
