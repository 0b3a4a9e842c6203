package repair

import (
	"context"
	"slices"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
)

// CanPurge says which of the tombstones that this node holds may be purged: all other replicas
// of the bucket durably hold nothing of the key that comes before them, and never will again.
// None may be while one of them does not answer in the bucket's present epoch, or the bucket
// is on its way. Of the others it says what they wait for.
func (r *Repairer) CanPurge(ctx context.Context, b unkai.Bucket, gone []replica.Tombstone) []replica.PurgeBlocker {
	all := func(h replica.BlockReason, id unkai.NodeID) []replica.PurgeBlocker {
		return slices.Repeat([]replica.PurgeBlocker{{Reason: h, Node: id}}, len(gone))
	}
	route := r.Topology().Route(b)
	if route.Migrating || !slices.Contains(route.Members, r.Self) {
		return all(replica.BlockedByMigration, 0)
	}
	for _, id := range route.Members {
		if id == 0 {
			return all(replica.BlockedByLostReplica, 0)
		}
		if id != r.Self && !r.Reachable(id) {
			return all(replica.BlockedByUnreachable, id) // do not ask the others in vain
		}
	}
	answers := make([][]bool, len(route.Members))
	bucketrpc.CallReplicas(route.Members, quorum.FirstN(len(route.Members)), func(i int, id unkai.NodeID) error {
		if id != r.Self {
			answers[i] = r.askPurge(ctx, id, b, route.Epoch, gone)
		}
		return nil // a failed call leaves its answers short
	})
	if r.Topology().Route(b).Epoch != route.Epoch {
		return all(replica.BlockedByMigration, 0)
	}
	level := all(replica.NotBlocked, 0)
	for i, id := range route.Members {
		for k := range level {
			switch {
			case id == r.Self || level[k].Reason != replica.NotBlocked:
			case k >= len(answers[i]):
				level[k] = replica.PurgeBlocker{Reason: replica.BlockedByUnresponsive, Node: id}
			case !answers[i][k]:
				level[k] = replica.PurgeBlocker{Reason: replica.BlockedByStaleReplica, Node: id}
			}
		}
	}
	return level
}

// askPurge asks one replica; what it does not answer is missing at the end.
func (r *Repairer) askPurge(ctx context.Context, to unkai.NodeID, b unkai.Bucket, e unkai.Epoch, gone []replica.Tombstone) (level []bool) {
	for part := range slices.Chunk(gone, maxKeys) {
		q := wire.AppendU32(bucketrpc.NewRequest(bucketrpc.MsgCanPurge, b, e), uint32(len(part)))
		for _, g := range part {
			q = wire.AppendKey(wire.AppendU32(wire.AppendU64(wire.AppendU64(q, g.Hash), uint64(g.Ballot)), uint32(g.Epoch)), g.Key)
		}
		reply, err := r.Call(ctx, to, q)
		if err != nil || len(reply) != 1+len(part) || bucketrpc.Status(reply[0]) != bucketrpc.StatusOK {
			return level // it does not hold the bucket in this epoch, or is away: another time
		}
		for _, yes := range reply[1:] {
			level = append(level, yes != 0)
		}
	}
	return level
}

func (r *Repairer) servePurge(in *wire.Reader, b unkai.Bucket) ([]byte, error) {
	gone := make([]replica.Tombstone, in.ListLen(21, maxKeys))
	for i := range gone {
		gone[i] = replica.Tombstone{Hash: in.U64(), Ballot: unkai.Ballot(in.U64()), Epoch: unkai.Epoch(in.U32()), Key: in.Key()}
	}
	if err := in.Finish(); err != nil {
		return nil, err
	}
	out := []byte{byte(bucketrpc.StatusOK)}
	for i := range gone {
		level := byte(0)
		if r.Replica.CanPurge(b, &gone[i]) {
			level = 1
		}
		out = append(out, level)
	}
	if err := r.Replica.Sync(); err != nil { // the one who asks will rely on it
		return nil, err
	}
	return out, nil
}
