package transfer

import (
	"context"
	"errors"
	"fmt"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/bucketrpc"
)

// A bucket's minimum ballot is a replica's Paxos promise for all keys that have no record. Purging a
// tombstone raises it. A new replica needs it too, or it could accept an old proposal and bring a deleted
// value back.
// The joining replicas are those to which the bucket is migrating.

// sendMinBallot raises the bucket's minimum ballot on the joining replicas to the local one. It
// tries all of them and succeeds if a quorum confirms. It must run after the records are sent: a
// missing record below the minimum ballot cannot be installed and needs a CASPaxos round.
func (s *sender) sendMinBallot(ctx context.Context) error {
	minBallot := s.Replica.MinBallot(s.bucket)
	if minBallot == 0 {
		return nil
	}
	members := s.route.Write.Joining.Members
	errs := bucketrpc.CallReplicas(s.route.Members, members, func(_ int, id unkai.NodeID) error { return s.sendMinBallotTo(ctx, id, minBallot) })
	var confirmed quorum.Mask
	for i, err := range errs {
		if members.Has(i) && err == nil {
			confirmed = confirmed.With(i)
		}
	}
	if rule := (quorum.Rule{Current: s.route.Write.Joining}); !rule.IsMet(confirmed) {
		return fmt.Errorf("send the bucket's minimum ballot: %w", errors.Join(errs...))
	}
	return nil
}

// errUnreachable reports that a joining replica is unknown or down.
var errUnreachable = errors.New("a joining replica is unreachable")

func (s *sender) sendMinBallotTo(ctx context.Context, to unkai.NodeID, minBallot unkai.Ballot) error {
	if to == s.Self {
		return nil
	}
	if to == 0 || !s.isUp(to) {
		return errUnreachable
	}
	in, err := bucketrpc.CheckResponse(s.Call(ctx, to, wire.AppendU64(bucketrpc.NewRequest(bucketrpc.MsgMinBallot, s.bucket, s.route.Epoch), uint64(minBallot))))
	if err != nil {
		return err
	}
	return in.Finish()
}

// errBallotOutOfRange rejects a minimum ballot that is higher than any node can reach.
var errBallotOutOfRange = errors.New("ballot out of range")

func (m *Migrator) handleMinBallot(in *wire.Reader, b unkai.Bucket, _ unkai.Epoch) ([]byte, error) {
	minBallot := unkai.Ballot(in.U64())
	if err := in.Finish(); err != nil {
		return nil, err
	}
	if minBallot.Counter() > sweep.MaxPurgedCounter {
		return nil, fmt.Errorf("apply minimum ballot %v to bucket %d: %w", minBallot, b, errBallotOutOfRange)
	}
	if err := m.Replica.RaiseMinBallot(b, minBallot); err != nil {
		return nil, err
	}
	return []byte{byte(bucketrpc.StatusOK)}, nil
}
