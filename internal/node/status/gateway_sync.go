package status

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
)

// This file keeps the rosters of the nodes in agreement. A cluster whose gateways all report sends no request.

const (
	// rosterSyncInterval is the time between requests for a peer's roster while a gateway is missing.
	rosterSyncInterval = 30 * time.Second
	// startupRosters is the number of peers whose rosters a starting node merges.
	startupRosters = 2
)

const (
	// rosterMethod returns a node's roster.
	rosterMethod rpc.Method[rpc.Empty, map[kv.NodeID]knownGateway] = "gateways"
	// removeGatewaysMethod removes gateways from a node's roster.
	removeGatewaysMethod rpc.Method[[]kv.NodeID, bool] = "remove_gateways"
)

func (s *Reporter) handleRoster(kv.NodeID, rpc.Empty) (map[kv.NodeID]knownGateway, error) {
	return s.roster.export(), nil
}

func (s *Reporter) handleRemoveGateways(_ kv.NodeID, ids []kv.NodeID) (bool, error) {
	s.roster.remove(ids)
	return true, nil
}

// RemoveGateways implements api.ProcessInspector. A node that misses the removal learns of it from a peer's roster.
func (s *Reporter) RemoveGateways(ctx context.Context, req api.RemoveGatewaysRequest) (api.RemovedGateways, error) {
	out := api.RemovedGateways{Removed: []api.Subject{}}
	top := s.Members.Topology()
	if top == nil {
		return out, jobs.ErrNoTopology
	}
	gateways, err := selectRemovable(s.roster.listExpected(), req)
	if err != nil {
		return out, err
	}
	var ids []kv.NodeID
	for _, g := range gateways {
		ids, out.Removed = append(ids, g.id), append(out.Removed, g.subject())
	}
	s.roster.remove(ids)
	removeGatewaysMethod.CallAll(ctx, s.RPC, top.NodeIDs(), s.Members.IsReachable, callTimeout, ids)
	return out, nil
}

// selectRemovable returns the stopped and lost gateways that req names. Each host must have one.
func selectRemovable(expected []expectedGateway, req api.RemoveGatewaysRequest) ([]expectedGateway, error) {
	if req.All == (len(req.Hosts) > 0) {
		return nil, fmt.Errorf("%w: give either hosts or all", api.ErrBadRequest)
	}
	removable := slices.DeleteFunc(slices.Clone(expected), func(g expectedGateway) bool {
		isRunning := !g.HasStopped && g.Age < missingAfter
		return isRunning || (!req.All && !slices.Contains(req.Hosts, g.Host))
	})
	for _, host := range req.Hosts {
		isOnHost := func(g expectedGateway) bool { return g.Host == host }
		switch {
		case slices.ContainsFunc(removable, isOnHost):
		case slices.ContainsFunc(expected, isOnHost):
			const text = "%w: the gateway on %q has reported in the last %v; stop it first"
			return nil, fmt.Errorf(text, api.ErrConflict, host, missingAfter)
		default:
			const text = "%w: no gateway on %q is known; 'unkai status' lists the stopped and lost ones"
			return nil, fmt.Errorf(text, api.ErrBadRequest, host)
		}
	}
	return removable, nil
}

// ListGatewayHosts returns the addresses from which the running gateways connect to any reachable node, except for
// loopback. Only a gateway that a node admits gets into its roster.
func (s *Reporter) ListGatewayHosts(ctx context.Context) (hosts []string) {
	top := s.Members.Topology()
	if top == nil {
		return nil
	}
	rosters := rosterMethod.CallAll(ctx, s.RPC, top.NodeIDs(), s.Members.IsReachable, callTimeout, rpc.Empty{})
	for _, roster := range rosters {
		for _, g := range roster {
			ip, err := netip.ParseAddr(g.IP)
			isRunning := !g.HasStopped && g.Age < missingAfter
			if err == nil && isRunning && !ip.IsLoopback() {
				hosts = append(hosts, ip.WithZone("").String())
			}
		}
	}
	return hosts
}

// SyncGateways merges the rosters of peers into this node's until ctx ends. After the start, it sends a request each
// second while a gateway is about to count as lost, and otherwise rarely while one is missing.
func (s *Reporter) SyncGateways(ctx context.Context) {
	if s.Port == nil {
		return
	}
	peers := prober{SelfCheck: s.SelfCheck} // Only selects the peers in turn, and probes nothing
	for range startupRosters {
		s.mergePeerRoster(ctx, &peers)
	}
	syncedAt := time.Now()
	for range wait.Ticks(ctx.Done(), time.Second) {
		isDue := slices.ContainsFunc(s.roster.listExpected(), func(g expectedGateway) bool {
			// From doubtAfter on, a peer may have a later report. From missingAfter on, the gateway counts as lost.
			// A roster from before the gateway went missing may predate its last report.
			isInDoubt := !g.HasStopped && g.Age >= doubtAfter && syncedAt.Sub(g.heardAt) < missingAfter
			return isInDoubt || (g.Age >= missingAfter && time.Since(syncedAt) >= rosterSyncInterval)
		})
		if isDue {
			s.mergePeerRoster(ctx, &peers)
			syncedAt = time.Now()
		}
	}
}

// mergePeerRoster returns once it has merged the roster of the next peer, or ctx ends. Its first retries come quickly,
// because the next node of a rolling restart may stop soon after this one has started.
func (s *Reporter) mergePeerRoster(ctx context.Context, peers *prober) {
	backoff := wait.Backoff{Min: 10 * time.Millisecond, Max: time.Second}
	for {
		if serving := peers.listServingPeers(); len(serving) > 0 {
			other, err := s.fetchRoster(ctx, peers.nextPeer(serving))
			if err == nil {
				s.roster.merge(other)
				return
			}
		}
		if wait.Sleep(ctx, backoff.Next()) != nil {
			return
		}
	}
}

func (s *Reporter) fetchRoster(ctx context.Context, id kv.NodeID) (map[kv.NodeID]knownGateway, error) {
	ctx, cancel := context.WithTimeout(ctx, doubtAfter/2)
	defer cancel()
	return rosterMethod.CallRemote(ctx, s.RPC, id, rpc.Empty{})
}
