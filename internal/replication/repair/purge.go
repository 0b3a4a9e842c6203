package repair

import (
	"context"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/bucketrpc"
)

// This file asks the other replicas whether the tombstones of strong keys may be purged. Purging one too early
// would let a replica that missed the delete bring the old value back. Package indexes also passes live records to
// CanPurge, before it removes their stale index entries.

// A replica's response for one tombstone of MsgCanPurge.
const (
	purgeRefused = iota
	purgeConfirmed
	purgeSuperseded // The replica has a later record
)

// CanPurge returns, for each local tombstone, what blocks its purge, if anything. A tombstone may
// be purged once every other replica has durably confirmed it; see register.State.ConfirmsPurge. All are
// blocked while the bucket is migrating or a replica does not respond for its current epoch.
func (r *Repairer) CanPurge(ctx context.Context, b kv.Bucket, tombstones []sweep.Tombstone) []sweep.PurgeBlocker {
	blockAll := func(reason sweep.BlockReason, id kv.NodeID) []sweep.PurgeBlocker {
		return slices.Repeat([]sweep.PurgeBlocker{{Reason: reason, Node: id}}, len(tombstones))
	}
	route := r.View().Route(b)
	if route.Migrating || !slices.Contains(route.Members, r.Self) {
		return blockAll(sweep.BlockedByMigration, 0)
	}
	for _, id := range route.Members {
		if id == 0 {
			return blockAll(sweep.BlockedByLostReplica, 0)
		}
		if id != r.Self && !r.Peers.Load().Responds(id) {
			return blockAll(sweep.BlockedByUnreachable, id) // skip the RPCs to the other replicas
		}
	}
	for i := range tombstones {
		// A running Paxos round must not conclude from a missing record that the key never had a value.
		r.Replica.AnnouncePurge(&tombstones[i])
	}
	responses := make([][]byte, len(route.Members))
	bucketrpc.CallReplicas(route.Members, quorum.FirstN(len(route.Members)), func(i int, id kv.NodeID) error {
		if id != r.Self {
			responses[i] = r.fetchCanPurge(ctx, id, b, route.Epoch, tombstones)
		}
		return nil // a failed call leaves its response short
	})
	if r.View().Route(b).Epoch != route.Epoch {
		return blockAll(sweep.BlockedByMigration, 0)
	}
	blockers := blockAll(sweep.NotBlocked, 0)
	for i, id := range route.Members {
		for k := range blockers {
			// The first reason stands, except that any other one replaces BlockedByLaterRecord.
			// Package indexes relies on that reason to mean that no replica has an older record.
			isDecided := blockers[k].Reason != sweep.NotBlocked && blockers[k].Reason != sweep.BlockedByLaterRecord
			switch {
			case id == r.Self || isDecided:
			case k >= len(responses[i]):
				blockers[k] = sweep.PurgeBlocker{Reason: sweep.BlockedByUnresponsive, Node: id}
			case responses[i][k] == purgeSuperseded:
				blockers[k] = sweep.PurgeBlocker{Reason: sweep.BlockedByLaterRecord, Node: id}
			case responses[i][k] != purgeConfirmed:
				blockers[k] = sweep.PurgeBlocker{Reason: sweep.BlockedByStaleReplica, Node: id}
			}
		}
	}
	return blockers
}

// fetchCanPurge asks one replica about each tombstone. The result ends early if a call fails.
func (r *Repairer) fetchCanPurge(
	ctx context.Context, to kv.NodeID, b kv.Bucket, e kv.Epoch, tombstones []sweep.Tombstone,
) (responses []byte) {
	for chunk := range slices.Chunk(tombstones, maxKeys) {
		reply, err := r.Call(ctx, to, appendTombstones(bucketrpc.NewRequest(bucketrpc.MsgCanPurge, b, e), chunk))
		if err != nil || len(reply) != 1+len(chunk) || bucketrpc.Status(reply[0]) != bucketrpc.StatusOK {
			return responses // unreachable or in another epoch; a later sweep retries
		}
		responses = append(responses, reply[1:]...)
	}
	return responses
}

func appendTombstones(request []byte, tombstones []sweep.Tombstone) []byte {
	request = wire.AppendU32(request, uint32(len(tombstones)))
	for _, t := range tombstones {
		request = wire.AppendU64(request, t.Hash)
		request = wire.AppendU64(request, uint64(t.Ballot))
		request = wire.AppendU32(request, uint32(t.Epoch))
		request = wire.AppendKey(request, t.Key)
	}
	return request
}

func readTombstones(in *wire.Reader) ([]sweep.Tombstone, error) {
	tombstones := make([]sweep.Tombstone, in.ListLen(minTombstoneLen, maxKeys))
	for i := range tombstones {
		tombstones[i] = sweep.Tombstone{
			Hash: in.U64(), Ballot: kv.Ballot(in.U64()), Epoch: kv.Epoch(in.U32()), Key: in.Key(),
		}
	}
	return tombstones, in.Finish()
}

func (r *Repairer) handleCanPurge(in *wire.Reader, b kv.Bucket, _ kv.Epoch) ([]byte, error) {
	tombstones, err := readTombstones(in)
	if err != nil {
		return nil, err
	}
	out := []byte{byte(bucketrpc.StatusOK)}
	for i := range tombstones {
		switch r.Replica.CheckPurge(b, &tombstones[i]) {
		case sweep.NotBlocked:
			out = append(out, purgeConfirmed)
		case sweep.BlockedByLaterRecord:
			out = append(out, purgeSuperseded)
		default:
			out = append(out, purgeRefused)
		}
	}
	if err := r.Replica.Sync(); err != nil { // the caller relies on this state being durable
		return nil, err
	}
	return out, nil
}

// PurgeOnPeers makes the other replicas of a bucket purge tombstones that CanPurge has allowed in
// the given epoch. The replicas' Merkle trees then stay equal. A replica that misses the request
// purges the tombstones in its own sweep.
func (r *Repairer) PurgeOnPeers(ctx context.Context, b kv.Bucket, epoch kv.Epoch, tombstones []sweep.Tombstone) {
	route := r.View().Route(b)
	if route.Epoch != epoch || len(route.Members) == 1 {
		return
	}
	for chunk := range slices.Chunk(tombstones, maxKeys) {
		request := appendTombstones(bucketrpc.NewRequest(bucketrpc.MsgPurge, b, epoch), chunk)
		bucketrpc.CallReplicas(route.Members, quorum.FirstN(len(route.Members)), func(_ int, id kv.NodeID) error {
			if id == r.Self {
				return nil
			}
			if _, err := r.Call(ctx, id, request); err != nil && ctx.Err() == nil {
				r.Log.Debug("failed to make a replica purge tombstones", "node", id.String(), "bucket", b, "err", err)
			}
			return nil
		})
	}
}

func (r *Repairer) handlePurge(in *wire.Reader, b kv.Bucket, _ kv.Epoch) ([]byte, error) {
	tombstones, err := readTombstones(in)
	if err == nil {
		err = r.Replica.PurgeConfirmed(b, tombstones)
	}
	if err != nil {
		return nil, err
	}
	return []byte{byte(bucketrpc.StatusOK)}, nil
}
