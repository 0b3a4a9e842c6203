package status

import (
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/memcache"
	"unkai/internal/stats"
)

// Stats returns the node's part of a section of "stats". Package memcache adds the rest.
func (s *Reporter) Stats(section string) ([]memcache.Stat, bool) {
	var out stats.Lines
	var local api.Status
	top := s.Members.Topology()
	s.Sources().FillStatus(&local)
	switch store := storeStats(&local); section {
	case "":
		out.AddStore(&store)
		survival := s.addHealth(&out, top)
		out.Add("unkai_nodes_away", len(survival.Unreachable))
		out.AddProcess(s.Self, top, local.Operations)
	case "settings":
		out.Add("maxbytes", store.Limit)
		out = append(out, s.Settings...)
		out.Add("buckets", top.Buckets)
		out.Add("http", s.HTTP)
	case "items":
		out.AddItems(&store)
	case "slabs":
		out.AddSlabs(&store, local.Clients.Counts)
	case "cluster":
		s.addCluster(&out, top)
		addRole(&out, local.Manager, local.Operations)
	case "peers":
		out.AddPeers(s.links(top))
	default:
		return nil, false
	}
	return out, true
}

// addHealth adds the lines of "stats" that a gateway copies from a node.
func (s *Reporter) addHealth(out *stats.Lines, top *topology.Topology) *api.FaultTolerance {
	survival := api.NewFaultTolerance(top, s.Members.ServingFunc(top), s.Members.IsFull)
	out.Add("kai_store", s.Store)
	out.Add("unkai_survives", survival.ToleratedFailures())
	out.Add("unkai_unavailable_buckets", survival.Unavailable)
	out.Add("unkai_moving_buckets", survival.Migrating)
	return survival
}

// addCluster adds the lines of "stats cluster" that describe the whole cluster.
func (s *Reporter) addCluster(out *stats.Lines, top *topology.Topology) {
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
	out.AddFlag("restart_safe", survival.RestartSafe)
	out.Add("managers", len(survival.Managers.Nodes))
	out.Add("managers_alive", survival.Managers.Alive)
	out.Add("managers_spare", survival.Managers.Spare)
	out.AddFlag("job", top.Job != nil)
	if j := top.Job; j != nil {
		out.Add("job_planned_replicas", j.Planned.Replicas)
		out.Add("job_moved_replicas", j.Migrated.Replicas)
		out.Add("job_planned_bytes", j.Planned.Bytes)
		out.Add("job_moved_bytes", j.Migrated.Bytes)
	}
}

// addRole adds the lines of "stats cluster" that describe this node's work in the cluster.
func addRole(f *stats.Lines, d *api.ManagerStatus, o *api.OperationStats) {
	f.Add("epoch_since", d.TopologyChangedAt/1000)
	f.AddFlag("manager", d.IsManager)
	f.AddFlag("manager_lead", d.IsLeader)
	f.Add("manager_lead_since", d.LeaderSince/1000)
	f.Add("manager_rounds", d.Rounds)
	f.Add("topologies", d.TopologyChanges)
	f.Add("moved_keys", o.KeysTransferred)
	f.Add("rounds_prepared", o.Prepared)
	f.Add("reads_hedged", o.Hedged)
}
