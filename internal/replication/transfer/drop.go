package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/purge"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
)

// This file executes [purge.DropSteps] for the buckets of which this node is not a replica.

// HintStore takes over the always-writable records of a former copy, and delivers them to the replicas.
type HintStore interface {
	// AwaitBatches waits until no batch uses a topology before epoch.
	AwaitBatches(ctx context.Context, epoch kv.Epoch) error
	// HandOffCopy returns once each record is fsynced on replicas, or stored as a hint under the sync policy.
	HandOffCopy(b kv.Bucket, batch *replica.HintBatch) error
	SyncHints() error
}

// dropChunkSize is the number of buckets that go through the steps together, and so share their fsyncs. Each has one
// replica.HintBatch in memory.
const dropChunkSize = 16

// dropFormerCopies drops the buckets that this node may have stored under an earlier topology or before a restart.
func (m *Migrator) dropFormerCopies(ctx context.Context, top *topology.Topology) {
	var buckets []kv.Bucket
	for i := range top.Buckets {
		b := kv.Bucket(i)
		if !slices.Contains(top.Route(b).Members, m.Self) && m.Buckets.HasFormerCopy(b) {
			buckets = append(buckets, b)
		}
	}
	if len(buckets) > 0 && top.MayHaveEventualRecords() {
		m.Buckets.WaitForInFlight() // so that the hints include writes admitted earlier
	}
	for chunk := range slices.Chunk(buckets, dropChunkSize) {
		if ctx.Err() != nil {
			return
		}
		m.dropChunk(ctx, top, chunk)
	}
}

func (m *Migrator) dropChunk(ctx context.Context, top *topology.Topology, buckets []kv.Bucket) {
	if m.MayDrop != nil {
		buckets = slices.DeleteFunc(buckets, func(b kv.Bucket) bool { return !m.MayDrop(top, b) })
	}
	errs := make([]error, len(buckets))
	for _, step := range purge.DropSteps() {
		m.runDropStep(ctx, top, step, buckets, errs)
	}
	for i, b := range buckets {
		if ctx.Err() != nil || errors.Is(errs[i], replica.ErrReplicasChanged) { // The next pass has the new topology
			continue
		}
		m.Retries.Record(retries.BucketDrop, int(b), errs[i])
		if errs[i] != nil {
			m.Log.Warn("failed to drop a bucket that moved to other nodes; retrying", "bucket", b, "err", errs[i])
		}
	}
}

// runDropStep runs a step for the buckets that have no error yet, and sets their errors.
func (m *Migrator) runDropStep(
	ctx context.Context, top *topology.Topology, step purge.Step, buckets []kv.Bucket, errs []error,
) {
	needsHints := m.Hints != nil && top.MayHaveEventualRecords() && slices.Contains(errs, nil)
	var sharedErr error
	switch {
	case step == purge.AwaitBatches && needsHints:
		sharedErr = m.Hints.AwaitBatches(ctx, top.Epoch)
	case step == purge.HandOffCopy && needsHints:
		wait.ForEach(buckets, func(i int, b kv.Bucket) {
			if errs[i] == nil {
				errs[i] = m.handOffCopy(ctx, b, top.Route(b))
			}
		})
	case step == purge.SyncHints && needsHints:
		sharedErr = m.Hints.SyncHints()
	case step == purge.DeleteCopy:
		for i, b := range buckets {
			if errs[i] == nil {
				errs[i] = m.Buckets.Drop(b, top.Route(b).ChangedEpoch)
			}
		}
	}
	for i := range errs {
		errs[i] = cmp.Or(errs[i], sharedErr)
	}
}

// handOffCopy hands off the always-writable records of a former copy. With W=1 this node may have the only copy
// of the latest writes.
func (m *Migrator) handOffCopy(ctx context.Context, b kv.Bucket, route *topology.Route) error {
	tree, err := m.ensureTree(ctx, b, 0 /* level */)
	if err != nil {
		return err
	}
	if tree.Records == 0 && m.Replica.StoreStats().Corrupt == 0 { // the tree omits corrupt records
		return nil
	}
	isReplicated, err := m.compareWithReplica(ctx, b, route, min(tree.Depth, maxLevel))
	if err != nil {
		return err
	}
	var batch replica.HintBatch
	var hintErr error
	latest := m.Topology()
	hasLoss := false
	addRecord := func(e *store.Entry, corrupt bool) bool {
		if corrupt {
			hasLoss = hasLoss || latest.IsEventual(e.Key)
			return true
		}
		if len(e.Record.CausalMeta) > 0 && !isReplicated(e.Hash) && !sweep.IsFlushed(&latest.View, e.Key, &e.Record) {
			batch.Add(e.Clone())
		}
		if batch.IsFull() {
			hintErr = m.Hints.HandOffCopy(b, &batch)
			batch.Reset()
		}
		return hintErr == nil
	}
	opts := replica.ScanOptions{Purpose: replica.ScanForMigration, OnCorrupt: replica.YieldCorrupt}
	err = m.Replica.Scan(b, opts, addRecord)
	if errors.Is(err, store.ErrCorrupt) {
		hasLoss = true
		err = m.scanAroundCorruption(b, addRecord)
	}
	err = errors.Join(err, hintErr)
	if err == nil {
		err = m.Hints.HandOffCopy(b, &batch)
	}
	if err == nil && hasLoss && m.RecordHintLoss != nil {
		err = m.RecordHintLoss(fmt.Sprintf("bucket %d had corrupt records when it moved to other nodes", b))
	}
	if err != nil {
		return fmt.Errorf("hand off always-writable keys: %w", err)
	}
	return nil
}

// compareWithReplica compares one level of the bucket's Merkle tree with the fsynced digests of a reachable replica.
// isReplicated reports whether the tree node of a key's hash is equal on both.
func (m *Migrator) compareWithReplica(
	ctx context.Context, b kv.Bucket, route *topology.Route, level int,
) (isReplicated func(hash uint64) bool, err error) {
	// The current replicas are the first of route.Members, so they have the same indexes. ID 0 is a retired seat.
	reachable := slices.IndexFunc(route.CurrentReplicas(), func(id kv.NodeID) bool { return id != 0 && m.isUp(id) })
	if reachable < 0 {
		return nil, errUnreachable
	}
	level, remote, err := m.fetchDigests(ctx, route.Members[reachable], b, route.Epoch, level)
	if err != nil {
		return nil, err
	}
	_, local, err := m.localDigests(ctx, b, level)
	if err != nil {
		return nil, err
	}
	for len(remote) > len(local) {
		remote = foldDigests(remote)
		level--
	}
	bucketBits := m.bucketBits()
	return func(hash uint64) bool {
		n := merkle.NodeIndex(hash, bucketBits, level)
		return local[n] == remote[n]
	}, nil
}

// scanAroundCorruption scans a bucket in small ranges, because an unreadable block ends a scan.
func (m *Migrator) scanAroundCorruption(b kv.Bucket, yield func(e *store.Entry, corrupt bool) bool) (err error) {
	const level = 8 // 256 ranges
	for n, more := uint32(0), true; n < 1<<level && more && err == nil; n++ {
		first, last := merkle.HashRange(uint64(b), m.bucketBits(), level, n)
		ranges := []store.HashRange{{First: first, Last: last}}
		opts := replica.ScanOptions{Purpose: replica.ScanForMigration, Ranges: ranges, OnCorrupt: replica.SkipCorrupt}
		err = m.Replica.Scan(b, opts, func(e *store.Entry, corrupt bool) bool {
			more = yield(e, corrupt)
			return more
		})
	}
	return err
}

// DroppedBuckets returns the buckets that the topology expects this node to delete and that it has
// deleted.
func (m *Migrator) DroppedBuckets() []kv.Bucket {
	top := m.Topology()
	self, ok := top.Node(m.Self)
	if !ok {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(top.PendingDeletes(self.Seat)), m.Buckets.HasFormerCopy)
}
