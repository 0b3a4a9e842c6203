package status

import (
	"cmp"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/slowness"
	"unkai/internal/health/finding"
	"unkai/internal/health/verdict"
)

// maxGatewayProblems limits api.NodeHealth.GatewayProblems.
const maxGatewayProblems = 4

// listOwnFindings returns the findings that only this node can detect. status needs no view of the cluster.
func (s *Reporter) listOwnFindings(status *api.Status) []api.Finding {
	out := slices.Concat(verdict.ListProcessFindings(status), s.SelfCheck.listAddressWarnings(status.Ready))
	if status.Ready {
		out = append(out, s.ListFindings()...)
		out = append(out, s.checkDiskLag(status)...)
		// Heartbeats spread the prober's findings too, but omit their severity, which the prober may have raised.
		out = append(out, s.SelfCheck.probes.list()...)
	}
	return finding.Attribute(status.Subject(), out)
}

// checkDiskLag reports a slow disk while any process fails requests. If all disks are equally slow, no node is an
// outlier, and nothing else would name the cause.
func (s *Reporter) checkDiskLag(status *api.Status) []api.Finding {
	if !s.Health.IsDiskLagging() || status.NodeHealth.IsStalled(status.Node) {
		return nil
	}
	gatewaysFail := slices.ContainsFunc(s.listGatewayFindings(), finding.RequestsFailing.Matches)
	if len(status.NodeHealth.Failing) == 0 && !gatewaysFail {
		return nil
	}
	return []api.Finding{verdict.NewSlowFinding(slowness.Verdict{Cause: slowness.Disk})}
}

// listSharedFindings returns this node's part of another node's verdict. The other node knows whether this one serves.
func (s *Reporter) listSharedFindings() []api.Finding {
	if status := s.ownStatus(); status.Ready {
		return finding.SelectShared(status.Subject(), s.listOwnFindings(&status))
	}
	return nil
}

// judge sets the verdict of a status, and the released keys that repeat parts of it. ofPeers holds the findings
// that the other nodes have about themselves, if they were queried. judge returns all findings, whereas the verdict
// lists a limited number.
func (s *Reporter) judge(status *api.Status, ofPeers []api.Finding) []api.Finding {
	ft := status.FaultTolerance
	findings := slices.Concat(s.listOwnFindings(status), ofPeers, verdict.ListClusterFindings(status))
	if status.Ready {
		top, faults := s.Members.Topology(), s.Members.StoreFaults()
		findings = slices.Concat(findings, verdict.ListTopologyWarnings(&top.View, ft),
			verdict.ListBallotWarnings(faults), s.listGatewayFindings(), s.listOneWayPeers())
	}
	s.nameNodes(findings)
	in := verdict.Input{Tolerance: ft, Findings: findings}
	in.Advice, in.AdviceIsUrgent = s.advise(status)
	if !status.Ready && s.describeReconnection() != "" {
		in.Advice = &api.NextStep{Text: "wait a few seconds, or run the command at another node"}
	}
	status.Verdict = verdict.New(in)
	status.Warnings = finding.ListWarnings(status.Findings, status.Subject())
	if ft != nil {
		ft.GatewayProblems = listGatewayProblems(status.Findings)
	}
	return findings
}

// listOneWayPeers reports the members that count as down only because this node cannot connect to them.
func (s *Reporter) listOneWayPeers() (out []api.Finding) {
	top := s.Members.Topology()
	if top == nil {
		return nil
	}
	for _, id := range top.NodeIDs() {
		if len(out) < api.MaxProcessFindings && s.Members.IsOneWay(id) {
			const fact = "it is running, but node %v cannot connect to it"
			f := finding.NewConnectionsFail.About(api.NodeSubject(id.String()), fact, s.Self)
			f.Peer = id.String()
			out = append(out, f)
		}
	}
	return out
}

// nameNodes adds the addresses to the subjects that are nodes.
func (s *Reporter) nameNodes(findings []api.Finding) {
	for i := range findings {
		subject := &findings[i].Subject
		if subject.Kind != api.SubjectNode {
			continue
		}
		if id, err := kv.ParseNodeID(subject.ID); err == nil {
			subject.Name = s.NodeAddress(id)
		}
	}
}

func listGatewayProblems(findings []api.Finding) (out []string) {
	for _, f := range findings {
		if f.Subject.Kind == api.SubjectGateway && f.Severity.IsProblem() && len(out) < maxGatewayProblems {
			out = append(out, f.Describe())
		}
	}
	return out
}

func (s *Reporter) listGatewayFindings() (out []api.Finding) {
	var settings []processSettings
	for _, g := range s.gateways.listActive(s.connectedGateways()) {
		out = append(out, g.listFindings()...)
		settings = append(settings, processSettings{g.subject(), cmp.Or(g.Process, &api.Process{}).Settings})
	}
	out = append(out, compareSettings(settings)...)
	var grace time.Duration // While this process was paused, it missed reports through no fault of the gateways
	if start, length := s.findRecentPause(); length > 0 {
		grace = time.Since(start)
	}
	return append(out, s.roster.listFindings(grace)...)
}

// maxRelayedFindings limits the result of listRelayedFindings.
const maxRelayedFindings = 64

// listRelayedFindings returns the findings of the gateways that cannot report to another node.
func (s *Reporter) listRelayedFindings(to kv.NodeID) (out []api.Finding) {
	for _, g := range s.gateways.listActive(s.connectedGateways()) {
		if slices.Contains(g.Unreachable, to.String()) {
			out = append(out, g.listFindings()...)
		}
	}
	return out[:min(len(out), maxRelayedFindings)]
}
