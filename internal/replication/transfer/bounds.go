package transfer

import (
	"context"
	"errors"
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/core/quorum"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/bucketrpc"
)

// sendBounds merges the bucket's [purge.Bounds] into those of the joining set. It succeeds if every new replica and a
// quorum confirm. The joining set must already have the records.
func (s *sender) sendBounds(ctx context.Context) error {
	requests := s.encodeBounds(s.Replica.Bounds(s.bucket))
	if len(requests) == 0 {
		return nil
	}
	members := s.route.Write.Joining.Members
	errs := bucketrpc.CallReplicas(s.route.Members, members, func(_ int, id kv.NodeID) error {
		return s.sendBoundsTo(ctx, id, requests)
	})
	var confirmed quorum.Mask
	for i, err := range errs {
		if members.Has(i) && err == nil {
			confirmed = confirmed.With(i)
		}
	}
	rule := quorum.Rule{Current: s.route.Write.Joining}
	if !rule.IsMet(confirmed) || newReplicas(s.route)&^confirmed != 0 {
		return fmt.Errorf("send the bucket's minimum ballot and watermark: %w", errors.Join(errs...))
	}
	return nil
}

// encodeBounds returns one request for each part of the bounds that is not zero.
func (s *sender) encodeBounds(bounds purge.Bounds) (requests [][]byte) {
	if bounds.MinBallot != 0 {
		header := bucketrpc.NewRequest(bucketrpc.MsgMinBallot, s.bucket, s.route.Epoch)
		requests = append(requests, wire.AppendU64(header, uint64(bounds.MinBallot)))
	}
	if w := bounds.Watermark; w != (kv.Watermark{}) {
		header := bucketrpc.NewRequest(bucketrpc.MsgWatermark, s.bucket, s.route.Epoch)
		requests = append(requests, wire.AppendU16(wire.AppendU64(header, w.Counter), uint16(w.Seat)))
	}
	return requests
}

// errUnreachable reports that a joining replica is unknown or down.
var errUnreachable = errors.New("a joining replica is unreachable")

func (s *sender) sendBoundsTo(ctx context.Context, to kv.NodeID, requests [][]byte) error {
	if to == s.Self {
		return nil
	}
	if to == 0 || !s.isUp(to) {
		return errUnreachable
	}
	for _, request := range requests {
		in, err := bucketrpc.CheckResponse(s.Call(ctx, to, request))
		if err == nil {
			err = in.Finish()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *Migrator) handleMinBallot(in *wire.Reader, b kv.Bucket, _ kv.Epoch) ([]byte, error) {
	return m.raiseBounds(in, b, purge.Bounds{MinBallot: kv.Ballot(in.U64())})
}

func (m *Migrator) handleWatermark(in *wire.Reader, b kv.Bucket, _ kv.Epoch) ([]byte, error) {
	w := kv.Watermark{Counter: in.U64(), Seat: kv.Seat(in.U16())}
	return m.raiseBounds(in, b, purge.Bounds{Watermark: w})
}

// errBallotOutOfRange rejects bounds that would leave no ballots for new keys.
var errBallotOutOfRange = errors.New("ballot out of range")

// raiseBounds applies the bounds that were read from a request.
func (m *Migrator) raiseBounds(in *wire.Reader, b kv.Bucket, bounds purge.Bounds) ([]byte, error) {
	if err := in.Finish(); err != nil {
		return nil, err
	}
	if bounds.MaxCounter() > sweep.MaxPurgedCounter {
		return nil, fmt.Errorf("raise the bounds of bucket %d to %+v: %w", b, bounds, errBallotOutOfRange)
	}
	if err := m.Replica.RaiseBounds(b, bounds); err != nil {
		return nil, err
	}
	return []byte{byte(bucketrpc.StatusOK)}, nil
}
