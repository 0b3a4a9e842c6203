package stats

import (
	"fmt"
	"runtime"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/process/lifecycle"
	"unkai/internal/server/frontend"
)

// Store holds the values behind "stats", for one node or the whole cluster. The JSON names cross the
// network between nodes and gateways, which may run different releases.
type Store struct {
	// In a cluster these count each key once, not once per replica. They are estimates, which are scaled
	// from the sums over the nodes that responded.
	Items      int64 `json:"items"`
	Tombstones int64 `json:"tombstones"`
	Bytes      int64 `json:"bytes"`
	Used       int64 `json:"used"`  // Bytes of disk or memory; Bytes counts only keys and values
	Limit      int64 `json:"limit"` // 0: none

	// In a cluster this is the maximum over the nodes that responded.
	ExpiryBacklogSeconds int64 `json:"expiry_backlog_seconds"`

	// In a cluster these are sums over the nodes that responded.
	FullStores  int64 `json:"full"`         // Number of full stores
	Corrupt     int64 `json:"damaged"`      // Corrupt records found
	CorruptKeys int64 `json:"damaged_keys"` // Those not restored yet
	Restored    int64 `json:"healed"`       // Corrupt records restored from a replica
	Syncs       int64 `json:"syncs"`
	Expired     int64 `json:"expired"`
	Evictions   int64 `json:"evictions"`
	Shared      int64 `json:"shared"` // Operations that shared a consensus round
	Timeouts    int64 `json:"timeouts"`
	Siblings    int64 `json:"siblings"` // Reads that found conflicting versions
}

// Cluster is the data that a gateway fetches from a node to respond to "stats".
type Cluster struct {
	Total Store `json:"total"`
	// General and Cluster are lines of "stats" and "stats cluster" that hold for the whole cluster.
	General Lines `json:"general"`
	Cluster Lines `json:"cluster"`
}

// Lines are lines of the memcached command "stats". Nodes and gateways build their replies with its Add
// methods. In the general section, names without a prefix are memcached's. Names with "kai_" are those of Kai,
// Unkai's predecessor.
// Clients and monitoring tools parse both.
type Lines []frontend.Stat

// Add adds a line.
func (lines *Lines) Add(name string, value any) {
	*lines = append(*lines, frontend.Stat{Name: name, Value: fmt.Sprint(value)})
}

// AddFlag adds a line whose value is 1 or 0.
func (lines *Lines) AddFlag(name string, set bool) {
	if set {
		lines.Add(name, 1)
	} else {
		lines.Add(name, 0)
	}
}

// AddLimits adds the lines of "stats settings" that nodes and gateways share.
func (lines *Lines) AddLimits(l *lifecycle.ClientLimits, listen string) {
	lines.Add("maxconns", l.MaxConns)
	lines.Add("item_size_max", l.MaxValue)
	lines.Add("idle_timeout", int(l.IdleTimeout.Seconds()))
	lines.Add("inter", listen)
	lines.Add("cas_enabled", "yes")
	flushEnabled := "yes"
	if l.RejectsFlushAll() {
		flushEnabled = "no"
	}
	lines.Add("flush_enabled", flushEnabled)
	lines.Add("request_timeout_ms", l.RequestTimeout.Milliseconds())
}

// AddEvictionSetting adds the line of "stats settings" that shows whether any namespace is a cache.
func (lines *Lines) AddEvictionSetting(top *topology.View) {
	setting := "off"
	for i := range top.Namespaces {
		if top.Namespaces[i].Evict {
			setting = "on"
		}
	}
	lines.Add("evictions", setting)
}

// AddStore adds the lines of "stats" about stored data.
func (lines *Lines) AddStore(s *Store) {
	lines.Add("curr_items", s.Items)
	lines.Add("bytes", s.Bytes)
	lines.Add("limit_maxbytes", s.Limit)
	lines.Add("evictions", s.Evictions)
	lines.Add("reclaimed", s.Expired)
	lines.Add("kai_unreconciled", s.Siblings)
	lines.Add("kai_unreconciled_get", s.Siblings)
	lines.Add("unkai_tombstones", s.Tombstones)
	lines.Add("unkai_expiry_backlog_seconds", s.ExpiryBacklogSeconds)
	lines.AddFlag("unkai_store_full", s.FullStores > 0)
	lines.Add("unkai_store_damaged", s.Corrupt)
	lines.Add("unkai_damaged_keys", s.CorruptKeys)
	lines.Add("unkai_healed", s.Restored)
	lines.Add("unkai_store_syncs", s.Syncs)
	lines.Add("unkai_rounds_shared", s.Shared)
	lines.Add("unkai_timeouts", s.Timeouts)
}

// vnodes is how many virtual nodes a node of weight 1 has. Only the stats of Kai report it.
const vnodes = 128

// AddProcess adds the lines of "stats" that every node and gateway knows locally. Kai's
// documentation and its code name some values differently, so those appear twice.
func (lines *Lines) AddProcess(self unkai.NodeID, top *topology.View, o *api.OperationStats) {
	n, r, w := top.Quorum()
	lines.Add("kai_node", self)
	lines.Add("kai_quorum", fmt.Sprintf("%d:%d:%d", n, r, w))
	lines.Add("kai_buckets", top.Buckets)
	lines.Add("kai_number_of_buckets", top.Buckets)
	lines.Add("kai_vnodes", vnodes)
	lines.Add("kai_number_of_virtual_nodes", vnodes)
	lines.Add("unkai_feature_level", top.FeatureLevel())
	lines.Add("kai_curr_nodes", len(top.Nodes))
	lines.Add("unkai_cluster", fmt.Sprintf("%016x", top.PublicID()))
	lines.Add("unkai_epoch", top.Epoch)
	lines.Add("unkai_operations_running", o.Running)
	lines.Add("unkai_operations_refused", o.Rejected)
	lines.Add("unkai_operations_sent", o.Forwarded)
	lines.Add("unkai_operations_rerouted", o.Rerouted)
	lines.Add("go_goroutines", runtime.NumGoroutine())
	lines.Add("go_version", runtime.Version())
}

// AddItems adds the lines of "stats items". There are no slabs, so class 1 has all items.
func (lines *Lines) AddItems(s *Store) {
	lines.Add("items:1:number", s.Items)
	lines.Add("items:1:mem_requested", s.Bytes)
	lines.Add("items:1:reclaimed", s.Expired)
	lines.Add("items:1:evicted", s.Evictions)
	alwaysZero := []string{
		"age", "evicted_nonzero", "evicted_time", "evicted_unfetched", "evicted_active", "outofmemory", "tailrepairs",
	}
	for _, zero := range alwaysZero {
		lines.Add("items:1:"+zero, 0)
	}
}

// AddSlabs adds the lines of "stats slabs". It leaves out mem_requested, because Prometheus'
// memcached exporter fails when it finds that both here and in "stats items".
func (lines *Lines) AddSlabs(s *Store, commands map[string]int64) {
	const page = 1 << 20 // memcached's slab page size
	chunks := s.Items + s.Tombstones
	size := max(s.Used/max(chunks, 1), 1)
	lines.Add("1:chunk_size", size)
	lines.Add("1:chunks_per_page", max(page/size, 1))
	lines.Add("1:total_pages", (s.Used+page-1)/page)
	lines.Add("1:total_chunks", chunks)
	lines.Add("1:used_chunks", s.Items)
	lines.Add("1:free_chunks", s.Tombstones)
	lines.Add("1:free_chunks_end", 0)
	perClass := []string{
		"get_hits", "cmd_set", "delete_hits", "incr_hits", "decr_hits", "cas_hits", "cas_badval", "touch_hits",
	}
	for _, name := range perClass {
		lines.Add("1:"+name, commands[name])
	}
	lines.Add("active_slabs", 1)
	lines.Add("total_malloced", s.Used)
}

// AddPeers adds the lines of "stats peers": the state of the connection to each node.
func (lines *Lines) AddPeers(links []api.Link) {
	for _, l := range links {
		row := func(name string, value any) { lines.Add(l.Node+":"+name, value) }
		lines.AddFlag(l.Node+":up", l.Up)
		row("round_trip_us", int64(l.RoundTrip*1e6))
		row("open", l.InFlight)
		row("waiting_bytes", l.QueuedBytes)
		row("questions", l.Calls)
		row("refused", l.Rejected)
		row("timeouts", l.Timeouts)
		row("lost", l.Lost)
		row("connects", l.Connects)
		row("bytes_received", l.BytesIn)
		row("bytes_sent", l.BytesOut)
	}
}
