package transfer

import (
	"context"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/node/exchange"
	"unkai/internal/store"
)

// handOver has what this node alone may hold of a bucket's always writable keys kept for the
// replicas, before the bucket is forgotten here. With W=1 it may be the only one that has taken
// the last changes.
func (m *Mover) handOver(ctx context.Context, b unkai.Bucket, route *topology.Route) error {
	t, err := m.known(ctx, b, 0)
	if err != nil || t.Records == 0 {
		return err
	}
	here := slices.IndexFunc(route.Present(), func(id unkai.NodeID) bool { return id != 0 && m.Reachable(id) })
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
	err = m.Replica.Merged(b, func(e *store.Entry) bool {
		if n := merkle.Node(e.Hash, skip, level); ours[n] != theirs[n] {
			failed = m.Keep(b, route.Epoch, e)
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
	q := wire.AppendU16(wire.AppendU64(exchange.About(exchange.AskWatermark, c.b, c.route.Epoch), w.Counter), uint16(w.Seat))
	for i, id := range c.route.Members {
		if !newcomers(c.route).Has(i) || id == c.Self {
			continue
		}
		if reply, err := c.Exchange(ctx, id, q); err != nil || len(reply) != 1 || exchange.State(reply[0]) != exchange.StateOK {
			return fmt.Errorf("send the watermark: %w", errNobody)
		}
	}
	return nil
}

func (m *Mover) serveWatermark(in *wire.Reader, b unkai.Bucket) ([]byte, error) {
	w := unkai.Watermark{Counter: in.U64(), Seat: unkai.Seat(in.U16())}
	if err := in.End(); err != nil {
		return nil, err
	}
	if err := m.Replica.SetWatermark(b, w); err != nil {
		return nil, err
	}
	return []byte{byte(exchange.StateOK)}, nil
}
