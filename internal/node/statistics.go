package node

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store/disk"
	"unkai/internal/telemetry/latency"
	"unkai/internal/telemetry/stat"
)

// report returns the statistics of the open components. It omits the client ports, which add their own lines to
// "stats". A component with several statistics declares them itself.
func (k *keyService) report() (out stat.Set) {
	p := k.components.Load()
	out.Add(k.cfg.Store).JSON("store.kind")
	out.Add(k.cfg.syncPolicy()).JSON("store.sync")
	p.Engine.Stats().Report(&out)
	p.Router.Stats().Report(&out)
	p.Coordinator.Report(&out)
	p.Eventual.Report(&out)
	p.Repairer.Stats().Report(&out, k.cfg.Now())
	p.Repairer.Counters.Report(&out)
	p.Scrubber.Stats().Report(&out)
	p.Throttle.ReportStats(&out)
	p.reportRecords(&out)
	p.reportBacklogs(&out)
	k.reportRole(&out, p)
	return out
}

func (p *components) reportRecords(out *stat.Set) {
	out.Add(p.Limiter.Evictions()).JSON("store.evictions").Stats("evictions").Info("Stats", "evicted_keys").
		Sum("evictions", stat.Total)
	out.Add(p.Replica.Stats().Purged).JSON("repair.purged").
		Metric("purged_total", "Tombstones and other obsolete records purged from this node's store.")
	corrupt := &p.Replica.Corrupt
	out.Add(corrupt.Count()).JSON("repair.damaged").Stats("unkai_damaged_keys").Sum("damaged_keys", stat.Total).
		Metric("damaged_keys", "Keys known to be corrupt on this node and not yet restored from a replica.")
	out.Add(corrupt.RestoredCount()).JSON("repair.healed").Stats("unkai_healed").Sum("healed", stat.Total).
		Metric("repair_healed_total", "Corrupt records restored from other replicas.")
	out.Add(p.Indexes.UnreadableValues()).Metric("index_unreadable_values_total",
		"Values stored or indexed that a secondary index could not read: not JSON, or nested more than 1,000 deep.")
	out.Add(p.Migrator.TransferredRecords()).JSON("operations.moved").StatsIn("cluster", "moved_keys").
		Metric("moved_keys_total", "Keys that this node has transferred to new replicas during cluster jobs.")
	out.Add(p.Migrator.TransferredBytes()).
		Metric("moved_bytes_total", "Bytes of keys and values that this node has transferred during cluster jobs.")
	scanned := p.Replica.ScannedRecords()
	scanned["index_cleanup"] = p.Indexes.ScannedRecords()
	for purpose, records := range scanned {
		out.Add(records).Metric("scanned_records_total",
			"Records read by scans of this node's store, by purpose: rebuild, scrub, repair, migration, listing (also backups and queries), mode_change, sweep (after flush_all or a mode change) or index_cleanup.", "purpose", purpose)
	}
	var syncs latency.Snapshot
	if engine, ok := p.Engine.(*disk.Engine); ok {
		syncs = engine.SyncDurations()
	}
	out.Add(syncs).Metric("fsync_duration_seconds", "Seconds per fsync of this node's write-ahead log.")
}

func (p *components) reportBacklogs(out *stat.Set) {
	backlog := p.Sweeper.Backlog()
	expiry := int64(backlog.Expiry.Seconds())
	out.Add(expiry).Stats("unkai_expiry_backlog_seconds").Sum("expiry_backlog_seconds", stat.Highest).
		Metric("expiry_backlog_seconds", "Seconds since the oldest key expired that this node must still remove.")
	out.Add(int64(backlog.Purge.Seconds())).Metric("purge_backlog_seconds",
		"Longest time in seconds that a bucket has waited for this node to purge its tombstones. It excludes waits for other replicas; see unkai_tombstones_waiting.")
	out.Add(backlog.Scans).Metric("sweep_backlog_buckets",
		"Buckets that this node must still scan once, after flush_all, a mode change or an upgrade.")
	out.Add(p.Indexes.Backlog()).Metric("index_backlog_records", "Records whose stale index entries await removal.")
	out.Add(p.Repairer.RebuildBacklog()).Metric("rebuild_backlog_buckets",
		"Buckets waiting for a scan that builds their Merkle tree and namespace counts, as after a crash or a new namespace.")
	blocked := []api.PurgeBacklog{}
	for _, b := range p.Sweeper.BlockedTombstones() {
		entry := api.PurgeBacklog{Reason: blockReasons[b.Reason], Items: b.Items, Bytes: b.Bytes}
		if b.Node != 0 {
			entry.Node = b.Node.String()
		}
		blocked = append(blocked, entry)
	}
	out.Add(blocked).JSON("repair.waits")
}

func (k *keyService) reportRole(out *stat.Set, p *components) {
	k.cluster.members.ReportManager(out)
	isManager := slices.Contains(k.cluster.members.Topology().Managers, k.id)
	out.Add(isManager).JSON("deciding.manager").StatsIn("cluster", "manager").
		Metric("manager", "1 if this node is a manager (it votes on the cluster topology), else 0.")
	since := p.Controller.LeaderSince() // In Unix milliseconds
	out.Add(since != 0).JSON("deciding.lead").StatsIn("cluster", "manager_lead").
		Metric("manager_lead", "1 if this node is the leader of the managers and advances jobs, else 0.")
	out.Add(since).JSON("deciding.lead_since")
	out.Add(since/1000).StatsIn("cluster", "manager_lead_since")
	out.Add(float64(since)/1000).Metric("manager_lead_since_seconds",
		"Unix time at which this node became the leader of the managers, or 0 if it is not the leader.")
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
