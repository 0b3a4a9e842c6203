package status

import (
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/process/stats"
	"unkai/internal/server/frontend"
)

// Stats returns the node's part of a section of the memcached command "stats". Package memcache adds the
// rest. The result is false for an unknown section. The names of the lines are released and must not
// change.
func (s *Reporter) Stats(section string) ([]frontend.Stat, bool) {
	var out stats.Lines
	var local api.Status
	top := s.Members.Topology()
	s.Sources().FillStatus(&local)
	switch store := storeStats(&local); section {
	case "":
		out.AddStore(&store)
		tolerance := s.addHealth(&out, top)
		out.Add("unkai_nodes_away", len(tolerance.Unreachable))
		out.AddProcess(s.Self, &top.View, local.Operations)
	case "settings":
		out.Add("maxbytes", store.Limit)
		out = append(out, s.Settings...)
		out.AddEvictionSetting(&top.View)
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
		out.AddPeers(s.peerLinks(&top.View))
	default:
		return nil, false
	}
	return out, true
}

// addHealth adds the lines of "stats" that a gateway copies from a node.
func (s *Reporter) addHealth(out *stats.Lines, top *topology.Topology) *api.FaultTolerance {
	tolerance := s.faultTolerance(top)
	out.Add("kai_store", s.Store)
	out.Add("unkai_survives", tolerance.ToleratedFailures())
	out.Add("unkai_unavailable_buckets", tolerance.Unavailable)
	out.Add("unkai_moving_buckets", tolerance.Migrating)
	return tolerance
}

// addCluster adds the lines of "stats cluster" that describe the whole cluster.
func (s *Reporter) addCluster(out *stats.Lines, top *topology.Topology) {
	tolerance := s.faultTolerance(top)
	out.Add("epoch", top.Epoch)
	out.Add("nodes", len(top.Nodes))
	out.Add("nodes_away", len(tolerance.Unreachable))
	out.Add("buckets", tolerance.Buckets)
	out.Add("buckets_moving", tolerance.Migrating)
	out.Add("buckets_without_write_quorum", tolerance.Writes.WithoutQuorum)
	out.Add("buckets_without_read_quorum", tolerance.Reads.WithoutQuorum)
	out.Add("survives_writes_nodes", tolerance.Writes.Nodes)
	out.Add("survives_reads_nodes", tolerance.Reads.Nodes)
	if tolerance.Writes.Zones != nil {
		out.Add("survives_writes_zones", *tolerance.Writes.Zones)
		out.Add("survives_reads_zones", *tolerance.Reads.Zones)
	}
	out.AddFlag("restart_safe", tolerance.RestartSafe)
	out.Add("managers", len(tolerance.Managers.Nodes))
	out.Add("managers_alive", tolerance.Managers.Alive)
	out.Add("managers_spare", tolerance.Managers.Spare)
	out.AddFlag("job", top.Job != nil)
	if j := top.Job; j != nil {
		out.Add("job_planned_replicas", j.Planned.Replicas)
		out.Add("job_moved_replicas", j.Migrated.Replicas)
		out.Add("job_planned_bytes", j.Planned.Bytes)
		out.Add("job_moved_bytes", j.Migrated.Bytes)
	}
}

// addRole adds the lines of "stats cluster" that describe this node's work in the cluster.
func addRole(out *stats.Lines, manager *api.ManagerStatus, ops *api.OperationStats) {
	out.Add("epoch_since", manager.TopologyChangedAt/1000)
	out.AddFlag("manager", manager.IsManager)
	out.AddFlag("manager_lead", manager.IsLeader)
	out.Add("manager_lead_since", manager.LeaderSince/1000)
	out.Add("manager_rounds", manager.Rounds)
	out.Add("topologies", manager.TopologyChanges)
	out.Add("moved_keys", ops.KeysTransferred)
	out.Add("rounds_prepared", ops.Prepared)
	out.Add("reads_hedged", ops.Hedged)
}
