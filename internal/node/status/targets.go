package status

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"sync"

	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
)

// This file lists the metrics ports of nodes and gateways, as targets for Prometheus's HTTP service discovery.

// metricsAddresses caches the listen address of each member's metrics port.
type metricsAddresses struct {
	mu     sync.Mutex
	byNode map[kv.NodeID]listenAddress
}

// NodeTargets implements api.ProcessInspector. It lists nodes that are down too.
// It omits retired nodes, which were replaced or detached while they were down. They remain members only to
// hand off their writes.
func (s *Reporter) NodeTargets(ctx context.Context) ([]api.TargetGroup, error) {
	top := s.Members.Topology()
	if top == nil {
		return nil, jobs.ErrNoTopology
	}
	retired := s.faultTolerance(top).HandoffPending
	ids := slices.DeleteFunc(top.NodeIDs(), func(id kv.NodeID) bool { return slices.Contains(retired, id.String()) })
	listens := s.fetchMetricsAddresses(ctx, ids)
	areOthersUp := slices.ContainsFunc(ids, func(id kv.NodeID) bool {
		return id != s.Self && s.Members.IsReachable(id)
	})
	groups := []api.TargetGroup{}
	for _, id := range ids {
		listen, isKnown := listens[id]
		peerAddr := s.Members.PeerAddr(id)
		if id == s.Self {
			peerAddr = s.Address()
		}
		if _, port, err := net.SplitHostPort(s.Metrics); !isKnown && err == nil {
			listen.addr = ":" + port // Nodes usually have the same settings.
		}
		host, _, _ := net.SplitHostPort(cmp.Or(s.Members.HostName(id), peerAddr))
		if target := resolveTarget(listen.addr, host); target != "" {
			// Prometheus keeps the last response of a node that is down. LabelRedundant lets it drop the
			// entry in which a node lists itself, so that a replaced node disappears.
			labels := map[string]string{
				api.LabelName:      id.String(),
				api.LabelRedundant: strconv.FormatBool(id == s.Self && areOthersUp),
			}
			groups = append(groups, api.TargetGroup{Targets: []string{target}, Labels: labels})
		}
	}
	return groups, nil
}

// fetchMetricsAddresses returns the last known address of each node. It sends a request only to
// processes that have not responded before.
func (s *Reporter) fetchMetricsAddresses(ctx context.Context, ids []kv.NodeID) map[kv.NodeID]listenAddress {
	cache := &s.metricsAddresses
	cache.mu.Lock()
	defer cache.mu.Unlock()
	next := map[kv.NodeID]listenAddress{}
	var unknown []kv.NodeID
	var bootIDs []uint64
	for _, id := range ids {
		cached, isCached := cache.byNode[id]
		if isCached {
			next[id] = cached
		}
		bootID := s.Members.Network().BootID(id)
		if s.Members.IsReachable(id) && (!isCached || cached.bootID != bootID) {
			unknown = append(unknown, id)
			bootIDs = append(bootIDs, bootID)
		}
	}
	for i, r := range processMethod.CallAll(ctx, s.RPC, unknown, nil, callTimeout, rpc.Empty{}) {
		if r != nil {
			next[unknown[i]] = listenAddress{r.Process.Metrics, bootIDs[i]}
		}
	}
	cache.byNode = next
	return next
}

// resolveTarget returns the address at which Prometheus reaches a listener on host. It returns "" if
// the port is off, or if the listener has a loopback address but host is not a loopback host.
func resolveTarget(listen, host string) string {
	listenHost, port, err := net.SplitHostPort(listen)
	ip := net.ParseIP(listenHost)
	switch {
	case err != nil || host == "":
		return ""
	case listenHost == "" || ip.IsUnspecified():
		return net.JoinHostPort(host, port)
	case ip.IsLoopback() && host != "localhost" && !net.ParseIP(host).IsLoopback():
		return ""
	}
	return listen
}

// GatewayTargets implements api.ProcessInspector.
func (s *Reporter) GatewayTargets(context.Context) ([]api.TargetGroup, error) {
	if s.Members.Topology() == nil {
		return nil, jobs.ErrNoTopology
	}
	return s.roster.listTargets(), nil
}
