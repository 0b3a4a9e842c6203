package eventual

import (
	"context"
	"sync/atomic"
	"time"

	"unkai"
)

// The first reachable replica of a key has made all changes of it, unless another node took its
// place. Until that happens it serves the key without asking the other replicas. It cannot detect
// a failover for certain, but it sees the causes: it was paused, a node came or went, or its store
// rejected a write. After any of these it asks the others until repair finds the bucket identical
// on all reachable replicas. A failover that it misses creates siblings and loses nothing.

const (
	watchEvery = 50 * time.Millisecond
	// lateness is the shortest pause after which other nodes may have declared this one dead.
	lateness = 100 * time.Millisecond
	// stableAfter is how long every node must be reachable before hinted handoff and repair are
	// assumed to be complete.
	stableAfter = 10 * time.Minute
)

// watch is what a coordinator observes of the other nodes.
type watch struct {
	turns     atomic.Uint32 // counts the pauses of this node, and the nodes that came or went
	roundTrip atomic.Int64  // to the farthest reachable node, as a time.Duration
	stable    atomic.Bool   // every node has been reachable for stableAfter
}

// WatchPeers observes the other nodes until the context ends.
func (c *Coordinator) WatchPeers(ctx context.Context) {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	wasAlive := map[unkai.NodeID]bool{}
	last, lastOutage := time.Now(), time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now := time.Now()
		changed := now.Sub(last) > watchEvery+lateness
		last = now
		var farthest time.Duration
		for _, n := range c.cfg.Topology().Nodes {
			alive := c.alive(n.ID)
			if alive != wasAlive[n.ID] {
				wasAlive[n.ID], changed = alive, true
			}
			if !alive && n.ID != c.cfg.Self {
				lastOutage = now
			}
			if alive && c.cfg.RoundTrip != nil {
				farthest = max(farthest, c.cfg.RoundTrip(n.ID))
			}
		}
		if changed {
			c.watch.turns.Add(1)
		}
		c.watch.roundTrip.Store(int64(farthest))
		c.watch.stable.Store(now.Sub(lastOutage) >= stableAfter)
	}
}

// turn changes whenever another node may have taken this node's place.
func (c *Coordinator) turn() uint32 { return c.watch.turns.Load() + c.cfg.Local.MissedWrites() }

// Timestamp is the present moment, for Equal.
func (c *Coordinator) Timestamp() uint64 { return uint64(c.moment.Load())<<32 | uint64(c.turn()) }

// OnBucketEqual hears that all replicas of a bucket that can be reached hold the same, in an epoch of
// it, and whether that is all of them. The comparison began at that moment.
func (c *Coordinator) OnBucketEqual(b unkai.Bucket, at unkai.Epoch, moment uint64, all bool) {
	c.buckets[b].equal.Store(equal(at, uint32(moment)))
	if all {
		c.forgetting[b].compared(at, uint32(moment>>32))
	}
}

func equal(at unkai.Epoch, turn uint32) uint64 { return uint64(at)<<32 | uint64(turn) }

// sure reports whether this node can do without the others' word in a bucket.
func (c *Coordinator) sure(b unkai.Bucket, at unkai.Epoch) bool {
	return c.buckets[b].equal.Load() == equal(at, c.turn())
}
