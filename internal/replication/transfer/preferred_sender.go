package transfer

import (
	"context"
	"maps"
	"slices"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
)

// This file keeps the current replicas of a migrating bucket from all sending the same records. The
// preferred sender goes first. The others wait for it (skipPendingElsewhere), and then run an ordinary
// transfer, which usually finds equal digests and sends no record.
// They cannot just skip the bucket: reads switch to the joining set once enough current replicas have each confirmed
// that their records are durable on a quorum of it (Topology.IsCopied).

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
	senders := slices.Sorted(maps.Keys(bySender))
	responses := make([][]byte, len(senders))
	wait.ForEach(senders, func(i int, id kv.NodeID) { responses[i] = m.fetchSendStatuses(ctx, id, top, bySender[id]) })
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
