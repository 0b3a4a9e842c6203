package status

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
)

// This file reports on the operating system processes of nodes: their version and resource usage for 'unkai
// nodes', their settings, and their diagnostics for a bug report.

const (
	processMethod     rpc.Method[rpc.Empty, *processReport]    = "process"
	settingsMethod    rpc.Method[rpc.Empty, *api.NodeSettings] = "settings"
	diagnosticsMethod rpc.Method[rpc.Empty, *api.Diagnostics]  = "diagnostics"
)

// maxDiagnostics limits the concurrent calls of diagnosticsMethod. The node rejects further calls.
const maxDiagnostics = 2

// processReport describes a node's process: its version, resource usage and view of outages.
type processReport struct {
	Process api.Process `json:"process"`
	// ServedRate estimates the client operations per second that the node runs. It is 0 while the node starts
	// or stops.
	ServedRate float64 `json:"served"`
	// Down holds how long this node has seen other nodes down, by ID.
	Down map[string]time.Duration `json:"down,omitempty"`
	// Users holds the connections of each user with clients.
	Users map[string]int `json:"users,omitempty"`
	// Refusals holds the commands that the node has recently refused.
	Refusals []api.Refusal `json:"refusals,omitempty"`
	// Findings holds those about the node itself, the gateways that cannot reach the caller, and the peers to which
	// the node cannot connect.
	Findings []api.Finding `json:"findings,omitempty"`
}

func (s *Reporter) registerProcessHandlers() {
	processMethod.Handle(s.RPC, s.handleProcess)
	settingsMethod.Handle(s.RPC, func(kv.NodeID, rpc.Empty) (*api.NodeSettings, error) {
		return &api.NodeSettings{Node: s.Self.String(), Settings: s.Launch.Settings}, nil
	})
	diagnosticsMethod.HandleBlocking(s.RPC, maxDiagnostics, func(kv.NodeID, rpc.Empty) (*api.Diagnostics, error) {
		return s.CollectDiagnostics(context.Background()), nil
	})
}

func (s *Reporter) uptime() time.Duration {
	return time.Duration(s.Clock.Monotonic()) * time.Millisecond
}

func (s *Reporter) handleProcess(from kv.NodeID, _ rpc.Empty) (*processReport, error) {
	r := &processReport{
		Process: s.usage.Describe(s.Version, s.uptime(), &s.Launch, s.Certs.Status()),
		Down:    s.outages.durations(),
	}
	r.Findings = slices.Concat(s.listSharedFindings(), s.listRelayedFindings(from), s.listOneWayPeers())
	if s.Metrics != off {
		r.Process.Metrics = s.Metrics
	}
	if sources := s.servingSources(); sources != nil {
		r.ServedRate = sources.HotKeys.TotalRate()
		r.Refusals = sources.Frontend.RecentRefusals()
		r.Users = sources.Frontend.CountUserConnections()
	}
	return r, nil
}

// collectFindings returns the findings in the reports of other nodes, and those that follow from comparing all
// reports. A report may be nil.
func (s *Reporter) collectFindings(ids []kv.NodeID, reports []*processReport) (out []api.Finding) {
	var nodes []processSettings
	for i, r := range reports {
		if r == nil {
			continue
		}
		nodes = append(nodes, processSettings{api.NodeSubject(ids[i].String()), r.Process.Settings})
		if ids[i] != s.Self {
			out = append(out, r.Findings...)
		}
	}
	return append(out, compareSettings(nodes)...)
}

// ListUserClients implements api.ProcessInspector.
func (s *Reporter) ListUserClients(ctx context.Context) map[string][]api.UserClients {
	out := map[string][]api.UserClients{}
	add := func(process api.Subject, users map[string]int) {
		for name, connections := range users {
			out[name] = append(out[name], api.UserClients{Process: process, Connections: connections})
		}
	}
	ids := s.Members.Topology().NodeIDs()
	for i, r := range processMethod.CallAll(ctx, s.RPC, ids, s.Members.IsReachable, callTimeout, rpc.Empty{}) {
		if r != nil {
			add(api.Subject{Kind: api.SubjectNode, ID: ids[i].String(), Name: s.NodeAddress(ids[i])}, r.Users)
		}
	}
	for _, g := range s.gateways.listActive(s.connectedGateways()) {
		add(g.subject(), g.Users)
	}
	return out
}

// off is the address of a disabled port.
const off = "off"

// addProcesses adds each node's report to nodes, which are in the same order. A report may be nil.
func addProcesses(nodes []api.Node, reports []*processReport) {
	down := map[string]time.Duration{}
	for i, r := range reports {
		if r == nil {
			continue
		}
		nodes[i].Process = &r.Process
		nodes[i].ServedRate = r.ServedRate
		nodes[i].RedisRefusals = r.Refusals
		for id, d := range r.Down {
			down[id] = max(down[id], d) // A node that started later knows only part of an outage.
		}
	}
	for i := range nodes {
		if !nodes[i].Alive {
			nodes[i].DownSeconds = down[nodes[i].ID].Round(time.Second).Seconds()
		}
	}
}

// outageTable records since when members are unreachable. The zero value is ready to use.
type outageTable struct {
	mu    sync.Mutex
	since map[kv.NodeID]time.Time
}

// update replaces the table by the members that are unreachable now.
func (t *outageTable) update(members []kv.NodeID, isReachable func(kv.NodeID) bool) {
	since := map[kv.NodeID]time.Time{}
	for _, id := range members {
		if !isReachable(id) {
			since[id] = time.Now()
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.since, func(id kv.NodeID, _ time.Time) bool { return since[id].IsZero() })
	maps.Copy(since, t.since)
	t.since = since
}

func (t *outageTable) durations() map[string]time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[string]time.Duration{}
	for id, at := range t.since {
		out[id.String()] = time.Since(at)
	}
	return out
}

// NodeSettings implements api.ProcessInspector.
func (s *Reporter) NodeSettings(ctx context.Context) (api.SettingsList, error) {
	top := s.Members.Topology()
	if top == nil {
		return api.SettingsList{}, jobs.ErrNoTopology
	}
	var out api.SettingsList
	ids := top.NodeIDs()
	for i, resp := range settingsMethod.CallAll(ctx, s.RPC, ids, nil, callTimeout, rpc.Empty{}) {
		if resp == nil {
			out.Unresponsive = append(out.Unresponsive, ids[i].String())
		} else {
			out.Nodes = append(out.Nodes, *resp)
		}
	}
	return out, nil
}

// Diagnostics implements api.ProcessInspector.
func (s *Reporter) Diagnostics(ctx context.Context, text string) (*api.Diagnostics, error) {
	if text == "" {
		return s.CollectDiagnostics(ctx), nil
	}
	id, err := kv.ParseNodeID(text)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", api.ErrBadRequest, err)
	}
	top := s.Members.Topology()
	if top == nil {
		return nil, jobs.ErrNoTopology
	}
	if _, isMember := top.Node(id); isMember {
		return diagnosticsMethod.Call(ctx, s.RPC, id, rpc.Empty{})
	}
	if _, isConnected := s.connectedGateways()[id]; !isConnected {
		return nil, fmt.Errorf("%w: %v is neither a node nor a connected gateway", api.ErrBadRequest, id)
	}
	// A node cannot call a gateway, so it passes the request in its reply to the gateway's next report.
	return s.gatewayRequests.fetchDiagnostics(ctx, id)
}
