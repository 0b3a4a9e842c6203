package store

import (
	"time"

	"unkai/internal/telemetry/stat"
)

// Stats holds an engine's counters. Record counts are exact, even after a crash. Each record is
// counted in one of Items, Tombstones and Promises. A corrupt record may or may not be counted
// until it is restored, purged or dropped.
type Stats struct {
	Counts
	UsedBytes    int64 // Memory or disk space in use
	LimitBytes   int64 // Maximum of UsedBytes; 0 if the engine sets no limit
	Full         bool  // Whether writes that need more space are rejected
	ReusesSpace  bool  // Whether a delete frees space at once, even if UsedBytes stays the same
	Rejected     int64 // Writes that failed with ErrFull; counted only if ReusesSpace is set
	Corrupt      int64 // Corrupt records found since the engine was opened
	MissingFiles int64 // Files of values that were missing or truncated at the start and are still referenced
	Syncs        int64 // Number of fsyncs
	Writes       int64 // Writes applied
	CacheHits    int64 // Reads served without the disk, in engines that use one
	CacheMisses  int64
	CacheBytes   int64

	CompactionDebt int64         // Bytes that compactions must rewrite to catch up
	Level0Depth    int64         // Sublevels in level 0 of the LSM tree
	WriteStalls    int64         // Times that all writes stopped for a flush or a compaction
	WriteDelay     time.Duration // Total delay of commits for the sake of compactions
	IsDiskBound    bool          // Whether operations mostly wait for the disk
}

// Report declares the engine's statistics.
func (s Stats) Report(out *stat.Set) {
	out.Add(s.Items).JSON("store.items").Stats("curr_items").Info("Keyspace", "db0").Sum("items", stat.PerKey).
		Metric("store_items", "Items in this node's store, including expired items that are not yet removed.")
	out.Add(s.Tombstones).JSON("store.tombstones").Stats("unkai_tombstones").Sum("tombstones", stat.PerKey).
		Metric("store_tombstones", "Tombstones (records of deleted keys) in this node's store.")
	out.Add(s.Bytes).JSON("store.bytes").Stats("bytes").Info("Memory", "used_memory").Sum("bytes", stat.PerKey).
		Metric("store_items_bytes", "Total size in bytes of the keys and values in this node's store.")
	out.Add(s.UsedBytes).JSON("store.used").Sum("used", stat.PerKey).
		Metric("store_used_bytes", "Bytes of memory or disk that this node's store uses.")
	out.Add(s.LimitBytes).JSON("store.limit").Stats("limit_maxbytes").StatsIn("settings", "maxbytes").
		Info("Memory", "maxmemory").Sum("limit", stat.Capacity).
		Metric("store_limit_bytes", "Maximum size in bytes of this node's store, or 0 if it has no limit.")
	out.Add(s.Full).JSON("store.full").Stats("unkai_store_full").Sum("full", stat.Highest).
		Metric("store_full", "1 if this node's store is full and rejects writes that need more space, else 0.")
	out.Add(s.Corrupt).JSON("store.damaged").Stats("unkai_store_damaged").Sum("damaged", stat.Total).
		Metric("store_damaged_records_total", "Corrupt records found in this node's store.")
	out.Add(s.Writes).JSON("store.writes").Metric("store_writes_total", "Writes applied to this node's store.")
	out.Add(s.Syncs).JSON("store.syncs").Stats("unkai_store_syncs").Sum("syncs", stat.Total).
		Metric("store_syncs_total", "Disk syncs (fsync) requested by this node's store.")
	out.Add(s.CacheHits).JSON("store.cache_hits").
		Metric("store_cache_hits_total", "Store reads served from the record cache.")
	out.Add(s.CacheMisses).JSON("store.cache_misses").
		Metric("store_cache_misses_total", "Store reads that missed the record cache.")
	out.Add(s.CacheBytes).JSON("store.cache_bytes").
		Metric("store_cache_bytes", "Bytes of memory that the store's record cache uses.")
	out.Add(s.CompactionDebt).
		Metric("compaction_debt_bytes", "Estimated bytes that compactions must rewrite to catch up.")
	out.Add(s.Level0Depth).Metric("level0_depth", "Sublevels in level 0 of the disk store. Writes slow down from 20.")
	out.Add(s.WriteStalls).Metric("write_stalls_total", "Times that all writes stopped for a flush or a compaction.")
	out.Add(s.WriteDelay.Seconds()).
		Metric("write_delay_seconds_total", "Time for which commits were delayed so that compactions keep up.")
}
