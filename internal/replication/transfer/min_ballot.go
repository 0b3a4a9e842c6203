package transfer

import (
	"context"
	"errors"
	"fmt"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
)

// sendMinBallot raises the bucket's minimum ballot on the joining replicas to the local one. It
// tries all of them and succeeds if a quorum confirms. It must run after the records are sent: a
// missing record below the minimum ballot cannot be installed and needs a CASPaxos round.
func (c *sender) sendMinBallot(ctx context.Context) error {
	minBallot := c.Replica.MinBallot(c.bucket)
	if minBallot == 0 {
		return nil
	}
	members := c.route.Write.Joining.Members
	errs := bucketrpc.CallReplicas(c.route.Members, members, func(_ int, id unkai.NodeID) error { return c.sendMinBallotTo(ctx, id, minBallot) })
	var confirmed quorum.Mask
	for i, err := range errs {
		if members.Has(i) && err == nil {
			confirmed = confirmed.With(i)
		}
	}
	if rule := (quorum.Rule{Current: c.route.Write.Joining}); !rule.IsMet(confirmed) {
		return fmt.Errorf("send the bucket's minimum ballot: %w", errors.Join(errs...))
	}
	return nil
}

// errUnreachable reports that a joining replica is unknown or down.
var errUnreachable = errors.New("a joining replica is unreachable")

func (c *sender) sendMinBallotTo(ctx context.Context, to unkai.NodeID, minBallot unkai.Ballot) error {
	if to == c.Self {
		return nil
	}
	if to == 0 || !c.Reachable(to) {
		return errUnreachable
	}
	in, err := bucketrpc.CheckResponse(c.Call(ctx, to, wire.AppendU64(bucketrpc.NewRequest(bucketrpc.MsgMinBallot, c.bucket, c.route.Epoch), uint64(minBallot))))
	if err != nil {
		return err
	}
	return in.Finish()
}

// errBallotOutOfRange rejects a minimum ballot that is higher than any node can reach.
var errBallotOutOfRange = errors.New("ballot out of range")

func (m *Migrator) handleMinBallot(in *wire.Reader, b unkai.Bucket) ([]byte, error) {
	minBallot := unkai.Ballot(in.U64())
	if err := in.Finish(); err != nil {
		return nil, err
	}
	if minBallot.Counter() > replica.MaxPurgedCounter {
		return nil, fmt.Errorf("apply minimum ballot %v to bucket %d: %w", minBallot, b, errBallotOutOfRange)
	}
	if err := m.Replica.RaiseMinBallot(b, minBallot); err != nil {
		return nil, err
	}
	return []byte{byte(bucketrpc.StatusOK)}, nil
}
