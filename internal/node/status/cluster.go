package status

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/sliceutil"
	"unkai/internal/cluster/controller"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/health/verdict"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// Nodes implements api.ClusterInspector. It queries all members concurrently, and lists retired nodes separately.
// Nodes fails only if this node has no topology yet, or is reconnecting after a pause.
func (s *Reporter) Nodes(ctx context.Context) (api.NodeList, error) {
	m := s.Members
	top := m.Topology()
	if top == nil {
		return api.NodeList{}, fmt.Errorf("%w: %s", jobs.ErrNoTopology, s.notReadyReason())
	}
	if reason := s.describeReconnection(); reason != "" {
		return api.NodeList{}, errcode.New(errcode.NotReady, "not ready: "+reason)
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
	connected := s.connectedGateways()
	out.GatewayList = s.gateways.list(connected)
	out.DisconnectedGateways = s.roster.listDisconnected(connected)
	out.HasHashTags = top.HasHashTags()
	out.LastBackupAt = s.lastBackupAt.Load()
	out.Gateways = len(out.GatewayList)
	out.Quorum.N, out.Quorum.R, out.Quorum.W = top.Quorum()
	out.Managers = api.FormatNodeIDs(top.Managers)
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
	findings := s.judge(&status, s.collectFindings(top.NodeIDs(), reports))
	blocker, isBlocked := verdict.FindRestartBlocker(verdict.Merge(findings), "" /* node */)
	if ft := out.FaultTolerance; isBlocked && ft.RestartSafe {
		ft.RestartSafe, ft.RestartUnconfirmed = false, blocker.Describe()
	}
	problems := groupProblemsByNode(findings)
	out.Verdict = status.Verdict
	coordinated := map[kv.NodeID]int{}
	for b := range top.Buckets {
		route := top.Route(kv.Bucket(b))
		if top.HomeNode != 0 && slices.Contains(route.CurrentReplicas(), top.HomeNode) {
			coordinated[top.HomeNode]++
		} else {
			coordinated[route.Members[0]]++
		}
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
		describeProblems(n, problems[n.ID])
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
	// HandoffPending lists the retired nodes.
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

// unlistedKinds are the findings that leave a node's row as it is. The row already shows that a node is down or why it
// does not serve, and the other kinds do not keep a node from serving.
var unlistedKinds = []*finding.Kind{
	finding.NodeDown, finding.NotServing, finding.ForeignCluster,
	finding.ReplicasUnverified, finding.ClockWrong, finding.HintsLost,
}

// groupProblemsByNode returns the problems of each node by its ID, the lowest rank first.
func groupProblemsByNode(findings []api.Finding) map[string][]api.Finding {
	findings = verdict.Merge(findings)
	slices.SortStableFunc(findings, func(a, b api.Finding) int {
		return finding.KindOf(a).Rank() - finding.KindOf(b).Rank()
	})
	out := map[string][]api.Finding{}
	for _, f := range findings {
		isListed := f.Severity.IsProblem() && !slices.Contains(unlistedKinds, finding.KindOf(f))
		if f.Subject.Kind == api.SubjectNode && isListed {
			out[f.Subject.ID] = append(out[f.Subject.ID], f)
		}
	}
	return out
}

// describeProblems replaces the state that a node has reported by its findings, if it has any.
func describeProblems(n *api.Node, findings []api.Finding) {
	if len(findings) == 0 {
		return
	}
	texts := make([]string, len(findings))
	for i, f := range findings {
		texts[i] = finding.Label(f) + ": " + f.Text()
	}
	n.Finding, n.Problem = findings[0].Code, strings.Join(texts, "; ")
}

// countLiveReplicas groups the buckets by how many of their replicas serve.
func countLiveReplicas(top *topology.View, isServing func(kv.NodeID) bool) (out []api.LiveReplicaCount) {
	buckets := make([]int, len(top.Nodes)+1) // Indexed by the number of live replicas
	for b := range top.Buckets {
		n := sliceutil.Count(top.Route(kv.Bucket(b)).CurrentReplicas(), isServing)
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
func (s *Reporter) fetchNode(ctx context.Context, id kv.NodeID) api.Node {
	n := api.Node{ID: id.String(), Peer: s.Members.PeerAddr(id), Name: s.Members.HostName(id)}
	r, err := controller.ReportMethod.Call(ctx, s.RPC, id, controller.NodeReport{})
	if err != nil {
		if call, ok := errors.AsType[*peer.CallError](err); ok {
			err = call.Err // The caller shows the ID already.
		}
		n.Problem = err.Error()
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
