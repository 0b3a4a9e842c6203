package repair

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"golang.org/x/sync/semaphore"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/telemetry/retries"
)

// comparison is the work of one pass on one bucket. Normally only the bucket's leader compares it.
type comparison struct {
	// These fields are known before any request is sent.
	bucket    kv.Bucket
	route     *topology.Route
	local     replica.TreeInfo // this node's tree at the start
	timestamp uint64           // Repairer.Timestamp at the start
	follower  bool             // another replica leads the bucket; see Repairer.NeedsComparison
	onlyRoots bool             // run no session; see roleObserver
	requested bool             // a requested repair includes the bucket
	thorough  bool             // repair leaves even if they keep changing

	// These fields describe the replicas that take part, and their roots.
	peers           []kv.NodeID // the replicas that responded
	rootsDiffer     bool        // one of peers has another root digest than this node
	depth           int         // of the shallowest tree
	maxRecords      int64       // the highest record count of any replica
	complete        bool        // every replica took part
	missedReachable bool        // a reachable replica took no part
	skipReason      reason      // set if complete is false
	skipMessage     string

	// The session's result. provedEqual means that it found no difference after all. onlyBusy means
	// that all differing leaves were being written to, and were repaired.
	provedEqual, onlyBusy       bool
	err                         error
	sent, rounds, failed, bytes int64 // see session.totals
	differingKeys               int64 // a skipped leaf counts as one key
}

// runPass compares and repairs the buckets that this node leads, or only those in a requested repair. Unless
// catchingUp is set, most differences are writes in flight, and examining them faster would only add traffic.
// passSchedule sets catchingUp when replicas are likely to differ, as after a node returns.
func (r *Repairer) runPass(ctx context.Context, requestedOnly, catchingUp bool) {
	top := r.View()
	comparisons := r.startComparisons(top, requestedOnly)
	if !requestedOnly {
		// Two nodes first compare one digest over all the buckets that they share (pair_digest.go).
		comparisons = r.skipMatchedBuckets(ctx, top, comparisons)
	}
	r.compareRoots(ctx, comparisons)
	var wg sync.WaitGroup
	factor := int64(1)
	if catchingUp { // Concurrency grows with the round-trip time to the farthest reachable peer
		factor = int64(r.DistanceFactor(r.listPeers(top)))
	}
	slots := semaphore.NewWeighted(maxSessions * factor)
	for i := range comparisons {
		c := &comparisons[i]
		if ctx.Err() != nil {
			break
		}
		if !c.rootsDiffer {
			r.recordResult(c, c.complete)
			continue
		}
		if c.onlyRoots {
			continue
		}
		// A small bucket takes one slot, and one whose version list reaches targetListBytes takes factor slots. At most
		// maxSessions sessions therefore hold version lists of the full size.
		weight := min(1+factor*c.maxRecords*approxVersionLen/targetListBytes, factor)
		if slots.Acquire(ctx, weight) != nil {
			break
		}
		wg.Go(func() {
			defer slots.Release(weight)
			r.stats.differed.Add(1)
			c.provedEqual, c.err = r.repairBucket(ctx, top, c)
			if c.err != nil && ctx.Err() == nil {
				c.differingKeys = max(c.differingKeys, 1)
				r.Log.Debug("failed to finish comparing a bucket; retrying", "bucket", c.bucket, "err", c.err)
			}
			r.recordResult(c, c.provedEqual && c.complete && c.err == nil)
		})
	}
	wg.Wait()
	r.verifyRepaired(ctx, comparisons) // Compares the roots of the repaired buckets again
}

// failure returns why the comparison could not repair the reachable replicas, or nil.
func (c *comparison) failure() error {
	switch {
	case c.err != nil:
		return fmt.Errorf("bucket %d: %w", c.bucket, c.err)
	case c.failed > 0:
		return fmt.Errorf("bucket %d: a replica could not store %d records, because its store is full or corrupt",
			c.bucket, c.failed)
	}
	return nil
}

// recordResult reports a comparison to OnBucketEqual, the requested repairs and the statistics.
func (r *Repairer) recordResult(c *comparison, equal bool) {
	r.Retries.Record(retries.Repair, int(c.bucket), c.failure())
	coversAllRecords := c.local.Built && !c.local.SkippedCorrupt && !c.missedReachable
	foundNoDifference := c.err == nil && (!c.rootsDiffer || c.provedEqual)
	if r.OnBucketEqual != nil && coversAllRecords && foundNoDifference {
		r.OnBucketEqual(c.bucket, c.route.Epoch, c.timestamp, c.complete)
	}
	r.schedule.recordComparison(c)
	if c.follower {
		return
	}
	r.requests.recordComparison(c, equal)
	now := r.Now()
	v := &r.verified[c.bucket]
	v.mu.Lock()
	defer v.mu.Unlock()
	v.firstComparedAt = cmp.Or(v.firstComparedAt, now)
	v.differingKeys = c.differingKeys
	if equal {
		r.stats.compared.Add(1)
		v.verifiedAt = now
	}
}

// startComparisons returns a comparison for each bucket that this node leads and whose tree is
// built or not needed.
// It adds follower comparisons for the buckets that NeedsComparison selects. This node coordinates always-writable
// keys of those buckets, and must fetch the keys from other replicas until it has compared the bucket.
func (r *Repairer) startComparisons(top *topology.View, requestedOnly bool) []comparison {
	out := make([]comparison, 0, r.maxLed)
	for b := range top.Buckets {
		route := top.Route(kv.Bucket(b))
		requested, thorough := r.requests.isRequested(kv.Bucket(b))
		if role := r.findRole(top, route, requested); role != roleLeader {
			r.verified[b].resetLeadership()
			if requestedOnly {
				continue
			}
			isNeeded := r.NeedsComparison != nil && r.NeedsComparison(kv.Bucket(b))
			if !isNeeded && role != roleObserver {
				continue
			}
			if c := r.newComparison(kv.Bucket(b), route); c.local.Built {
				c.follower = true
				c.onlyRoots = !isNeeded
				out = append(out, c)
			}
			continue
		}
		if requestedOnly && !requested {
			continue
		}
		c := r.newComparison(kv.Bucket(b), route)
		c.requested, c.thorough = requested, thorough
		if !c.local.Built && needsTree(top, route) {
			c.markIncomplete(reasonRebuilding, r.Self)
			r.recordResult(&c, false)
			continue
		}
		out = append(out, c)
	}
	r.maxLed = max(r.maxLed, len(out))
	return out
}

func (r *Repairer) newComparison(b kv.Bucket, route *topology.Route) comparison {
	timestamp := r.Timestamp()
	t := r.Replica.Trees.TreeInfo(b)
	return comparison{
		bucket: b, route: route, complete: true, local: t, depth: t.Depth, maxRecords: t.Records, timestamp: timestamp,
	}
}
