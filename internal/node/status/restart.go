package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/health/verdict"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// A restart check has four phases, and ends at the first objection (findObjection):
//
//  1. No finding may block the restart.
//  2. Each node confirms from its own view that the restart is safe.
//  3. With a probe, each node tests new connections to the others.
//  4. With a probe, each gateway does the same.

// restartMethod requests a node's own view of whether a restart is safe. See docs/decisions/health.md.
const restartMethod rpc.Method[restartRequest, restartView] = "restart_safe"

const (
	// maxRestartChecks limits the concurrent checks at one node.
	maxRestartChecks = 8
	// nodeProbeTimeout leaves time for the response within the timeout of the call.
	nodeProbeTimeout = peer.DefaultCallTimeout - callTimeout
	// The compiler checks that a client waits long enough for all phases of Confirm.
	_ = uint64(api.ConfirmTimeout - 2*callTimeout - peer.DefaultCallTimeout - gatewayProbeTimeout)
)

type restartRequest struct {
	Node  kv.NodeID `json:"node,omitempty"` // The node that would restart, or 0 for any one
	Probe bool      `json:"probe,omitempty"`
}

// restartView is what one node knows when it serves restartMethod.
type restartView struct {
	Epoch  kv.Epoch `json:"epoch"`
	IsSafe bool     `json:"safe"`
	// Objection explains a false IsSafe, unless the node's status does.
	Objection string `json:"objection,omitempty"`
	// Clients counts the node's client connections, and FreeSlots the further ones that it would accept.
	Clients   int64 `json:"clients,omitempty"`
	FreeSlots int64 `json:"free_slots"`
}

// Confirm completes a status with requests to the other nodes. It adds their findings, and clears RestartSafe unless
// every node and gateway confirms it now. A node knows its own faults at once, but the others learn of them
// only from its next heartbeat.
func (s *Reporter) Confirm(ctx context.Context, status *api.Status, c api.Confirmation) error {
	if !status.Ready {
		return nil
	}
	top, ft := s.Members.Topology(), status.FaultTolerance
	req := restartRequest{Probe: c.Probe || c.Node != ""}
	if c.Node != "" {
		var err error
		if req.Node, err = s.Jobs.ResolveNode(top, c.Node); err != nil {
			return err
		}
	}
	ids := top.NodeIDs()
	reports := processMethod.CallAll(ctx, s.RPC, ids, s.Members.IsReachable, callTimeout, rpc.Empty{})
	findings := s.judge(status, s.collectFindings(ids, reports))
	// So far, RestartSafe means that any one node may restart. A particular node, such as one that is already down, may
	// be safe to restart even if it is false.
	if req.Node != 0 || ft.RestartSafe {
		ft.RestartUnconfirmed = s.findObjection(ctx, top, ft, verdict.Merge(findings), req)
		ft.RestartSafe = ft.RestartUnconfirmed == ""
	}
	return nil
}

// findObjection runs the cheap checks first, because a script repeats the request until it succeeds.
func (s *Reporter) findObjection(
	ctx context.Context, top *topology.Topology, ft *api.FaultTolerance, findings []api.Finding, req restartRequest,
) string {
	// ft.HandoffPending lists the retired nodes that are unreachable, which ft.Unreachable omits.
	down := slices.Concat(ft.Unreachable, ft.HandoffPending)
	var up, skip []kv.NodeID // The nodes that must confirm the restart, and those that the gateways need not probe
	for _, id := range top.NodeIDs() {
		isDown := slices.Contains(down, id.String())
		if !isDown || id == s.Self {
			up = append(up, id)
		}
		if isDown && id != req.Node {
			skip = append(skip, id)
		}
	}
	// A node that does not serve is no loss to the gateways. Its peers must still agree that it does not serve.
	isOutOfService := req.Node != 0 && !s.servingFunc(top, s.Members.StoreFaults())(req.Node)
	restarting := ""
	if req.Node != 0 {
		restarting = req.Node.String()
	}
	if blocker, isBlocked := verdict.FindRestartBlocker(findings, restarting); isBlocked && !isOutOfService {
		return blocker.Describe()
	}
	views := s.queryNodes(ctx, top, up, restartRequest{Node: req.Node}, callTimeout)
	if objection := cmp.Or(findFirstObjection(views), checkConnectionSlots(views, req.Node)); objection != "" {
		return objection
	}
	if !req.Probe {
		return ""
	}
	views = s.queryNodes(ctx, top, up, req, peer.DefaultCallTimeout)
	if objection := findFirstObjection(views); objection != "" || isOutOfService {
		return objection
	}
	gateways := s.roster.listProbed(s.connectedGateways())
	return s.gatewayRequests.probe(ctx, gateways, api.ProbeRequest{Skip: skip, Restarting: req.Node})
}

// nodeView is one node's response to a restart check. Its Objection names that node, and covers every reason.
type nodeView struct {
	id kv.NodeID
	restartView
}

func (s *Reporter) queryNodes(
	ctx context.Context, top *topology.Topology, ids []kv.NodeID, req restartRequest, timeout time.Duration,
) []nodeView {
	return peer.FanOut(ctx, ids, timeout, func(ctx context.Context, id kv.NodeID) nodeView {
		view, err := s.callRestart(ctx, id, req)
		switch {
		case view.Objection != "":
			view.Objection = fmt.Sprintf("node %v: %s", id, view.Objection)
		case id == req.Node: // Its restart may be the remedy for anything else
		case err != nil:
			view.Objection = fmt.Sprintf("node %v does not respond", id)
		case !view.IsSafe:
			view.Objection = fmt.Sprintf("node %v reports a problem; run 'unkai status' at that node", id)
		case view.Epoch < top.Epoch:
			view.Objection = fmt.Sprintf("node %v does not have the current topology yet", id)
		}
		return nodeView{id, view}
	})
}

func findFirstObjection(views []nodeView) string {
	for _, v := range views {
		if v.Objection != "" {
			return v.Objection
		}
	}
	return ""
}

// checkConnectionSlots objects if the other nodes could not accept the clients of the node that restarts, which is 0
// for any one.
func checkConnectionSlots(views []nodeView, restarting kv.NodeID) string {
	var free int64
	for _, v := range views {
		free += v.FreeSlots
	}
	for _, v := range views {
		mayRestart := restarting == 0 || v.id == restarting
		if elsewhere := free - v.FreeSlots; mayRestart && v.Clients > elsewhere {
			const text = "node %v has %d clients, but the other nodes accept only %d more; raise their --max-connections"
			return fmt.Sprintf(text, v.id, v.Clients, elsewhere)
		}
	}
	return ""
}

// callRestart observes ctx also for this node, whose handler may wait for a disk that hangs.
func (s *Reporter) callRestart(ctx context.Context, id kv.NodeID, req restartRequest) (restartView, error) {
	if id != s.Self {
		return restartMethod.CallRemote(ctx, s.RPC, id, req)
	}
	if s.localChecks.Add(1) > maxRestartChecks {
		s.localChecks.Add(-1)
		return restartView{}, errors.New("too many checks are running")
	}
	views := make(chan restartView, 1)
	go func() {
		defer s.localChecks.Add(-1)
		views <- s.viewRestart(req)
	}()
	select {
	case view := <-views:
		return view, nil
	case <-ctx.Done():
		return restartView{}, ctx.Err()
	}
}

func (s *Reporter) handleRestart(_ kv.NodeID, req restartRequest) (restartView, error) {
	return s.viewRestart(req), nil
}

func (s *Reporter) viewRestart(req restartRequest) restartView {
	if s.notReadyReason() != "" {
		return restartView{}
	}
	s.Members.RefreshOwnStatus() // The store may have become full since the last heartbeat
	top := s.Members.Topology()
	ft := s.faultTolerance(top)
	view := restartView{Epoch: top.Epoch}
	if c := s.ownStatus().Clients; c != nil {
		view.Clients, view.FreeSlots = c.Connections, max(0, int64(c.MaxConnections)-c.Connections)
	}
	if req.Node == 0 && !ft.RestartSafe {
		return view
	}
	if err := s.checkRestart(top, ft, req); err != nil {
		view.Objection = err.Error()
	}
	view.IsSafe = view.Objection == ""
	return view
}

// checkRestart returns this node's objection to a restart, or nil. It checks, in this order, that:
//
//   - this node could start again, if it may be the one that restarts;
//   - the gateways reach the remaining nodes, which are those that would keep serving;
//   - the remaining nodes have the quorums (for a restart of any one node, the caller has checked ft.RestartSafe);
//   - new connections to the nodes work, if the request has Probe.
func (s *Reporter) checkRestart(top *topology.Topology, ft *api.FaultTolerance, req restartRequest) error {
	isServing := s.servingFunc(top, s.Members.StoreFaults())
	if req.Node == 0 || req.Node == s.Self {
		isThorough := req.Probe || req.Node == s.Self
		if err := cmp.Or(s.SelfCheck.checkStart(isThorough), findUnwritableDirectory(ft, s.Self)); err != nil {
			return fmt.Errorf("it could not start again: %w", err)
		}
	}
	remaining := slices.DeleteFunc(top.NodeIDs(), func(id kv.NodeID) bool {
		return id == req.Node || slices.Contains(ft.Unreachable, id.String()) || !isServing(id)
	})
	if req.Node != 0 && !isServing(req.Node) {
		return s.probeOutOfServiceNode(req, remaining)
	}
	// The node that restarts checks this too, because a gateway may report to no other node.
	for _, g := range s.gateways.listActive(s.connectedGateways()) {
		for _, id := range remaining {
			if slices.Contains(g.Unreachable, id.String()) {
				return fmt.Errorf("%s cannot reach node %v", g.subject(), id)
			}
		}
	}
	if req.Node == s.Self && len(remaining) > 0 { // The remaining nodes decide, because this one's view may be at fault
		return nil
	}
	if req.Node != 0 && !s.keepsQuorums(top, ft, remaining) {
		return fmt.Errorf("the nodes that it can rely on have no quorum without node %v", req.Node)
	}
	if !req.Probe || s.Port == nil {
		return nil
	}
	probed := remaining
	if req.Node != 0 {
		probed = append(probed, req.Node)
	}
	return s.Port.ProbeNodes(context.Background(), probed, req.Node, nodeProbeTimeout)
}

// probeOutOfServiceNode checks the restart of a node that serves nothing. It objects only if that node's link loses
// large messages, because the peers would use the link again after the restart. ProbeNodes ignores any other failure of
// the restarting node. A successful probe of the remaining nodes shows that this node's link is not the cause.
func (s *Reporter) probeOutOfServiceNode(req restartRequest, remaining []kv.NodeID) error {
	others := slices.DeleteFunc(remaining, func(id kv.NodeID) bool { return id == s.Self })
	if !req.Probe || s.Port == nil || len(others) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), nodeProbeTimeout)
	defer cancel()
	err := s.Port.ProbeNodes(ctx, []kv.NodeID{req.Node}, req.Node, nodeProbeTimeout)
	if err == nil || s.Port.ProbeNodes(ctx, others, 0, nodeProbeTimeout) != nil {
		return nil
	}
	return err
}

func findUnwritableDirectory(ft *api.FaultTolerance, self kv.NodeID) error {
	for _, f := range ft.Findings {
		if f.Subject.ID == self.String() && finding.DirectoryUnwritable.Matches(f) {
			return errors.New(f.Fact)
		}
	}
	return nil
}

// keepsQuorums reports whether the remaining nodes that are neither slow nor at risk can serve every key. It disregards
// failed connections, which may be the fault of the node that restarts. The probes test those between the other nodes.
func (s *Reporter) keepsQuorums(top *topology.Topology, ft *api.FaultTolerance, remaining []kv.NodeID) bool {
	isUp := func(id kv.NodeID) bool {
		return slices.Contains(remaining, id) && !slices.ContainsFunc(ft.Findings, func(f api.Finding) bool {
			concernsLink := finding.NewConnectionsFail.Matches(f) || finding.LinkBroken.Matches(f)
			return f.Effect == api.EffectAtRisk && !concernsLink && f.Subject.ID == id.String()
		})
	}
	after := verdict.NewFaultTolerance(top, isUp, s.Members.IsFull, s.Members.StoreFaults())
	return after.Unavailable == 0 && after.MinToleratedFailures() >= 0 && (!after.LacksSpace() || ft.LacksSpace())
}
