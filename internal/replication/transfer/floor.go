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

// sendPurgedUpTo has the joining replicas forget what this one has forgotten: enough of
// them, and all that are alive if that can be had. It comes last, since nothing that is
// missing below a floor can be installed any more, only by a round.
func (c *sender) sendPurgedUpTo(ctx context.Context) error {
	floor := c.Replica.MinBallot(c.b)
	if floor == 0 {
		return nil
	}
	members := c.route.Write.Joining.Members
	errs := bucketrpc.CallReplicas(c.route.Members, members, func(_ int, id unkai.NodeID) error { return c.raisePurgedUpTo(ctx, id, floor) })
	var have quorum.Mask
	for i, err := range errs {
		if members.Has(i) && err == nil {
			have = have.With(i)
		}
	}
	if enough := (quorum.Rule{Current: c.route.Write.Joining}); !enough.IsMet(have) {
		return fmt.Errorf("send the bucket's minimum ballot: %w", errors.Join(errs...))
	}
	return nil
}

// errNobody: a replica of the joining set is not known, or known to be dead.
var errNobody = errors.New("a joining replica is unreachable")

func (c *sender) raisePurgedUpTo(ctx context.Context, to unkai.NodeID, floor unkai.Ballot) error {
	if to == c.Self {
		return nil
	}
	if to == 0 || !c.Reachable(to) {
		return errNobody
	}
	in, err := bucketrpc.CheckResponse(c.Call(ctx, to, wire.AppendU64(bucketrpc.NewRequest(bucketrpc.MsgMinBallot, c.b, c.route.Epoch), uint64(floor))))
	if err != nil {
		return err
	}
	return in.Finish()
}

// errTooHigh: what was forgotten is higher than ballots ever become.
var errTooHigh = errors.New("ballot out of range")

func (m *Migrator) servePurgedUpTo(in *wire.Reader, b unkai.Bucket) ([]byte, error) {
	floor := unkai.Ballot(in.U64())
	if err := in.Finish(); err != nil {
		return nil, err
	}
	if floor.Counter() > replica.MaxPurgedCounter {
		return nil, fmt.Errorf("apply minimum ballot %v to bucket %d: %w", floor, b, errTooHigh)
	}
	if err := m.Replica.RaiseMinBallot(b, floor); err != nil {
		return nil, err
	}
	return []byte{byte(bucketrpc.StatusOK)}, nil
}
