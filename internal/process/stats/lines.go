package stats

import (
	"fmt"
	"runtime"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/process/lifecycle"
	"unkai/internal/telemetry/stat"
)

// This file declares the lines of "stats" that nodes and gateways derive in the same way. Names without a prefix are
// memcached's. Names with "kai_" are those of Kai, Unkai's predecessor. Clients and monitoring tools parse both.

// Cluster is what a gateway fetches from a node to respond to "stats". The two may run different releases.
type Cluster struct {
	// Total holds the cluster-wide values, under keys such as "items" (stat.Value.Sum).
	Total stat.Terms `json:"total"`
	// Sums holds the lines that show Total, by section.
	Sums map[string][]stat.Line `json:"sums"`
	// General and Cluster are the other lines of "stats" and "stats cluster" that hold for the whole cluster.
	General []stat.Line `json:"general"`
	Cluster []stat.Line `json:"cluster"`
}

// Lines returns the cluster's part of a section.
func (c *Cluster) Lines(section string) []stat.Line {
	var derived stat.Set
	if c.Sums == nil {
		reportUnnamedSums(&derived, c.Total)
	}
	ReportSlabs(&derived, c.Total)
	shared := map[string][]stat.Line{"": c.General, "cluster": c.Cluster}
	return slices.Concat(c.Sums[section], derived.Sections()[section], shared[section])
}

// COMPAT(0.9.0): its nodes send the sums without their lines.
func reportUnnamedSums(out *stat.Set, t stat.Terms) {
	out.Add(t["items"]).Stats("curr_items").Info("Keyspace", "db0")
	out.Add(t["bytes"]).Stats("bytes").Info("Memory", "used_memory")
	out.Add(t["limit"]).Stats("limit_maxbytes").StatsIn("settings", "maxbytes").Info("Memory", "maxmemory")
	out.Add(t["evictions"]).Stats("evictions").Info("Stats", "evicted_keys")
	out.Add(t["expired"]).Stats("reclaimed").Info("Stats", "expired_keys")
	out.Add(t["siblings"]).Stats("kai_unreconciled").Stats("kai_unreconciled_get")
	out.Add(t["full"] > 0).Stats("unkai_store_full")
	out.Add(t["damaged"]).Stats("unkai_store_damaged")
	out.Add(t["syncs"]).Stats("unkai_store_syncs")
	out.Add(t["shared"]).Stats("unkai_rounds_shared")
	for _, key := range []string{"tombstones", "expiry_backlog_seconds", "damaged_keys", "healed", "timeouts"} {
		out.Add(t[key]).Stats("unkai_" + key)
	}
}

// ReportLimits declares the lines of "stats settings" about the client ports.
func ReportLimits(out *stat.Set, l *lifecycle.ClientLimits, listen string) {
	out.Add(l.MaxConns).StatsIn("settings", "maxconns")
	out.Add(l.MaxValue).StatsIn("settings", "item_size_max")
	out.Add(int(l.IdleTimeout.Seconds())).StatsIn("settings", "idle_timeout")
	out.Add(listen).StatsIn("settings", "inter")
	out.Add("yes").StatsIn("settings", "cas_enabled")
	flushEnabled := "yes"
	if l.RejectsFlushAll() {
		flushEnabled = "no"
	}
	out.Add(flushEnabled).StatsIn("settings", "flush_enabled")
	out.Add(l.RequestTimeout.Milliseconds()).StatsIn("settings", "request_timeout_ms")
}

// vnodes is how many virtual nodes a node of weight 1 has. Only the stats of Kai report it.
const vnodes = 128

// ReportTopology declares the lines that every node and gateway knows locally. Kai's documentation and its code name
// some values differently, so those appear twice.
func ReportTopology(out *stat.Set, self kv.NodeID, top *topology.View) {
	n, r, w := top.Quorum()
	out.Add(self).Stats("kai_node")
	out.Add(fmt.Sprintf("%d:%d:%d", n, r, w)).Stats("kai_quorum")
	out.Add(top.Buckets).Stats("kai_buckets").Stats("kai_number_of_buckets").StatsIn("settings", "buckets")
	out.Add(vnodes).Stats("kai_vnodes").Stats("kai_number_of_virtual_nodes")
	out.Add(top.FeatureLevel()).Stats("unkai_feature_level")
	out.Add(len(top.Nodes)).Stats("kai_curr_nodes")
	out.Add(fmt.Sprintf("%016x", top.PublicID())).Stats("unkai_cluster")
	out.Add(top.Epoch).Stats("unkai_epoch")
	out.Add(runtime.NumGoroutine()).Stats("go_goroutines")
	out.Add(runtime.Version()).Stats("go_version")
	evictions := "off"
	if slices.ContainsFunc(top.Namespaces, func(ns topology.Namespace) bool { return ns.Evict }) {
		evictions = "on"
	}
	out.Add(evictions).StatsIn("settings", "evictions")
}

// ReportSlabs declares the lines of "stats items" and "stats slabs". There are no slabs, so class 1 has all items.
// Only the former has mem_requested, because Prometheus' memcached exporter fails when it finds that in both.
func ReportSlabs(out *stat.Set, t stat.Terms) {
	out.Add(t["items"]).StatsIn("items", "items:1:number").StatsIn("slabs", "1:used_chunks")
	out.Add(t["bytes"]).StatsIn("items", "items:1:mem_requested")
	out.Add(t["expired"]).StatsIn("items", "items:1:reclaimed")
	out.Add(t["evictions"]).StatsIn("items", "items:1:evicted")
	for _, name := range []string{
		"age", "evicted_nonzero", "evicted_time", "evicted_unfetched", "evicted_active", "outofmemory", "tailrepairs",
	} {
		out.Add(0).StatsIn("items", "items:1:"+name)
	}
	const page = 1 << 20 // memcached's slab page size
	chunks := t["items"] + t["tombstones"]
	size := max(t["used"]/max(chunks, 1), 1)
	out.Add(size).StatsIn("slabs", "1:chunk_size")
	out.Add(max(page/size, 1)).StatsIn("slabs", "1:chunks_per_page")
	out.Add((t["used"]+page-1)/page).StatsIn("slabs", "1:total_pages")
	out.Add(chunks).StatsIn("slabs", "1:total_chunks")
	out.Add(t["tombstones"]).StatsIn("slabs", "1:free_chunks")
	out.Add(0).StatsIn("slabs", "1:free_chunks_end")
	out.Add(1).StatsIn("slabs", "active_slabs")
	out.Add(t["used"]).StatsIn("slabs", "total_malloced")
}
