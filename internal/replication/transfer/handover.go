package transfer

import (
	"context"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// handOver has what this node alone may hold of a bucket's always writable keys kept for the
// replicas, before the bucket is forgotten here. With W=1 it may be the only one that has taken
// the last changes.
func (m *Migrator) handOver(ctx context.Context, b unkai.Bucket, route *topology.Route) error {
	t, err := m.known(ctx, b, 0)
	if err != nil || t.Records == 0 {
		return err
	}
	here := slices.IndexFunc(route.CurrentReplicas(), func(id unkai.NodeID) bool { return id != 0 && m.Reachable(id) })
	if here < 0 {
		return errNobody
	}
	level, theirs, err := m.askSurvey(ctx, route.Members[here], b, route.Epoch, min(t.Depth, maxLevel))
	if err != nil {
		return err
	}
	_, ours, err := m.sumUp(ctx, b, level)
	if err != nil {
		return err
	}
	for len(theirs) > len(ours) {
		theirs = fold(theirs)
		level--
	}
	var failed error
	skip := m.skip()
	err = m.Replica.ScanEventual(b, func(e *store.Entry) bool {
		if n := merkle.NodeIndex(e.Hash, skip, level); ours[n] != theirs[n] {
			failed = m.StoreHint(b, route.Epoch, e)
		}
		return failed == nil
	})
	if err == nil {
		err = failed
	}
	if err != nil {
		return fmt.Errorf("hand off always-writable keys: %w", err)
	}
	return nil
}

// sendWatermark gives the joining replicas the watermark of this one's always writable keys.
// They have all that it covers by now.
func (c *sender) sendWatermark(ctx context.Context) error {
	w := c.Replica.Watermark(c.b)
	if w == (unkai.Watermark{}) {
		return nil
	}
	q := wire.AppendU16(wire.AppendU64(bucketrpc.NewRequest(bucketrpc.MsgWatermark, c.b, c.route.Epoch), w.Counter), uint16(w.Seat))
	for i, id := range c.route.Members {
		if !newcomers(c.route).Has(i) || id == c.Self {
			continue
		}
		if in, err := bucketrpc.CheckResponse(c.Call(ctx, id, q)); err != nil || in.Len() > 0 {
			return fmt.Errorf("send the watermark: %w", errNobody)
		}
	}
	return nil
}

func (m *Migrator) serveWatermark(in *wire.Reader, b unkai.Bucket) ([]byte, error) {
	w := unkai.Watermark{Counter: in.U64(), Seat: unkai.Seat(in.U16())}
	if err := in.Finish(); err != nil {
		return nil, err
	}
	if err := m.Replica.SetWatermark(b, w); err != nil {
		return nil, err
	}
	return []byte{byte(bucketrpc.StatusOK)}, nil
}
