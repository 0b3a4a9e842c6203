package status

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/base/sliceutil"
	"unkai/internal/cluster/controller"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// Nodes implements api.ClusterInspector. It queries all members concurrently, and lists retired nodes separately.
// Nodes fails only if this node has no topology yet.
func (s *Reporter) Nodes(ctx context.Context) (api.NodeList, error) {
	m := s.Members
	top := m.Topology()
	if top == nil {
		return api.NodeList{}, fmt.Errorf("%w: %s", jobs.ErrNoTopology, s.notReadyReason())
	}
	out := api.NodeList{
		Cluster:        fmt.Sprintf("%016x", top.PublicID()),
		Epoch:          uint32(top.Epoch),
		Buckets:        top.Buckets,
		FeatureLevel:   top.FeatureLevel(),
		Migrating:      top.CountMigrating(),
		FaultTolerance: s.faultTolerance(top),
		LiveReplicas:   countLiveReplicas(&top.View, s.servingFunc(top, m.StoreFaults())),
	}
	out.GatewayList = s.ConnectedGateways()
	out.LastBackupAt = s.lastBackupAt.Load()
	out.Gateways = len(out.GatewayList)
	out.Quorum.N, out.Quorum.R, out.Quorum.W = top.Quorum()
	for _, id := range top.Managers {
		out.Managers = append(out.Managers, id.String())
	}
	out.ToleratedFailures, out.Unavailable = out.FaultTolerance.ToleratedFailures(), out.FaultTolerance.Unavailable
	jobList := s.Jobs.DescribeJobs(top)
	out.Job, out.AutoReplaceSeconds = jobList.Running, jobList.AutoReplaceSeconds
	processes := make(chan []*processReport, 1)
	go func() { processes <- processMethod.CallAll(ctx, s.RPC, top.NodeIDs(), nil, callTimeout, rpc.Empty{}) }()
	out.Nodes = peer.FanOut(ctx, top.NodeIDs(), callTimeout, s.fetchNode)
	reports := <-processes
	addProcesses(out.Nodes, reports)
	status := s.unjudgedStatus()
	status.FaultTolerance = out.FaultTolerance
	s.judge(&status, s.collectFindings(top.NodeIDs(), reports))
	out.Verdict = status.Verdict
	coordinated := map[unkai.NodeID]int{}
	for b := range top.Buckets {
		coordinated[top.Route(unkai.Bucket(b)).Members[0]]++
	}
	bucketCounts := top.BucketCounts()
	forecasts := m.Heartbeater.Forecasts()
	links := s.peerLinks(&top.View)
	for i, member := range top.Nodes {
		n := &out.Nodes[i]
		n.Zone = member.Zone
		n.Weight = member.Weight
		n.State = member.State.String()
		n.Manual = member.ManualAttach
		n.Incarnation = uint32(member.Incarnation)
		n.Manager = slices.Contains(top.Managers, member.ID)
		n.CoordinatedBuckets = coordinated[member.ID]
		n.Problem = describeProblem(n, out.FaultTolerance)
		counts := bucketCounts[i]
		n.Replicas = counts.Current + counts.Joining + counts.Leaving
		n.Present = counts.Current
		n.Joining = counts.Joining
		n.Leaving = counts.Leaving
		n.IdealReplicas = counts.Ideal
		if at := slices.IndexFunc(forecasts, func(p api.Forecast) bool { return p.Node == n.ID }); at >= 0 {
			n.Forecast = &forecasts[at]
		}
		if at := slices.IndexFunc(links, func(l api.Link) bool { return l.Node == n.ID }); at >= 0 {
			n.Link = &links[at]
		}
	}
	members := out.Nodes
	out.Nodes = nil
	for _, n := range members {
		if slices.Contains(out.FaultTolerance.HandoffPending, n.ID) {
			out.Retired = append(out.Retired, n)
		} else {
			out.Nodes = append(out.Nodes, n)
		}
	}
	return out, nil
}

// describeProblem combines the problem that a node has reported with the faults of its store.
func describeProblem(n *api.Node, ft *api.FaultTolerance) string {
	for _, d := range ft.Damaged {
		if d.Node == n.ID {
			return "DAMAGED: " + d.Reason + "; run 'unkai status' for the next step"
		}
	}
	for _, c := range ft.Corrupt {
		if c.Node == n.ID {
			return strings.TrimPrefix(n.Problem+"; CORRUPT: "+c.Describe(), "; ")
		}
	}
	for _, f := range ft.NodeHealth.ListFindings() {
		if f.Process == api.NodeProcess(n.ID) && (n.Problem == "" || !n.Alive) {
			return f.Label() + ": " + f.Text()
		}
	}
	for _, slow := range ft.Slow { // The slowness may be the cause of the node's own problem
		if f := slow.Finding(); slow.Node == n.ID && !strings.Contains(n.Problem, f.Fact) {
			return n.Problem + "; " + f.Label() + ": " + f.Text()
		}
	}
	return n.Problem
}

// countLiveReplicas groups the buckets by how many of their replicas serve.
func countLiveReplicas(top *topology.View, isServing func(unkai.NodeID) bool) (out []api.LiveReplicaCount) {
	buckets := make([]int, len(top.Nodes)+1) // Indexed by the number of live replicas
	for b := range top.Buckets {
		n := sliceutil.Count(top.Route(unkai.Bucket(b)).CurrentReplicas(), isServing)
		buckets[n]++
	}
	for n, count := range buckets {
		if count > 0 {
			out = append(out, api.LiveReplicaCount{Replicas: n, Buckets: count})
		}
	}
	return out
}

// fetchNode requests a node's report. If the request fails, Problem holds the error.
func (s *Reporter) fetchNode(ctx context.Context, id unkai.NodeID) api.Node {
	n := api.Node{ID: id.String(), Peer: s.Members.PeerAddr(id), Name: s.Members.HostName(id)}
	r, err := controller.ReportMethod.Call(ctx, s.RPC, id, controller.NodeReport{})
	if err != nil {
		n.Problem = strings.TrimPrefix(err.Error(), fmt.Sprintf("node %v: ", id)) // The caller shows the ID already.
		return n
	}
	n.Alive = true
	n.Listen = r.Listen
	n.HTTP = r.HTTP
	n.Epoch = r.Epoch
	n.Problem = r.State
	n.Store = r.Store
	n.Sync = r.Sync
	n.Items = r.Items
	n.Bytes = r.Bytes
	n.Used = r.Used
	n.Limit = r.Limit
	n.Connections = r.Clients
	n.ClientAddresses = r.ClientAddresses
	n.RedisProblems = r.RedisProblems
	return n
}
