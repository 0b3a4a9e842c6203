package eventual

import (
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
)

// This file decides how long an operation waits for the records that it has fetched from other nodes.
//
// After the wait, the operation continues with the records that have arrived. An operation with R=1 skips the first
// fetch if this node's record is up to date (canSkipFetch).

const (
	// peerGrace is how much longer than a round trip an operation waits for another node. Then it
	// continues as if that node were unreachable.
	peerGrace = 250 * time.Millisecond
	// silentGrace replaces peerGrace for a fetch from a node that has sent nothing at all for that long. Such a
	// node is paused or partitioned rather than busy.
	silentGrace = 100 * time.Millisecond
)

// peerTimeout is how long an operation waits for the response of the farthest node.
func (c *Coordinator) peerTimeout() time.Duration { return peerGrace + c.farthestRoundTrip() }

func (c *Coordinator) farthestRoundTrip() time.Duration {
	return time.Duration(c.watch.roundTrip.Load())
}

// fetchTimeLeft returns how much longer to wait for a fetch that was sent to a node elapsed ago.
func (c *Coordinator) fetchTimeLeft(id kv.NodeID, elapsed time.Duration) time.Duration {
	left := c.peerTimeout() - elapsed
	if silence, connected := c.cfg.Silence(id); connected {
		left = min(left, c.cfg.RoundTrip(id)+silentGrace-min(silence, elapsed))
	}
	return left
}

// pendingNode counts the fetches of a batch that one node has not responded to.
type pendingNode struct {
	id      kv.NodeID
	fetches int
}

// countFetches adds delta to the pending fetches of a node.
func (bt *batch) countFetches(id kv.NodeID, delta int) {
	i := slices.IndexFunc(bt.pendingNodes, func(n pendingNode) bool { return n.id == id })
	if i < 0 {
		i = len(bt.pendingNodes)
		bt.pendingNodes = append(bt.pendingNodes, pendingNode{id: id})
	}
	bt.pendingNodes[i].fetches += delta
	if bt.pendingNodes[i].fetches == 0 {
		bt.pendingNodes = slices.Delete(bt.pendingNodes, i, i+1)
	}
}

// waitForFetches processes responses until done returns true, or until every node that owes a
// response has used up its time, counted from start.
func (bt *batch) waitForFetches(start time.Time, done func() bool) {
	for !done() {
		next, elapsed := time.Duration(0), time.Since(start)
		for _, n := range bt.pendingNodes {
			left := bt.coord.fetchTimeLeft(n.id, elapsed)
			if left > 0 && (next == 0 || left < next) {
				next = left
			}
		}
		if next == 0 {
			return
		}
		nodes := len(bt.pendingNodes)
		bt.waitUntil(next, func() bool { return len(bt.pendingNodes) < nodes || done() })
	}
}

// awaitFirstFetches waits for the fetches that precede the operations of runOps, and discards later
// responses.
func (bt *batch) awaitFirstFetches(states []*opState) {
	start := time.Now()
	done := func() bool { return !slices.ContainsFunc(states, (*opState).needsFetchResponse) }
	if bt.purpose == forPrefixDelete { // In DeleteEverywhere, no other node can stand in for a slow replica
		bt.waitUntil(bt.coord.cfg.Timeout, done)
	}
	bt.waitForFetches(start, done)
	for _, o := range states {
		if o.awaitsFirstReplica() {
			o.fetchSkipped() // No other replica has returned its record, so try those that were skipped as slow
		}
	}
	// If every replica is late, this node is probably the slow one, and its own copy may be stale.
	// The limit leaves half of the time of a batch for the later steps.
	haveFirstReplicas := func() bool { return !slices.ContainsFunc(states, (*opState).awaitsFirstReplica) }
	bt.waitUntil(bt.coord.cfg.Timeout/2-time.Since(start), haveFirstReplicas)
	bt.abandonRequests()
}

// awaitFetches waits for the fetches that o sends after awaitFirstFetches: if its CAS unique may refer to another
// node's value, or if the local record is corrupt. All operations of one runOps share one timeout for these.
func (bt *batch) awaitFetches(o *opState) {
	if bt.refetchStart.IsZero() {
		bt.refetchStart = time.Now()
	}
	bt.waitForFetches(bt.refetchStart, func() bool { return o.pendingFetches == 0 })
}

// needsFetchResponse reports whether the operation should wait for another fetched record. A local
// key needs only R replicas, including this one, if its record here is up to date (canTrustLocalRecord).
// Any other key needs every response, and so does a repair.
func (o *opState) needsFetchResponse() bool {
	if o.pendingFetches == 0 || !o.isLocal || !o.trustsLocalRecord || o.batch.purpose == forRepair {
		return o.pendingFetches > 0
	}
	replicas := 1
	for _, req := range o.fetchResponses {
		if req.Status == replica.OK && slices.Contains(o.route.CurrentReplicas(), req.to) {
			replicas++
		}
	}
	return replicas < o.readQuorum
}
