package status

import (
	"context"
	"encoding/json"
	"errors"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
	"unkai/internal/process/stats"
	"unkai/internal/telemetry/stat"
)

// Stats returns the node's part of a section of the memcached command "stats". The client ports add the rest. The
// result is false for an unknown section.
func (s *Reporter) Stats(section string) ([]stat.Line, bool) {
	top, all := s.Members.Topology(), s.Report()
	stats.ReportSlabs(&all, all.Terms())
	stats.ReportTopology(&all, s.Self, &top.View)
	switch section {
	case "", "cluster":
		ft := s.reportCluster(&all, top)
		all.Add(len(ft.Unreachable)).Stats("unkai_nodes_away")
	case "settings":
		all = append(all, s.Settings...)
		all.Add(s.Addresses.HTTP).StatsIn("settings", "http")
	case "peers":
		for _, l := range s.peerLinks(&top.View) {
			l.Report(&all)
		}
	}
	lines, ok := all.Sections()[section]
	return lines, ok || section == "peers"
}

// reportCluster declares the lines that describe the whole cluster, which a gateway copies from a node.
func (s *Reporter) reportCluster(out *stat.Set, top *topology.Topology) *api.FaultTolerance {
	ft := s.faultTolerance(top)
	out.Add(s.Store).Stats("kai_store")
	out.Add(top.Epoch).StatsIn("cluster", "epoch")
	out.Add(len(top.Nodes)).StatsIn("cluster", "nodes")
	ft.Report(out)
	out.Add(top.Job != nil).StatsIn("cluster", "job")
	if j := top.Job; j != nil {
		out.Add(j.Planned.Replicas).StatsIn("cluster", "job_planned_replicas")
		out.Add(j.Migrated.Replicas).StatsIn("cluster", "job_moved_replicas")
		out.Add(j.Planned.Bytes).StatsIn("cluster", "job_planned_bytes")
		out.Add(j.Migrated.Bytes).StatsIn("cluster", "job_moved_bytes")
	}
	return ft
}

var errNotServing = errors.New("this node is starting or stopping")

func (s *Reporter) handleStats(kv.NodeID, rpc.Empty) (stat.Terms, error) {
	if s.servingSources() == nil {
		return nil, errNotServing
	}
	return s.Report().Terms(), nil
}

// ClusterStats collects the statistics of all reachable nodes and returns a stats.Cluster as JSON. A gateway requests
// them for its own "stats". The sums extrapolate for the nodes that do not respond.
func (s *Reporter) ClusterStats(ctx context.Context) ([]byte, error) {
	sources, top := s.servingSources(), s.Members.Topology()
	if sources == nil || top == nil {
		return nil, errNotServing
	}
	responses := statsMethod.CallAll(ctx, s.RPC, top.NodeIDs(), s.Members.IsReachable, callTimeout, rpc.Empty{})
	var nodes []stat.Terms
	replicas := 0
	for i, share := range top.BucketCounts() {
		if responses[i] != nil {
			nodes = append(nodes, responses[i])
			replicas += share.Current + share.Leaving
		}
	}
	if replicas == 0 {
		return nil, errors.New("no node that stores data responded")
	}
	// The factor scales a sum over the responding replicas to one copy of each key. It is 1/3 if all nodes have
	// responded and N is 3.
	sums := s.Report().Combine(nodes, float64(top.Buckets)/float64(replicas))
	var shared stat.Set
	s.reportCluster(&shared, top)
	lines := shared.Sections()
	out := stats.Cluster{Total: sums.Terms(), Sums: sums.Sections(), General: lines[""], Cluster: lines["cluster"]}
	return json.Marshal(out)
}
