package transfer

import (
	"context"
	"maps"
	"slices"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
)

// preferredSender returns the current replica that should send a bucket first. It returns false if
// that is this node or there is none.
func (m *Migrator) preferredSender(r *topology.Route) (unkai.NodeID, bool) {
	id, ok := topology.PickSender(r.CurrentReplicas(), func(id unkai.NodeID) bool { return id == m.Self || id != 0 && m.Reachable(id) })
	return id, ok && id != m.Self
}

// skipPendingElsewhere returns todo without the buckets that their preferred senders are about to
// send.
func (m *Migrator) skipPendingElsewhere(ctx context.Context, top *topology.Topology, todo []transferTask) (ready []transferTask) {
	bySender := map[unkai.NodeID][]transferTask{}
	for _, task := range todo {
		if id, ok := m.preferredSender(top.Route(task.bucket)); ok {
			bySender[id] = append(bySender[id], task)
		}
	}
	statuses := map[unkai.Bucket]sendStatus{}
	for _, id := range slices.Sorted(maps.Keys(bySender)) {
		m.fetchSendStatuses(ctx, id, top, bySender[id], statuses)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, task := range todo {
		status := statuses[task.bucket]
		if status == sendNone || status == sendBehind && hasGracePeriodExpired(&m.states[task.bucket].behindSince) {
			ready = append(ready, task)
		}
	}
	return ready
}

// sendStatus is a replica's response to MsgPending for one bucket.
type sendStatus uint8

const (
	sendNone    sendStatus = iota
	sendPending            // the replica is about to send the bucket
	sendBehind             // the replica has not seen the migration's topology yet
)

// fetchSendStatuses adds another replica's status for each bucket to statuses. Buckets without a
// response stay at sendNone.
func (m *Migrator) fetchSendStatuses(ctx context.Context, to unkai.NodeID, top *topology.Topology, list []transferTask, statuses map[unkai.Bucket]sendStatus) {
	in := bucketrpc.CallBuckets(ctx, m.Client, to, bucketrpc.MsgPending, 1, list, func(task transferTask) (unkai.Bucket, unkai.Epoch) {
		return task.bucket, top.Route(task.bucket).Epoch
	})
	for i, status := range in.Rest() {
		statuses[list[i].bucket] = sendStatus(status)
	}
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
// root digest as this node and at least its minimum ballot. One request per node covers all
// buckets.
func (m *Migrator) skipUpToDate(ctx context.Context, top *topology.Topology, todo []transferTask) (remaining []transferTask) {
	local := make([]replica.TreeInfo, len(todo))
	matching := make([]quorum.Mask, len(todo))
	required := make([]quorum.Mask, len(todo))
	joining := map[unkai.NodeID][]int{}
	for i, task := range todo {
		route := top.Route(task.bucket)
		local[i] = m.Replica.TreeInfo(task.bucket)
		for j, id := range route.Members {
			switch {
			case !route.Write.Joining.Members.Has(j):
			case id == m.Self:
				matching[i], required[i] = matching[i].With(j), required[i].With(j)
			case id != 0 && m.Reachable(id):
				required[i] = required[i].With(j)
				joining[id] = append(joining[id], i)
			case !route.Write.Current.Members.Has(j):
				required[i] = required[i].With(j)
			}
		}
	}
	if err := m.Replica.Sync(); err != nil {
		return todo // the transfers will report the error
	}
	for _, id := range slices.Sorted(maps.Keys(joining)) {
		indexes := joining[id]
		for n, r := range m.fetchSummaries(ctx, id, top, todo, indexes) {
			if i := indexes[n]; r.valid && r.root == local[i].Root && r.minBallot >= m.Replica.MinBallot(todo[i].bucket) {
				matching[i] = matching[i].With(slices.Index(top.Route(todo[i].bucket).Members, id))
			}
		}
	}
	for i, task := range todo {
		route := top.Route(task.bucket)
		rule := quorum.Rule{Current: route.Write.Joining}
		isValid := route.ChangedEpoch == task.startEpoch && local[i].Built && !local[i].SkippedCorrupt && !m.Replica.TreeInfo(task.bucket).SkippedCorrupt
		if _, err := m.jobRateLimit(task.bucket, task.startEpoch); err == nil && isValid && matching[i] == required[i] && rule.IsMet(matching[i]) {
			m.markTransferred(task.bucket, unknownSize)
		} else {
			remaining = append(remaining, task)
		}
	}
	return remaining
}

type bucketSummary struct {
	valid     bool
	root      uint64
	minBallot unkai.Ballot
}

// fetchSummaries returns another member's summaries of the buckets at the given indexes of list.
// The result ends early if a call fails.
func (m *Migrator) fetchSummaries(ctx context.Context, to unkai.NodeID, top *topology.Topology, list []transferTask, indexes []int) (out []bucketSummary) {
	const entryLen = 1 + 8 + 8
	in := bucketrpc.CallBuckets(ctx, m.Client, to, bucketrpc.MsgSummary, entryLen, indexes, func(i int) (unkai.Bucket, unkai.Epoch) {
		return list[i].bucket, top.Route(list[i].bucket).Epoch
	})
	for in.Len() > 0 {
		out = append(out, bucketSummary{bucketrpc.Status(in.U8()) == bucketrpc.StatusOK, in.U64(), unkai.Ballot(in.U64())})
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
		t, s := m.Replica.TreeInfo(b), bucketrpc.StatusOK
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
