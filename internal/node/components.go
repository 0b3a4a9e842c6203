package node

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/cluster/controller"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/limits"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/datapath/sweep"
	"unkai/internal/health/verdict"
	"unkai/internal/monitor/activity"
	"unkai/internal/monitor/latency"
	"unkai/internal/node/status"
	"unkai/internal/process/stats"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/query/indexes"
	"unkai/internal/query/listing"
	"unkai/internal/query/nsstats"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/scrub"
	"unkai/internal/replication/throttle"
	"unkai/internal/replication/transfer"
	"unkai/internal/server/frontend"
	"unkai/internal/store"
	"unkai/internal/store/disk"
)

// components are the parts of a node that need an open store. openComponents creates them.
// The fields do not change after it has published them in keyService.components.
type components struct {
	Engine      store.Engine
	Replica     *replica.Local
	Turns       *handover.Table          // Which node may run the rounds of each bucket
	Coordinator *coordinator.Coordinator // For strong keys
	Eventual    *eventual.Coordinator    // For always-writable keys
	KeyCounter  *nsstats.Counter         // Statistics of each namespace
	Limiter     *limits.Limiter          // Limits and eviction of namespaces
	Repairer    *repair.Repairer
	Migrator    *transfer.Migrator
	Lister      *listing.Lister
	Deleter     *bulkdelete.Deleter
	Indexes     *indexes.Maintainer
	Sweeper     *sweep.Sweeper // Expires items and purges tombstones
	Scrubber    *scrub.Scrubber
	Throttle    *throttle.Pacer        // Paces background copies
	Controller  *controller.Controller // Advances jobs while this node is the leader
	Gate        *admission.Gate        // Admits client requests
	Router      *router.Router
	Frontend    *frontend.Server // Nil if the node has no client or HTTP listener
	HotKeys     activity.KeyTracker
	SlowLog     activity.SlowLog
	History     activity.History

	Latencies    latency.Recorder // Client batches that this node runs
	GatewayReads latency.Recorder // Reads that its replica serves for gateways
}

// statusSources returns what the status reporter reads, or nil until the components are open.
func (k *keyService) statusSources() *status.Sources {
	p := k.components.Load()
	if p == nil {
		return nil
	}
	return &status.Sources{
		FillStatus: k.fillStatus,
		Replica:    p.Replica,
		KeyCounter: p.KeyCounter,
		HotKeys:    &p.HotKeys,
		SlowLog:    &p.SlowLog,
		History:    &p.History,
	}
}

// storeFaults returns the damage or the unrestored corruption of the store. A missing file does not
// count once its records are restored, although the store refers to it until a compaction.
func (n *instance) storeFaults() api.StoreFaults {
	out := api.StoreFaults{Damage: n.process.Damage(), HintLoss: n.hintLoss.Reason()}
	out.Impairments = n.selfCheck.ListImpairments()
	p := n.keys.components.Load()
	if p == nil || !n.inbound.isOpen.Load() {
		return out
	}
	out.BallotWarning = verdict.DescribeBallotUsage(p.Coordinator.BallotsUsed())
	if buckets := p.Replica.CorruptBuckets(); len(buckets) > 0 {
		out.Buckets = topology.NewBucketSet(buckets)
		out.CorruptKeys = p.Replica.Corrupt.Count()
		out.MissingFiles = p.Engine.Stats().MissingFiles
	}
	return out
}

// fillStatus copies the counters of the components into a status.
func (k *keyService) fillStatus(out *api.Status) {
	p := k.components.Load()
	manager := k.cluster.members.ManagerStats()
	leaderSince := p.Controller.LeaderSince()
	strong := p.Coordinator.Stats()
	alwaysWritable := p.Eventual.Stats()
	throttleState := p.Throttle.State()
	reads, writes := p.Latencies.Recent()
	out.Store = k.storeCounters(p)
	out.Clients = stats.Clients(p.Frontend, k.cfg.MaxConns)
	out.Rounds = &api.RoundsStatus{
		Shared:   strong.Shared,
		Expired:  strong.Expired,
		Retried:  strong.Retried,
		Timeouts: strong.Timeouts,
	}
	out.Rounds.BallotsUsed = p.Coordinator.BallotsUsed()
	out.Operations = stats.Operations(p.Router)
	out.Overload = p.describeOverload()
	out.Operations.Prepared = strong.Prepared
	out.Operations.Hedged = strong.Hedged
	out.Operations.SiblingReads = alwaysWritable.SiblingReads
	out.Operations.KeysTransferred = p.Migrator.TransferredRecords()
	out.Operations.BytesTransferred = p.Migrator.TransferredBytes()
	out.ClientLatencies = stats.ClientLatencies(p.Frontend)
	out.Latencies = &api.Latencies{
		Reads:  api.NewLatency(reads.Batches, reads.P99),
		Writes: api.NewLatency(writes.Batches, writes.P99),
	}
	out.Eventual = &api.EventualStats{
		UnderReplicated: alwaysWritable.UnderReplicated,
		Hinted:          alwaysWritable.Hinted,
		HandedOff:       alwaysWritable.HandedOff,
		PeerReads:       alwaysWritable.PeerReads,
	}
	out.Manager = &api.ManagerStatus{
		IsManager:         slices.Contains(k.cluster.members.Topology().Managers, k.id),
		IsLeader:          leaderSince != 0,
		LeaderSince:       leaderSince,
		Rounds:            manager.Rounds,
		TopologyChanges:   manager.TopologyChanges,
		TopologyChangedAt: manager.ChangedAt,
	}
	out.Repair = p.repairStatus(k.cfg.Now())
	out.Throttle = api.ThrottleStatus{
		Throughput:   throttleState.Throughput,
		Limit:        throttleState.RateLimit,
		LatencyRatio: throttleState.LatencyRatio,
		SlowReceiver: throttleState.SlowReceiver,
		Rebuilding:   throttleState.Rebuilding,
		CopiedBytes:  p.Throttle.CopiedBytes(),
	}
	if hints := p.Eventual.Hints(); hints != nil {
		h := hints.StoreStats()
		out.Eventual.Hints, out.Eventual.HintBytes = h.Items+h.Tombstones, h.Bytes
	}
}

func (e *env) storeCounters(p *components) *api.StoreStatus {
	st, backlog := p.Engine.Stats(), p.Sweeper.Backlog()
	out := &api.StoreStatus{
		Kind:                 e.cfg.Store,
		Sync:                 e.cfg.syncPolicy(),
		Items:                st.Items,
		Tombstones:           st.Tombstones,
		Bytes:                st.Bytes,
		Used:                 st.UsedBytes,
		Limit:                st.LimitBytes,
		Full:                 st.Full,
		Corrupt:              st.Corrupt,
		Writes:               st.Writes,
		Syncs:                st.Syncs,
		CacheHits:            st.CacheHits,
		CacheMisses:          st.CacheMisses,
		CacheBytes:           st.CacheBytes,
		CompactionDebt:       st.CompactionDebt,
		Level0Depth:          st.Level0Depth,
		WriteStalls:          st.WriteStalls,
		WriteDelay:           st.WriteDelay,
		UnreadableValues:     p.Indexes.UnreadableValues(),
		Evictions:            p.Limiter.Evictions(),
		IndexBacklog:         p.Indexes.Backlog(),
		Scanned:              p.Replica.ScannedRecords(),
		ExpiryBacklogSeconds: int64(backlog.Expiry.Seconds()),
		PurgeBacklogSeconds:  int64(backlog.Purge.Seconds()),
		SweepBacklogBuckets:  int64(backlog.Scans),
	}
	out.Scanned["index_cleanup"] = p.Indexes.ScannedRecords()
	if engine, ok := p.Engine.(*disk.Engine); ok {
		out.SyncDurations = engine.SyncDurations()
	}
	return out
}

// describeOverload returns nil unless the node is overloaded.
func (p *components) describeOverload() *api.Overload {
	if p.Engine.Stats().IsDiskBound {
		return stats.Overload(p.Gate, "disk")
	}
	return stats.Overload(p.Gate, "cpu")
}

func (p *components) repairStatus(now int64) *api.RepairStatus {
	r, records, scrubbed := p.Repairer.Stats(), &p.Repairer.Counters, p.Scrubber.Stats()
	out := &api.RepairStatus{
		Unreconciled:     r.Unreconciled,
		Equal:            r.Compared,
		Different:        r.Differed,
		RecordsInstalled: records.Installed.Load(),
		RecordsSent:      records.Sent.Load(),
		Rounds:           records.Rounds.Load(),
		Failed:           records.Failed.Load(),
		Bytes:            records.BytesSent.Load() + records.BytesReceived.Load(),
		Purged:           p.Replica.Stats().Purged,
		CorruptKeys:      p.Replica.Corrupt.Count(),
		Restored:         p.Replica.Corrupt.RestoredCount(),
		PurgeBacklog:     []api.PurgeBacklog{},
		Scrubbed:         scrubbed.Records,
		ScrubPasses:      scrubbed.Passes,
		ScrubCorrupt:     scrubbed.Corrupt,
		ScrubBucket:      scrubbed.Bucket,
		ScrubMismatches:  scrubbed.Mismatches,
		RebuildBacklog:   p.Repairer.RebuildBacklog(),
	}
	if r.OldestVerifiedAt != 0 {
		out.OldestBucket = new(int(r.OldestBucket))
		out.OldestSeconds = float64(max(0, now-r.OldestVerifiedAt)) / 1000
	}
	for _, b := range p.Sweeper.BlockedTombstones() {
		backlog := api.PurgeBacklog{Reason: blockReasons[b.Reason], Items: b.Items, Bytes: b.Bytes}
		if b.Node != 0 {
			backlog.Node = b.Node.String()
		}
		out.PurgeBacklog = append(out.PurgeBacklog, backlog)
	}
	return out
}

// blockReasons are the released names of the reasons why tombstones cannot be purged.
var blockReasons = map[sweep.BlockReason]string{
	sweep.BlockedByUnreachable:  "away",
	sweep.BlockedByUnresponsive: "silent",
	sweep.BlockedByStaleReplica: "different",
	sweep.BlockedByMigration:    "moving",
	sweep.BlockedByLostReplica:  "lost",
	sweep.BlockedUntilSweep:     "due",
	sweep.BlockedByDataLoss:     "data_loss",
}
