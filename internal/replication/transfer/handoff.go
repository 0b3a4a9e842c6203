package transfer

import (
	"context"
	"fmt"

	"unkai"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
)

// sendWatermark sends the watermark of the bucket's always-writable keys to the new replicas. They
// must already have all the records that it covers.
// A replica treats a write below its watermark as deleted if it has no record of that write.
func (s *sender) sendWatermark(ctx context.Context) error {
	w := s.Replica.Watermark(s.bucket)
	if w == (unkai.Watermark{}) {
		return nil
	}
	request := wire.AppendU16(wire.AppendU64(bucketrpc.NewRequest(bucketrpc.MsgWatermark, s.bucket, s.route.Epoch), w.Counter), uint16(w.Seat))
	for i, id := range s.route.Members {
		if !newReplicas(s.route).Has(i) || id == s.Self {
			continue
		}
		if in, err := bucketrpc.CheckResponse(s.Call(ctx, id, request)); err != nil || in.Len() > 0 {
			return fmt.Errorf("send the watermark: %w", errUnreachable)
		}
	}
	return nil
}

func (m *Migrator) handleWatermark(in *wire.Reader, b unkai.Bucket, _ unkai.Epoch) ([]byte, error) {
	w := unkai.Watermark{Counter: in.U64(), Seat: unkai.Seat(in.U16())}
	if err := in.Finish(); err != nil {
		return nil, err
	}
	if err := m.Replica.SetWatermark(b, w); err != nil {
		return nil, err
	}
	return []byte{byte(bucketrpc.StatusOK)}, nil
}
