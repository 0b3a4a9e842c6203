package status

import (
	"cmp"
	"slices"

	"unkai"
	"unkai/internal/api"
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
	}
	return finding.Attribute(status.Subject(), out)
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
			verdict.ListBallotWarnings(faults), s.listGatewayFindings())
	}
	s.nameNodes(findings)
	in := verdict.Input{Tolerance: ft, Findings: findings}
	in.Advice, in.AdviceIsUrgent = s.Advisor.advise(status)
	status.Verdict = verdict.New(in)
	status.Warnings = finding.ListWarnings(status.Findings, status.Subject())
	if ft != nil {
		ft.GatewayProblems = listGatewayProblems(status.Findings)
	}
	return findings
}

// nameNodes adds the addresses to the subjects that are nodes.
func (s *Reporter) nameNodes(findings []api.Finding) {
	for i := range findings {
		subject := &findings[i].Subject
		if subject.Kind != api.SubjectNode {
			continue
		}
		if id, err := unkai.ParseNodeID(subject.ID); err == nil {
			subject.Name = cmp.Or(s.Members.HostName(id), s.Members.PeerAddr(id))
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
	for _, g := range s.gateways.listActive(s.connectedGateways()) {
		out = append(out, g.listFindings()...)
	}
	return append(out, s.roster.listFindings()...)
}

// maxRelayedFindings limits the result of listRelayedFindings.
const maxRelayedFindings = 64

// listRelayedFindings returns the findings of the gateways that cannot report to another node.
func (s *Reporter) listRelayedFindings(to unkai.NodeID) (out []api.Finding) {
	for _, g := range s.gateways.listActive(s.connectedGateways()) {
		if slices.Contains(g.Unreachable, to.String()) {
			out = append(out, g.listFindings()...)
		}
	}
	return out[:min(len(out), maxRelayedFindings)]
}
