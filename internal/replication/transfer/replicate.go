package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// newcomers are the members that join a bucket's replicas and were none.
func newcomers(r *topology.Route) quorum.Mask {
	return r.Write.Joining.Members &^ r.Write.Current.Members
}

// misses reports whether a newcomer to a bucket is away.
func (m *Migrator) misses(route *topology.Route) bool {
	fresh := newcomers(route)
	for i, id := range route.Members {
		if fresh.Has(i) && id != m.Self && (id == 0 || !m.Reachable(id)) {
			return true
		}
	}
	return false
}

// openKey is a key of which only a round can tell what is chosen.
type openKey struct {
	hash   uint64
	key    []byte
	ballot unkai.Ballot // of what this node held before the round
	whom   quorum.Mask  // the newcomers that may lack it
}

// replicateNodes has a round for each key below some nodes.
func (c *sender) replicateNodes(ctx context.Context, s *survey, nodes []uint32) error {
	if len(nodes) == 0 {
		return nil
	}
	fresh := newcomers(c.route)
	var batched []openKey
	var failed error
	waiting := 0
	flush := func() bool {
		if failed = c.pay(ctx, waiting); failed == nil {
			failed = c.replicateKeys(ctx, batched)
		}
		c.moved += int64(len(batched))
		batched, waiting = nil, 0
		return failed == nil
	}
	err := c.Replica.ScanBucket(c.b, func(e *store.Entry) bool {
		n := merkle.NodeIndex(e.Hash, c.skip, s.level)
		if _, ok := slices.BinarySearch(nodes, n); !ok {
			return true
		}
		batched = append(batched, openKey{e.Hash, slices.Clone(e.Key), e.Record.Ballot, c.lacking(s, s.equal(n)) & fresh})
		waiting += len(e.Key) + len(e.Record.Item.Value)
		return len(batched) < batch && waiting < batchBytes || flush()
	})
	if err == nil && failed == nil {
		flush()
	}
	return errors.Join(err, failed)
}

// replicateKeys has a round for each key. A round that finds something chosen changes nothing,
// and newcomers that were away when that was accepted lack it: they are sent it. It is
// what this node held before and still holds after, or else what is chosen has another
// ballot, and the newcomers were asked to accept that, too.
func (c *sender) replicateKeys(ctx context.Context, batched []openKey) error {
	keys := make([][]byte, len(batched))
	for i := range batched {
		keys[i] = batched[i].key
	}
	if err := c.ReplicateKeys(keys); err != nil {
		return err
	}
	c.heard = nil // there are no more looks
	p := c.newBatcher()
	var failed error
	for i := range batched {
		u := &batched[i]
		if u.whom == 0 || u.ballot == 0 || failed != nil {
			continue
		}
		f, _, err := c.Replica.Get(c.b, u.hash, u.key, nil)
		if errors.Is(err, store.ErrCorrupt) {
			continue // the restorer's
		}
		if err != nil {
			return fmt.Errorf("read a record after its consensus round: %w", err)
		}
		if f.Record.Ballot == u.ballot && p.add(u.whom, &store.Entry{Hash: u.hash, Key: u.key, Record: f.Record}) {
			failed = p.send(ctx, false)
		}
	}
	if failed == nil {
		failed = p.send(ctx, true)
	}
	p.done(failed)
	return failed
}
