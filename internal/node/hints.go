package node

import (
	"context"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/store/disk"
	"unkai/internal/store/disk/salvage"
	"unkai/internal/store/memory"
	"unkai/internal/telemetry/retries"
)

const (
	// Hints are limited to maxHintBytes. A memory store also limits them to 1/hintMemoryDivisor of
	// --memory, because they do not count toward that limit.
	maxHintBytes      = 1 << 30
	hintMemoryDivisor = 8
)

// The node stores a hint if, for example, too few of a key's replicas confirmed a write, and delivers it to them
// later (hinted handoff). Hints have a store of their own. localData.carried keeps a hint store in memory across a
// restart (carryover.go).

// hintLimit returns the maximum size in bytes of the hints that this node stores.
// Above it, the node rejects new hints, so that a long outage of a peer cannot use up its space.
func (d *localData) hintLimit() int64 {
	if d.cfg.Store == StoreMemory && d.cfg.MemoryBytes > 0 {
		return min(maxHintBytes, d.cfg.MemoryBytes/hintMemoryDivisor)
	}
	return maxHintBytes
}

// openHints opens the store for hinted handoff, which is of the same kind as the main store.
func (d *localData) openHints() (store.Engine, error) {
	if d.cfg.OpenHints != nil {
		return d.cfg.OpenHints()
	}
	buckets := d.cluster.members.Topology().Buckets
	if !d.hasHintsOnDisk() {
		return d.carried.openHints(memory.Config{
			Buckets:    buckets,
			LimitBytes: max(memory.MinLimit, 2*d.hintLimit()),
			Now:        d.cfg.Now,
		})
	}
	policy, err := disk.ParseSyncPolicy(d.cfg.Sync)
	if err != nil {
		return nil, err
	}
	cfg := disk.Config{
		Dir:             d.dir.HintsPath(),
		SyncedFile:      d.dir.HintsSyncedPath(),
		Buckets:         buckets,
		DropUnreadable:  true,
		Sync:            policy,
		CacheBytes:      hintCacheBytes,
		MemTableBytes:   d.cfg.MemTableBytes,
		MaxPendingBytes: d.cfg.BufferBytes,
		Log:             d.cfg.Log,
		OnFailure:       d.process.Fail,
		Now:             d.cfg.Now,
	}
	if err := d.salvageHints(cfg); err != nil {
		return nil, err
	}
	return disk.Open(cfg)
}

func (d *localData) hasHintsOnDisk() bool {
	return d.hasStoreOnDisk() && d.cfg.OpenHints == nil
}

const (
	// hintCacheBytes is small, because this cache uses memory in addition to --cache.
	hintCacheBytes = 1 << 20 // The read cache of the hint store
	// hintRebuildInterval keeps a failing disk from restarting the node continuously.
	hintRebuildInterval = 10 * time.Minute
	corruptHintsReason  = "the hint store has corrupt records"
)

// salvageHints replaces a damaged hint store with its readable records. Hints are only ever merged, so
// those are safe to deliver.
// hintLoss keeps a record of the loss until an operator acknowledges it.
func (d *localData) salvageHints(cfg disk.Config) error {
	reason, err := salvage.FindDamage(cfg.Files())
	if err != nil {
		return err
	}
	if reason == "" && !d.carried.mustRebuildHints {
		return nil
	}
	if reason != "" {
		if err := d.hintLoss.Record(reason); err != nil { // The salvage removes the evidence
			return err
		}
	}
	report, err := disk.Salvage(cfg)
	if err == nil && !report.Rebuilt { // Salvage has accepted the store in place, without reading the SSTables
		reason, err = salvage.FindDamage(cfg.Files())
		if reason != "" || d.carried.mustRebuildHints {
			report, err = disk.Rebuild(cfg)
		}
	}
	if err == nil {
		d.carried.mustRebuildHints = false
		logSalvage(d.cfg.Log, cfg.Dir, report)
	}
	return err
}

// watchHints logs a full hint store. It also reports and removes the corruption that any read finds there.
// A corrupt block also hides the hints after it. Only a closed store can be rebuilt, so the node restarts.
func (n *instance) watchHints(ctx context.Context, p *components) {
	var reported int64 // The hint store's count of corrupt records when the loss was last recorded
	wasFull := false
	for range wait.Ticks(ctx.Done(), time.Second) {
		hints := p.Eventual.Hints()
		if hints == nil {
			continue
		}
		wasFull = n.logHintSpace(hints, wasFull)
		if found := hints.StoreStats().Corrupt; found > reported {
			err := n.hintLoss.Record(corruptHintsReason)
			if err == nil && !n.data.hasHintsOnDisk() {
				err = p.Eventual.DropCorruptHints()
				found = hints.StoreStats().Corrupt
			}
			n.retries.Record(retries.HintStore, 0, err)
			if err != nil {
				n.cfg.Log.Warn("failed to handle corrupt hints; retrying",
					"err", err, "hint", "check the disk and the memory; if this repeats, restart the node")
				continue
			}
			reported = found
		}
		needsRebuild := reported > 0 && n.data.hasHintsOnDisk()
		if needsRebuild && time.Since(n.data.carried.hintRestartAt) > hintRebuildInterval && n.canRestart() {
			n.cfg.Log.Info("restarting to rebuild the hint store")
			n.data.carried.mustRebuildHints = true
			n.data.carried.hintRestartAt = time.Now()
			n.process.interrupt(ErrRestart)
			return
		}
	}
}

// logHintSpace logs when the hint store fills up or has space again. It reports whether the store is full.
func (n *instance) logHintSpace(hints *replica.Hints, wasFull bool) (isFull bool) {
	isFull = hints.IsFull()
	if isFull && !wasFull {
		n.cfg.Log.Warn("the hint store is full; rejecting writes whose replicas are unreachable",
			"bytes", hints.StoreStats().Bytes, "limit", n.data.hintLimit(),
			"hint", "start the nodes that are down, or fix the network partition")
	} else if wasFull && !isFull {
		n.cfg.Log.Info("the hint store has space again")
	}
	return isFull
}

// canRestart reports whether a restart is safe, or at least cannot become safer. If no node is unreachable, corrupt or
// at risk, there is nothing to wait for. A single node, for example, can never restart without an outage.
func (n *instance) canRestart() bool {
	ft := n.status.Status().FaultTolerance
	if ft == nil {
		return false
	}
	return ft.RestartSafe || len(ft.Unreachable)+len(ft.Corrupt)+len(ft.ImpairedNodes(api.EffectAtRisk)) == 0
}
