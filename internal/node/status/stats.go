package status

import (
	"fmt"
	"runtime"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/memcache"
)

// StatLines are lines of the memcached command "stats".
type StatLines []memcache.Stat

// Add adds a line.
func (f *StatLines) Add(name string, value any) {
	*f = append(*f, memcache.Stat{Name: name, Value: fmt.Sprint(value)})
}

// Stats returns the node's part of a section of "stats". Package memcache adds the rest.
func (s *Reporter) Stats(section string) ([]memcache.Stat, bool) {
	var out StatLines
	p, top := s.Members.self.Components(), s.Members.Topology()
	switch store, o := p.storeFigures(), p.operations(); section {
	case "":
		out.AddStore(&store)
		survival := s.addHealth(&out, top)
		out.Add("unkai_nodes_away", len(survival.Unreachable))
		out.AddProcess(s.Members.self.ID, top, &o)
	case "settings":
		out.Add("maxbytes", store.Limit)
		out = append(out, s.Settings...)
		out.Add("buckets", top.Buckets)
		out.Add("http", s.Members.self.HTTP)
	case "items":
		out.AddItems(&store)
	case "slabs":
		out.AddSlabs(&store, p.Clients.Stats().Commands)
	case "cluster":
		s.addCluster(&out, top)
		out.addRole(s.deciding(p, top), &o)
	case "peers":
		out.AddPeers(s.links(top))
	default:
		return nil, false
	}
	return out, true
}

// AddStore adds the lines of "stats" about stored data.
func (f *StatLines) AddStore(s *StoreStats) {
	f.Add("curr_items", s.Items)
	f.Add("bytes", s.Bytes)
	f.Add("limit_maxbytes", s.Limit)
	f.Add("evictions", 0)
	f.Add("reclaimed", s.Expired)
	f.Add("kai_unreconciled", s.Siblings)
	f.Add("kai_unreconciled_get", s.Siblings)
	f.Add("unkai_tombstones", s.Tombstones)
	f.Add("unkai_store_full", flag(s.FullStores > 0))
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
func (f *StatLines) AddProcess(self unkai.NodeID, top *topology.Topology, o *api.OperationStats) {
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

// addHealth adds the lines of "stats" that a gateway copies from a node.
func (s *Reporter) addHealth(out *StatLines, top *topology.Topology) *api.FaultTolerance {
	survival := api.NewFaultTolerance(top, s.Members.ServingFunc(top), s.Members.IsFull)
	out.Add("kai_store", s.Members.self.Store)
	out.Add("unkai_survives", survival.ToleratedFailures())
	out.Add("unkai_unavailable_buckets", survival.Unavailable)
	out.Add("unkai_moving_buckets", survival.Migrating)
	return survival
}

// AddItems adds the lines of "stats items". There are no slabs, so class 1 has all items.
func (f *StatLines) AddItems(s *StoreStats) {
	f.Add("items:1:number", s.Items)
	f.Add("items:1:mem_requested", s.Bytes)
	f.Add("items:1:reclaimed", s.Expired)
	for _, zero := range []string{"age", "evicted", "evicted_nonzero", "evicted_time", "evicted_unfetched", "evicted_active", "outofmemory", "tailrepairs"} {
		f.Add("items:1:"+zero, 0)
	}
}

// AddSlabs adds the lines of "stats slabs". It leaves out mem_requested, because Prometheus'
// memcached exporter fails when it finds that both here and in "stats items".
func (f *StatLines) AddSlabs(s *StoreStats, commands map[string]int64) {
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

func flag(b bool) string {
	if b {
		return "1"
	}
	return "0"
}

// addCluster adds the lines of "stats cluster" that describe the whole cluster.
func (s *Reporter) addCluster(out *StatLines, top *topology.Topology) {
	survival := api.NewFaultTolerance(top, s.Members.ServingFunc(top), s.Members.IsFull)
	out.Add("epoch", top.Epoch)
	out.Add("nodes", len(top.Nodes))
	out.Add("nodes_away", len(survival.Unreachable))
	out.Add("buckets", survival.Buckets)
	out.Add("buckets_moving", survival.Migrating)
	out.Add("buckets_without_write_quorum", survival.Writes.WithoutQuorum)
	out.Add("buckets_without_read_quorum", survival.Reads.WithoutQuorum)
	out.Add("survives_writes_nodes", survival.Writes.Nodes)
	out.Add("survives_reads_nodes", survival.Reads.Nodes)
	if survival.Writes.Zones != nil {
		out.Add("survives_writes_zones", *survival.Writes.Zones)
		out.Add("survives_reads_zones", *survival.Reads.Zones)
	}
	out.Add("restart_safe", flag(survival.RestartSafe))
	out.Add("managers", len(survival.Managers.Nodes))
	out.Add("managers_alive", survival.Managers.Alive)
	out.Add("managers_spare", survival.Managers.Spare)
	out.Add("job", flag(top.Job != nil))
	if j := top.Job; j != nil {
		out.Add("job_planned_replicas", j.Planned.Replicas)
		out.Add("job_moved_replicas", j.Migrated.Replicas)
		out.Add("job_planned_bytes", j.Planned.Bytes)
		out.Add("job_moved_bytes", j.Migrated.Bytes)
	}
}

// addRole adds the lines of "stats cluster" that describe this node's work in the cluster.
func (f *StatLines) addRole(d api.ManagerStatus, o *api.OperationStats) {
	f.Add("epoch_since", d.TopologyChangedAt/1000)
	f.Add("manager", flag(d.IsManager))
	f.Add("manager_lead", flag(d.IsLeader))
	f.Add("manager_lead_since", d.LeaderSince/1000)
	f.Add("manager_rounds", d.Rounds)
	f.Add("topologies", d.TopologyChanges)
	f.Add("moved_keys", o.KeysTransferred)
	f.Add("rounds_prepared", o.Prepared)
	f.Add("reads_hedged", o.Hedged)
}

// AddPeers adds the lines of "stats peers": the state of the connection to each node.
func (f *StatLines) AddPeers(links []api.Link) {
	for _, l := range links {
		row := func(name string, value any) { f.Add(l.Node+":"+name, value) }
		row("up", flag(l.Up))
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
