package repair

import (
	"context"
	"sync"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/replication/bucketrpc"
)

// root is what another replica says of a bucket.
type root struct {
	state   bucketrpc.Status
	depth   int
	sum     uint64
	records int64
}

// compareRoots asks all others for the roots of all buckets that they share.
func (r *Repairer) compareRoots(ctx context.Context, looks []comparison) {
	shared := map[unkai.NodeID][]int{}
	var order []unkai.NodeID
	for i := range looks {
		for _, id := range looks[i].route.CurrentReplicas() {
			if id == r.Self {
				continue
			}
			if id == 0 || !r.Reachable(id) {
				looks[i].lacks(absent, id)
				continue
			}
			if shared[id] == nil {
				order = append(order, id)
			}
			shared[id] = append(shared[id], i)
		}
	}
	answers := make([][]root, len(order))
	var wg sync.WaitGroup
	for n, id := range order {
		wg.Go(func() { answers[n] = r.askRoots(ctx, id, looks, shared[id]) })
	}
	wg.Wait()
	for n, id := range order {
		for k, i := range shared[id] {
			l := &looks[i]
			switch {
			case k >= len(answers[n]):
				l.lacks(foreign, id)
				continue
			case answers[n][k].state == bucketrpc.StatusUnknown:
				l.lacks(counting, id)
				continue
			case answers[n][k].state != bucketrpc.StatusOK || answers[n][k].depth < merkle.MinDepth || answers[n][k].depth > merkle.MaxDepth:
				l.lacks(foreign, id)
				continue
			}
			a := answers[n][k]
			l.peers = append(l.peers, id)
			l.depth, l.most = min(l.depth, a.depth), max(l.most, a.records)
			l.differ = l.differ || a.sum != l.mine.Root
		}
	}
}

// again asks once more for the roots of the buckets in which all was repaired, so that
// it is known at once that they are equal, and not only after the next pass.
func (r *Repairer) again(ctx context.Context, looks []comparison) {
	var repaired []comparison
	for i := range looks {
		if l := &looks[i]; l.differ && !l.same && l.all && l.err == nil && l.failed == 0 {
			repaired = append(repaired, r.look(l.bucket, l.route))
		}
	}
	r.compareRoots(ctx, repaired)
	for i := range repaired {
		if l := &repaired[i]; l.all && l.mine.Built && !l.differ {
			r.found(l, true)
		}
	}
}

func (r *Repairer) askRoots(ctx context.Context, id unkai.NodeID, looks []comparison, which []int) []root {
	const entryLen = 1 + 1 + 8 + 4
	in := bucketrpc.CallBuckets(ctx, r.Client, id, bucketrpc.MsgRoots, entryLen, which, func(i int) (unkai.Bucket, unkai.Epoch) {
		return looks[i].bucket, looks[i].route.Epoch
	})
	out := make([]root, in.Len()/entryLen)
	for i := range out {
		out[i] = root{bucketrpc.Status(in.U8()), int(in.U8()), in.U64(), int64(in.U32())}
	}
	return out
}
