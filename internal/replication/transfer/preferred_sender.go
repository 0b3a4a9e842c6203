package transfer

import (
	"context"
	"maps"
	"slices"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
)

// This file keeps the current replicas of a migrating bucket from all sending the same records. The
// preferred sender goes first. The others wait for it (skipPendingElsewhere), and then compare root
// digests with the joining replicas (skipUpToDate).
// They cannot just skip the bucket: reads switch to the joining set once enough current replicas have each confirmed
// that their records are durable on a quorum of it (topology.Placement.IsCopied).

// preferredSender returns the current replica that should send a bucket first. It returns false if
// that is this node or there is none.
func (m *Migrator) preferredSender(top *topology.View, r *topology.Route) (kv.NodeID, bool) {
	id, ok := m.findNearSender(top, r)
	if !ok {
		id, ok = topology.PickSender(r.CurrentReplicas(), m.isUp)
	}
	return id, ok && id != m.Self
}

// findNearSender returns the first live current replica in the zone of a new replica, if the
// bucket's members are far apart. Zones within one data center get no preference, because more
// senders copy faster there.
func (m *Migrator) findNearSender(top *topology.View, r *topology.Route) (kv.NodeID, bool) {
	if m.DistanceFactor(r.Members) == 1 {
		return 0, false
	}
	receivers := r.Members[len(r.CurrentReplicas()):]
	return topology.PickSender(r.CurrentReplicas(), func(id kv.NodeID) bool {
		sender, _ := top.Node(id)
		return sender.Zone != "" && m.isUp(id) && slices.ContainsFunc(receivers, func(to kv.NodeID) bool {
			receiver, _ := top.Node(to)
			return receiver.Zone == sender.Zone
		})
	})
}

// rankAsSender returns the order in which this node starts a bucket. At rank 0 it sends the bucket
// without waiting for another replica.
func (m *Migrator) rankAsSender(top *topology.View, r *topology.Route) int {
	position := slices.Index(r.Members, m.Self)
	switch id, ok := m.findNearSender(top, r); {
	case !ok:
		return position
	case id == m.Self:
		return 0
	}
	return position + 1
}

// fetchFromEach calls fetch concurrently for each node in requests. It returns the nodes in order
// with their results.
func fetchFromEach[Request, Result any](
	requests map[kv.NodeID]Request, fetch func(kv.NodeID, Request) Result,
) ([]kv.NodeID, []Result) {
	ids := slices.Sorted(maps.Keys(requests))
	results := make([]Result, len(ids))
	wait.ForEach(ids, func(i int, id kv.NodeID) { results[i] = fetch(id, requests[id]) })
	return ids, results
}

// skipPendingElsewhere returns todo without the buckets that their preferred senders are about to
// send.
func (m *Migrator) skipPendingElsewhere(
	ctx context.Context, top *topology.View, todo []transferTask,
) (ready []transferTask) {
	bySender := map[kv.NodeID][]transferTask{}
	for _, task := range todo {
		if id, ok := m.preferredSender(top, top.Route(task.bucket)); ok {
			bySender[id] = append(bySender[id], task)
		}
	}
	statuses := map[kv.Bucket]sendStatus{}
	senders, responses := fetchFromEach(bySender, func(id kv.NodeID, list []transferTask) []byte {
		return m.fetchSendStatuses(ctx, id, top, list)
	})
	for n, id := range senders {
		for i, status := range responses[n] {
			statuses[bySender[id][i].bucket] = sendStatus(status)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, task := range todo {
		switch statuses[task.bucket] {
		case sendNone:
			ready = append(ready, task)
		case sendBehind:
			if hasGracePeriodExpired(&m.states[task.bucket].behindSince) {
				ready = append(ready, task)
			}
		}
	}
	return ready
}

// sendStatus is a replica's response to MsgPending for one bucket.
type sendStatus uint8

const (
	sendNone    sendStatus = iota // there is nothing to wait for; also stands for a missing response
	sendPending                   // the replica is about to send the bucket
	sendBehind                    // the replica has not seen the migration's topology yet
)

// fetchSendStatuses returns another replica's sendStatus for each bucket. The result ends early if
// a call fails.
func (m *Migrator) fetchSendStatuses(
	ctx context.Context, to kv.NodeID, top *topology.View, list []transferTask,
) []byte {
	return bucketrpc.CallBuckets(ctx, m.Client, to, bucketrpc.MsgPending, 1, list,
		func(task transferTask) (kv.Bucket, kv.Epoch) {
			return task.bucket, top.Route(task.bucket).Epoch
		}).Rest()
}

func (m *Migrator) handlePending(in *wire.Reader) ([]byte, error) {
	var out []byte
	top := m.Topology()
	for in.Len() > 0 {
		b, epoch := bucketrpc.ReadBucketRef(in)
		if in.Failed() || int(b) >= top.Buckets || len(out) >= bucketrpc.MaxBuckets {
			return nil, wire.ErrMalformed
		}
		status := sendNone
		switch localEpoch := top.Route(b).Epoch; {
		case localEpoch < epoch:
			status = sendBehind
		case localEpoch == epoch && m.IsPending(b):
			status = sendPending
		}
		out = append(out, byte(status))
	}
	return out, nil
}

// skipUpToDate marks as transferred the buckets that need no copying, and returns the rest. A
// bucket needs none if each member of the joining set that is new or reachable durably has the same
// root digest as this node. If such a member may have lower purge.Bounds than this node, the bucket is still returned,
// with needsOnlyBounds set. One request per node covers many buckets.
func (m *Migrator) skipUpToDate(
	ctx context.Context, top *topology.View, todo []transferTask,
) (remaining []transferTask) {
	local := make([]replica.TreeInfo, len(todo))
	matching := make([]quorum.Mask, len(todo)) // the members that are up to date
	required := make([]quorum.Mask, len(todo)) // the members that must be
	lacksBounds := make([]bool, len(todo))
	joining := map[kv.NodeID][]int{} // by member, the indexes in todo to ask it about
	for i, task := range todo {
		route := top.Route(task.bucket)
		local[i] = m.Replica.Trees.TreeInfo(task.bucket)
		for j, id := range route.Members {
			switch {
			case !route.Write.Joining.Members.Has(j):
			case id == m.Self:
				matching[i], required[i] = matching[i].With(j), required[i].With(j)
			case id != 0 && m.isUp(id):
				required[i] = required[i].With(j)
				joining[id] = append(joining[id], i)
			case !route.Write.Current.Members.Has(j): // A new replica is required even while it is unreachable
				required[i] = required[i].With(j)
			}
		}
	}
	if err := m.Replica.Sync(); err != nil {
		return todo // the transfers will report the error
	}
	members, summaries := fetchFromEach(joining, func(id kv.NodeID, indexes []int) []bucketSummary {
		return m.fetchSummaries(ctx, id, top, todo, indexes)
	})
	for k, id := range members {
		for n, r := range summaries[k] {
			if i := joining[id][n]; r.valid && r.root == local[i].Root {
				lacksBounds[i] = lacksBounds[i] || !r.bounds.Covers(m.Replica.Bounds(todo[i].bucket))
				matching[i] = matching[i].With(slices.Index(top.Route(todo[i].bucket).Members, id))
			}
		}
	}
	for i, task := range todo {
		route := top.Route(task.bucket)
		rule := quorum.Rule{Current: route.Write.Joining}
		wasTreeComplete := local[i].Built && !local[i].SkippedCorrupt
		isValid := route.ChangedEpoch == task.startEpoch && wasTreeComplete &&
			!m.Replica.Trees.TreeInfo(task.bucket).SkippedCorrupt
		isUpToDate := matching[i] == required[i] && rule.IsMet(matching[i])
		_, err := m.jobRateLimit(task.bucket, task.startEpoch) // Fails if the migration is paused or has ended
		switch {
		case err != nil || !isValid || !isUpToDate:
			remaining = append(remaining, task)
		case lacksBounds[i]:
			task.needsOnlyBounds = true
			remaining = append(remaining, task)
		default:
			m.markTransferred(task.bucket, unknownSize)
		}
	}
	return remaining
}

// bucketSummary is one entry of a MsgSummary response. It describes durable data.
type bucketSummary struct {
	valid  bool
	root   uint64
	bounds purge.Bounds // A lower bound, because the message omits the watermark
}

// fetchSummaries returns another member's summaries of the buckets at the given indexes of list.
// The result ends early if a call fails.
func (m *Migrator) fetchSummaries(
	ctx context.Context, to kv.NodeID, top *topology.View, list []transferTask, indexes []int,
) (out []bucketSummary) {
	const entryLen = 1 + 8 + 8
	in := bucketrpc.CallBuckets(ctx, m.Client, to, bucketrpc.MsgSummary, entryLen, indexes,
		func(i int) (kv.Bucket, kv.Epoch) {
			return list[i].bucket, top.Route(list[i].bucket).Epoch
		})
	for in.Len() > 0 {
		status := bucketrpc.Status(in.U8())
		root := in.U64()
		bounds := purge.Bounds{MinBallot: kv.Ballot(in.U64())}
		out = append(out, bucketSummary{valid: status == bucketrpc.StatusOK, root: root, bounds: bounds})
	}
	return out
}

func (m *Migrator) handleSummary(in *wire.Reader) ([]byte, error) {
	var out []byte
	top := m.Topology()
	for n := 0; in.Len() > 0; n++ {
		b, epoch := bucketrpc.ReadBucketRef(in)
		if in.Failed() || int(b) >= top.Buckets || n >= bucketrpc.MaxBuckets {
			return nil, wire.ErrMalformed
		}
		t, s := m.Replica.Trees.TreeInfo(b), bucketrpc.StatusOK
		switch route := top.Route(b); {
		case route.Epoch != epoch || !slices.Contains(route.Members, m.Self):
			s = bucketrpc.StatusFenced
		case !t.Built:
			s = bucketrpc.StatusUnknown
		}
		out = wire.AppendU64(wire.AppendU64(append(out, byte(s)), t.Root), uint64(m.Replica.DurableMinBallot(b)))
	}
	return out, m.Replica.Sync() // the summaries must describe durable data
}
