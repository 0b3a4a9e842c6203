package eventual

import (
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

// A key's first reachable coordinator has made all writes to it, unless a failover happened. Until then
// it serves the key without fetching from the other replicas, if R is 1. It cannot detect a failover for certain,
// but it sees the causes: it was paused, a node went up or down or became slow, or its store rejected a
// write. After any of these it fetches until repair finds the bucket identical on all reachable
// replicas. A missed failover creates siblings and loses nothing. Local namespaces follow another rule
// (canTrustLocalRecord).

const (
	// watchInterval is how often WatchPeers checks the other nodes. A regular check must not look like a pause.
	watchInterval = 50 * time.Millisecond
	_             = uint64(pauseThreshold - watchInterval - 1)
	// idleWatchInterval applies while all keys are strong. Wakeups are most of an idle node's CPU time.
	idleWatchInterval = time.Second
	// pauseThreshold is the shortest pause after which other nodes may have declared this one dead.
	pauseThreshold = 100 * time.Millisecond
	// missedWritesRecovery is how long after its store rejected a write a replica fetches local keys. Repair
	// retries the write more often than that, so the time restarts while the store is full. The coordinator of a
	// local key normally trusts its own record.
	missedWritesRecovery = 15 * time.Second
)

// peerWatch holds what WatchPeers observes.
type peerWatch struct {
	disruptions atomic.Uint32 // Pauses of this node and liveness changes of other nodes
	roundTrip   atomic.Int64  // To the farthest reachable node, as a time.Duration
	// recoveredMisses is the last value of Local.MissedWrites that lasted for missedWritesRecovery.
	recoveredMisses atomic.Uint32
}

// WatchPeers observes the other nodes until the context ends.
func (c *Coordinator) WatchPeers(ctx context.Context) {
	wasAlive := map[kv.NodeID]bool{}
	last := time.Now()
	misses, missedAt := uint32(0), time.Now()
	interval := watchInterval
	for wait.Sleep(ctx, interval) == nil {
		now, top := time.Now(), c.cfg.Topology()
		interval = idleWatchInterval
		if top.MayHaveEventualRecords() {
			interval = watchInterval
		}
		// The last idle interval counts as a pause, because it can hide a failover.
		changed := now.Sub(last) > interval+pauseThreshold
		last = now
		// A new order of coordinators acts like a failover. It starts a short transition, whose end counts as a
		// disruption (coordinator_order.go).
		c.observeOrder(top)
		c.endTransitionIfDue()
		if n := c.cfg.Local.MissedWrites(); n != misses {
			misses, missedAt = n, now
		} else if now.Sub(missedAt) >= missedWritesRecovery {
			c.watch.recoveredMisses.Store(n)
		}
		var farthest time.Duration
		for _, n := range top.Nodes {
			alive := c.isLivePeer(n.ID)
			if alive != wasAlive[n.ID] {
				wasAlive[n.ID] = alive
				changed = true
			}
			if alive {
				farthest = max(farthest, c.cfg.RoundTrip(n.ID))
			}
		}
		if changed {
			c.watch.disruptions.Add(1)
		}
		c.watch.roundTrip.Store(int64(farthest))
	}
}

// hasRecentlyMissedWrites reports whether the store has rejected a write within missedWritesRecovery.
func (c *Coordinator) hasRecentlyMissedWrites() bool {
	return c.cfg.Local.MissedWrites() != c.watch.recoveredMisses.Load()
}

// disruptionCount changes whenever a failover may have happened.
func (c *Coordinator) disruptionCount() uint32 {
	n := c.watch.disruptions.Load() + c.cfg.Local.MissedWrites()
	if c.cfg.SlowDisruptions != nil {
		n += c.cfg.SlowDisruptions()
	}
	return n
}

// Timestamp returns the logical time to pass to OnBucketEqual. Its high half is promiseSeq, and its low half is
// disruptionCount.
func (c *Coordinator) Timestamp() uint64 {
	return uint64(c.promiseSeq.Load())<<32 | uint64(c.disruptionCount())
}

// OnBucketEqual records that a comparison that started at timestamp found a bucket identical on all reachable replicas.
// allReplicas means that every replica was reachable. Such a complete comparison also lets the bucket's watermark
// advance. promiseSeq shows whether the comparison started after all nodes had promised that watermark (watermark.go).
func (c *Coordinator) OnBucketEqual(b kv.Bucket, epoch kv.Epoch, timestamp uint64, allReplicas bool) {
	c.buckets[b].verifiedAt.Store(verificationStamp(epoch, uint32(timestamp)))
	if allReplicas {
		c.watermarks[b].markCompared(epoch, uint32(timestamp>>32))
	}
}

func verificationStamp(epoch kv.Epoch, disruptions uint32) uint64 {
	return uint64(epoch)<<32 | uint64(disruptions)
}

// isVerified reports whether the bucket was found identical in this epoch, with no disruption
// since.
func (c *Coordinator) isVerified(b kv.Bucket, epoch kv.Epoch) bool {
	return c.buckets[b].verifiedAt.Load() == verificationStamp(epoch, c.disruptionCount())
}
