package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// This file has the steps of a migration that only always-writable keys need. A hint is a record that a
// node stores for other nodes, and delivers later. A bucket's watermark stands for the purged tombstones of
// its always-writable keys.
// It consists of a ballot counter and a seat, which is a proposer ID; see unkai.Watermark.

// handOffBucket stores hints for the always-writable records of a bucket that is about to be
// dropped. With W=1 this node may have the only copy of the latest writes. Records whose Merkle
// tree node matches that of a reachable replica are skipped.
func (m *Migrator) handOffBucket(ctx context.Context, b unkai.Bucket, route *topology.Route) error {
	tree, err := m.ensureTree(ctx, b, 0 /* level */)
	if err != nil {
		return err
	}
	if tree.Records == 0 && m.Replica.StoreStats().Corrupt == 0 { // the tree omits corrupt records
		return nil
	}
	reachable := slices.IndexFunc(route.CurrentReplicas(), func(id unkai.NodeID) bool { return id != 0 && m.isUp(id) })
	if reachable < 0 {
		return errUnreachable
	}
	level, remote, err := m.fetchDigests(ctx, route.Members[reachable], b, route.Epoch, min(tree.Depth, maxLevel))
	if err != nil {
		return err
	}
	_, local, err := m.localDigests(ctx, b, level)
	if err != nil {
		return err
	}
	for len(remote) > len(local) {
		remote = foldDigests(remote)
		level--
	}
	var hintErr error
	bucketBits := m.bucketBits()
	latest := m.Topology()
	hasLoss := false
	storeHint := func(e *store.Entry, corrupt bool) bool {
		if corrupt {
			hasLoss = hasLoss || latest.IsEventual(e.Key)
			return true
		}
		n := merkle.NodeIndex(e.Hash, bucketBits, level)
		if local[n] != remote[n] && len(e.Record.CausalMeta) > 0 && !sweep.IsFlushed(&latest.View, e.Key, &e.Record) {
			hintErr = m.StoreHint(b, route.Epoch, e)
		}
		return hintErr == nil
	}
	err = m.Replica.Scan(b, replica.ScanOptions{Purpose: replica.ScanForMigration, OnCorrupt: replica.YieldCorrupt}, storeHint)
	if errors.Is(err, store.ErrCorrupt) {
		hasLoss = true
		err = m.scanAroundCorruption(b, storeHint)
	}
	err = errors.Join(err, hintErr)
	if err == nil && hasLoss && m.RecordHintLoss != nil {
		err = m.RecordHintLoss(fmt.Sprintf("bucket %d had corrupt records when it moved to other nodes", b))
	}
	if err != nil {
		return fmt.Errorf("hand off always-writable keys: %w", err)
	}
	return nil
}

// scanAroundCorruption scans a bucket in small ranges, because an unreadable block ends a scan.
func (m *Migrator) scanAroundCorruption(b unkai.Bucket, yield func(e *store.Entry, corrupt bool) bool) (err error) {
	const level = 8 // 256 ranges
	for n, more := uint32(0), true; n < 1<<level && more && err == nil; n++ {
		first, last := merkle.HashRange(uint64(b), m.bucketBits(), level, n)
		opts := replica.ScanOptions{Purpose: replica.ScanForMigration, Ranges: []store.HashRange{{First: first, Last: last}}, OnCorrupt: replica.SkipCorrupt}
		err = m.Replica.Scan(b, opts, func(e *store.Entry, corrupt bool) bool {
			more = yield(e, corrupt)
			return more
		})
	}
	return err
}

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
