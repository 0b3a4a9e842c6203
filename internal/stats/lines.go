package stats

import (
	"fmt"
	"runtime"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/lifecycle"
	"unkai/internal/memcache"
)

// Store holds the figures behind "stats", of one node or of the whole cluster.
type Store struct {
	// In a cluster these count each key once, not once per replica.
	Items      int64 `json:"items"`
	Tombstones int64 `json:"tombstones"`
	Bytes      int64 `json:"bytes"`
	Used       int64 `json:"used"`
	Limit      int64 `json:"limit"` // 0: none

	// In a cluster these are sums over the nodes that responded.
	FullStores  int64 `json:"full"` // stores
	Corrupt     int64 `json:"damaged"`
	CorruptKeys int64 `json:"damaged_keys"`
	Restored    int64 `json:"healed"`
	Syncs       int64 `json:"syncs"`
	Expired     int64 `json:"expired"`
	Shared      int64 `json:"shared"`
	Timeouts    int64 `json:"timeouts"`
	Siblings    int64 `json:"siblings"`
}

// Cluster is what a gateway needs from a node to answer "stats".
type Cluster struct {
	Total Store `json:"total"`
	// General and Cluster are lines of "stats" and "stats cluster" that hold for the whole cluster.
	General Lines `json:"general"`
	Cluster Lines `json:"cluster"`
}

// Lines are lines of the memcached command "stats".
type Lines []memcache.Stat

// Add adds a line.
func (f *Lines) Add(name string, value any) {
	*f = append(*f, memcache.Stat{Name: name, Value: fmt.Sprint(value)})
}

// AddFlag adds a line whose value is 1 or 0.
func (f *Lines) AddFlag(name string, set bool) {
	if set {
		f.Add(name, 1)
	} else {
		f.Add(name, 0)
	}
}

// AddLimits adds the lines of "stats settings" that nodes and gateways share.
func (f *Lines) AddLimits(l *lifecycle.ClientLimits, listen string) {
	f.Add("maxconns", l.MaxConns)
	f.Add("item_size_max", l.MaxValue)
	f.Add("idle_timeout", int(l.IdleTimeout.Seconds()))
	f.Add("inter", listen)
	f.Add("evictions", "off")
	f.Add("cas_enabled", "yes")
	f.Add("request_timeout_ms", l.RequestTimeout.Milliseconds())
}

// AddStore adds the lines of "stats" about stored data.
func (f *Lines) AddStore(s *Store) {
	f.Add("curr_items", s.Items)
	f.Add("bytes", s.Bytes)
	f.Add("limit_maxbytes", s.Limit)
	f.Add("evictions", 0)
	f.Add("reclaimed", s.Expired)
	f.Add("kai_unreconciled", s.Siblings)
	f.Add("kai_unreconciled_get", s.Siblings)
	f.Add("unkai_tombstones", s.Tombstones)
	f.AddFlag("unkai_store_full", s.FullStores > 0)
	f.Add("unkai_store_damaged", s.Corrupt)
	f.Add("unkai_damaged_keys", s.CorruptKeys)
	f.Add("unkai_healed", s.Restored)
	f.Add("unkai_store_syncs", s.Syncs)
	f.Add("unkai_rounds_shared", s.Shared)
	f.Add("unkai_timeouts", s.Timeouts)
}

// vnodes is how many virtual nodes a node of weight 1 has.
const vnodes = 128

// AddProcess adds the lines of "stats" that every node and gateway knows locally. Kai's
// documents and its code name some figures differently, so those appear twice.
func (f *Lines) AddProcess(self unkai.NodeID, top *topology.Topology, o *api.OperationStats) {
	n, r, w := top.Quorum()
	f.Add("kai_node", self)
	f.Add("kai_quorum", fmt.Sprintf("%d:%d:%d", n, r, w))
	f.Add("kai_buckets", top.Buckets)
	f.Add("kai_number_of_buckets", top.Buckets)
	f.Add("kai_vnodes", vnodes)
	f.Add("kai_number_of_virtual_nodes", vnodes)
	f.Add("kai_curr_nodes", len(top.Nodes))
	f.Add("unkai_cluster", fmt.Sprintf("%016x", top.ClusterID))
	f.Add("unkai_epoch", top.Epoch)
	f.Add("unkai_operations_running", o.Running)
	f.Add("unkai_operations_refused", o.Rejected)
	f.Add("unkai_operations_sent", o.Forwarded)
	f.Add("unkai_operations_rerouted", o.Rerouted)
	f.Add("go_goroutines", runtime.NumGoroutine())
	f.Add("go_version", runtime.Version())
}

// AddItems adds the lines of "stats items". There are no slabs, so class 1 has all items.
func (f *Lines) AddItems(s *Store) {
	f.Add("items:1:number", s.Items)
	f.Add("items:1:mem_requested", s.Bytes)
	f.Add("items:1:reclaimed", s.Expired)
	for _, zero := range []string{"age", "evicted", "evicted_nonzero", "evicted_time", "evicted_unfetched", "evicted_active", "outofmemory", "tailrepairs"} {
		f.Add("items:1:"+zero, 0)
	}
}

// AddSlabs adds the lines of "stats slabs". It leaves out mem_requested, because Prometheus'
// memcached exporter fails when it finds that both here and in "stats items".
func (f *Lines) AddSlabs(s *Store, commands map[string]int64) {
	const page = 1 << 20 // as memcached's
	chunks := s.Items + s.Tombstones
	size := max(s.Used/max(chunks, 1), 1)
	f.Add("1:chunk_size", size)
	f.Add("1:chunks_per_page", max(page/size, 1))
	f.Add("1:total_pages", (s.Used+page-1)/page)
	f.Add("1:total_chunks", chunks)
	f.Add("1:used_chunks", s.Items)
	f.Add("1:free_chunks", s.Tombstones)
	f.Add("1:free_chunks_end", 0)
	for _, name := range []string{"get_hits", "cmd_set", "delete_hits", "incr_hits", "decr_hits", "cas_hits", "cas_badval", "touch_hits"} {
		f.Add("1:"+name, commands[name])
	}
	f.Add("active_slabs", 1)
	f.Add("total_malloced", s.Used)
}

// AddPeers adds the lines of "stats peers": the state of the connection to each node.
func (f *Lines) AddPeers(links []api.Link) {
	for _, l := range links {
		row := func(name string, value any) { f.Add(l.Node+":"+name, value) }
		f.AddFlag(l.Node+":up", l.Up)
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
