package node

import (
	"context"
	"fmt"
	"time"

	"unkai/internal/base/sliceutil"
	"unkai/internal/cluster/recovery"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/disk/salvage"
)

// A node must not discard a damaged store or a former bucket on disk that may be the last copy of a key.

// storeDamage describes a store that the node must not serve.
type storeDamage struct {
	condition disaster.Condition
	reason    string
	needsCopy bool // A salvage must copy the records, which needs free space
	isForeign bool // The store belongs to another cluster
}

var oldCopy = storeDamage{condition: disaster.Outdated, reason: "the data directory is an older copy"}

// coverageInterval is the time between two checks of the other replicas.
const coverageInterval = 500 * time.Millisecond

// awaitCoverage waits until intact replicas hold every acknowledged write of the damaged store. An
// operator's recovery ends the wait through ctx.
func (d *localData) awaitCoverage(ctx context.Context, damage *storeDamage) error {
	isAlone := len(d.cluster.members.KnownTopology().Nodes) == 1 && !d.starter.IsStale()
	// No replica can cover a single node. It waits only if there is data to recover, and an HTTP port on
	// which the operator can start the recovery.
	if isAlone && damage.condition != disaster.Empty && d.cfg.HTTP == "" {
		return fmt.Errorf("%s: %s: mount or restore the right store, or accept what is left with 'unkai serve --restored'; see docs/RECOVERY.md",
			d.dir.StorePath(), damage.reason)
	}
	if isAlone && damage.condition == disaster.Empty {
		return fmt.Errorf("%s: %s: mount or restore the right store, or start empty in another directory with --data; see docs/RECOVERY.md",
			d.dir.StorePath(), damage.reason)
	}
	d.process.damage.Store(damage)
	d.process.setPhase("checking whether other replicas hold the data of this node's store")
	coverage := &recovery.Coverage{
		Participant: d.cluster.recovery,
		Remotes:     d.cluster.remotes,
		ServingFunc: d.cluster.members.ServingFunc,
	}
	for attempt := 0; ; attempt++ {
		if err := d.starter.Refresh(ctx); err != nil {
			return err
		}
		err := d.checkCoverage(ctx, coverage, damage)
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		d.process.setPhase(fmt.Sprintf("waiting: %s, and %v", damage.reason, err))
		if attempt == 0 {
			d.cfg.Log.Error(
				"this node keeps its damaged store and does not serve, because it may hold the last copy of some keys",
				"data", d.cfg.DataDir, "reason", damage.reason, "err", err,
				"hint", "start the other nodes, or put the right files back and restart this node, or run 'unkai recover'; see docs/RECOVERY.md")
			d.process.onWaiting()
		}
		d.cluster.recovery.AnnounceAddress(ctx)
		select {
		case err := <-d.process.Failed():
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(coverageInterval):
		}
	}
}

// checkCoverage returns why the damaged store is still needed, or nil. A write of an always-writable key
// may be on this node alone, so it first hands off the readable records and then checks again.
func (d *localData) checkCoverage(ctx context.Context, coverage *recovery.Coverage, damage *storeDamage) error {
	top := d.cluster.members.KnownTopology()
	// A handoff reads the built-in memory store or the store's files, so it skips a replacement (Config.Engine).
	needsHandoff := damage.condition != disaster.Empty && top.HasEventualKeys() && d.cfg.Engine == nil
	err := coverage.Check(ctx, top)
	if err != nil || !needsHandoff {
		return err
	}
	if d.cfg.Store == StoreMemory {
		err = coverage.HandOff(ctx, top, d.carried.listRecords(top.Buckets))
	} else {
		err = d.handOffDiskStore(ctx, coverage, top)
	}
	if err != nil {
		return err
	}
	return coverage.Check(ctx, top)
}

func (d *localData) handOffDiskStore(ctx context.Context, coverage *recovery.Coverage, top *topology.Topology) error {
	cfg, err := d.diskConfig(top.Buckets)
	if err != nil {
		return err
	}
	reader, err := salvage.OpenReader(cfg.Files())
	if err != nil {
		return err
	}
	defer reader.Close()
	return coverage.HandOff(ctx, top, func(yield func(store.Entry) bool) {
		for {
			r, ok := reader.Next()
			if !ok {
				return
			}
			if !r.IsUnreadable && !yield(r.Entry) {
				return
			}
		}
	})
}

// mayDropBucket reports whether this node may delete its former copy of a bucket. That copy may be
// the last one while the bucket's replicas are down.
// Any N-W+1 intact replicas (CoveringReplicas) together hold all acknowledged writes.
func (d *localData) mayDropBucket(top *topology.Topology, b kv.Bucket) bool {
	serving := sliceutil.Count(top.Route(b).CurrentReplicas(), d.cluster.members.ServingFunc(top))
	if d.cfg.Store == StoreMemory || serving >= top.CoveringReplicas(b) {
		return true
	}
	isEmpty := true
	d.store.engine.Scan(b)(func(store.Entry, error) bool {
		isEmpty = false // An unreadable record counts too
		return false
	})
	return isEmpty
}
