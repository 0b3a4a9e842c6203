package status

import (
	"slices"

	"unkai/internal/api"
)

// maxGatewayProblems limits api.NodeHealth.GatewayProblems.
const maxGatewayProblems = 4

// listOwnFindings returns the findings that only this node can detect. status needs no view of the cluster.
func (s *Reporter) listOwnFindings(status *api.Status) []api.Finding {
	out := slices.Concat(status.ProcessFindings(), s.SelfCheck.listAddressWarnings(status.Ready))
	if status.Ready {
		out = append(out, s.ListFindings()...)
	}
	return api.Attribute(status.Process(), out)
}

// listSharedFindings returns this node's part of another node's verdict. The other node knows whether this one serves.
func (s *Reporter) listSharedFindings() []api.Finding {
	if status := s.ownStatus(); status.Ready {
		return api.SelectShared(s.listOwnFindings(&status))
	}
	return nil
}

// judge sets the verdict of a status, and the released keys that repeat parts of it. ofPeers holds the findings
// that the other nodes have about themselves, if they were queried.
func (s *Reporter) judge(status *api.Status, ofPeers []api.Finding) {
	findings := slices.Concat(s.listOwnFindings(status), ofPeers, status.ClusterFindings())
	ft := status.FaultTolerance
	if ft == nil {
		findings = append(findings, status.NodeHealth.ListFindings()...)
	}
	if status.Ready {
		top, faults := s.Members.Topology(), s.Members.StoreFaults()
		findings = slices.Concat(findings, api.FindWarnings(&top.View, ft),
			faults.ListBallotWarnings(), s.listGatewayFindings())
	}
	status.Verdict = api.NewVerdict(ft, findings)
	status.Warnings = api.ListWarnings(status.Findings, status.Process())
	if ft == nil {
		return
	}
	ft.GatewayProblems = nil
	for _, f := range status.Findings {
		if f.IsAboutGateway() && f.Severity.IsProblem() && len(ft.GatewayProblems) < maxGatewayProblems {
			ft.GatewayProblems = append(ft.GatewayProblems, f.Describe())
		}
	}
}

func (s *Reporter) listGatewayFindings() []api.Finding {
	return slices.Concat(s.gateways.listFindings(s.connectedGateways()), s.roster.listFindings())
}
