package repair

import (
	"context"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/replication/bucketrpc"
)

// rootInfo describes another replica's Merkle tree of a bucket. It is one entry of a MsgRoots response.
type rootInfo struct {
	status  bucketrpc.Status
	depth   int
	digest  uint64
	records int64
}

// compareRoots fetches the roots of the buckets from their other replicas and updates the comparisons. A repair
// pass does this for the buckets that no matching pair digest covers (pair_digest.go). One request to a replica
// covers many buckets. A comparison is incomplete if a replica takes no part.
func (r *Repairer) compareRoots(ctx context.Context, comparisons []comparison) {
	shared := map[kv.NodeID][]int{} // by replica, the indexes of its comparisons
	var order []kv.NodeID
	for i := range comparisons {
		for _, id := range comparisons[i].route.CurrentReplicas() {
			if id == r.Self {
				continue
			}
			if !r.Peers.Load().Responds(id) {
				comparisons[i].markIncomplete(reasonUnreachable, id)
				continue
			}
			if shared[id] == nil {
				order = append(order, id)
			}
			shared[id] = append(shared[id], i)
		}
	}
	responses := make([][]rootInfo, len(order))
	wait.ForEach(order, func(n int, id kv.NodeID) { responses[n] = r.fetchRoots(ctx, id, comparisons, shared[id]) })
	for n, id := range order {
		for k, i := range shared[id] {
			c := &comparisons[i]
			switch {
			case k >= len(responses[n]):
				c.markIncomplete(reasonWrongEpoch, id)
				continue
			case responses[n][k].status == bucketrpc.StatusUnknown:
				c.markIncomplete(reasonRebuilding, id)
				continue
			case responses[n][k].status != bucketrpc.StatusOK || responses[n][k].depth < merkle.MinDepth ||
				responses[n][k].depth > merkle.MaxDepth:
				c.markIncomplete(reasonWrongEpoch, id)
				continue
			}
			root := responses[n][k]
			c.peers = append(c.peers, id)
			c.depth = min(c.depth, root.depth)
			c.maxRecords = max(c.maxRecords, root.records)
			c.rootsDiffer = c.rootsDiffer || root.digest != c.local.Root
		}
	}
}

// verifyRepaired compares the roots of the fully repaired buckets again, so that they are verified
// without waiting for the next pass.
// It skips a bucket whose session has found no difference after all (provedEqual), or that had no session (onlyRoots).
func (r *Repairer) verifyRepaired(ctx context.Context, comparisons []comparison) {
	var repaired []comparison
	for i := range comparisons {
		c := &comparisons[i]
		differed := c.rootsDiffer && !c.provedEqual
		succeeded := !c.onlyRoots && c.complete && c.err == nil && c.failed == 0
		if differed && succeeded {
			again := r.newComparison(c.bucket, c.route)
			again.follower = c.follower
			repaired = append(repaired, again)
		}
	}
	r.compareRoots(ctx, repaired)
	for i := range repaired {
		if c := &repaired[i]; c.complete && c.local.Built && !c.rootsDiffer {
			r.recordResult(c, true /* equal */)
		}
	}
}

// fetchRoots returns the roots that a replica has for the comparisons with the given indexes, in that order. The result
// ends early if a call fails.
func (r *Repairer) fetchRoots(
	ctx context.Context, id kv.NodeID, comparisons []comparison, indexes []int,
) []rootInfo {
	in := bucketrpc.CallBuckets(ctx, r.Client, id, bucketrpc.MsgRoots, rootLen, indexes,
		func(i int) (kv.Bucket, kv.Epoch) {
			return comparisons[i].bucket, comparisons[i].route.Epoch
		})
	out := make([]rootInfo, in.Len()/rootLen)
	for i := range out {
		out[i] = rootInfo{
			status: bucketrpc.Status(in.U8()), depth: int(in.U8()), digest: in.U64(), records: int64(in.U32()),
		}
	}
	return out
}
