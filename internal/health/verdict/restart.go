package verdict

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/health/finding"
)

// FindRestartBlocker returns a finding that makes a restart unsafe although the quorums allow it. node is the ID of the
// node that would restart, or "" for any one.
//
// Failing requests show that the checks have missed something, unless that node has a fault which may explain them.
// Its own failures do not block its restart, but they explain no others. Its clients will reconnect to the other nodes,
// so these must accept connections. The gateways must be able to connect to it again.
func FindRestartBlocker(findings []api.Finding, node string) (blocker api.Finding, isBlocked bool) {
	isOwn := func(f api.Finding) bool { return f.Subject.Equals(api.NodeSubject(node)) }
	explainNothing := kinds{
		finding.RequestsFailing, finding.ConnectionsFailing, finding.ReplicasUnverified, finding.ClockWrong,
		finding.ClientsLockedOut,
	}
	// If several nodes are slow or overloaded, they share a cause that the restart of one would not remove.
	for _, kind := range (kinds{finding.NodeSlow, finding.Overloaded}) {
		isOfOtherNode := func(f api.Finding) bool {
			return kind.Matches(f) && f.Subject.Kind == api.SubjectNode && !isOwn(f)
		}
		if slices.ContainsFunc(findings, isOfOtherNode) {
			explainNothing = append(explainNothing, kind)
		}
	}
	mayBeRemedy := slices.ContainsFunc(findings, func(f api.Finding) bool {
		return isOwn(f) && f.Severity.IsProblem() && !slices.Contains(explainNothing, finding.KindOf(f))
	})
	for _, f := range findings {
		isGateway := f.Subject.Kind == api.SubjectGateway
		switch finding.KindOf(f) {
		case finding.RequestsFailing:
			isBlocked = !isOwn(f) && !mayBeRemedy
		case finding.ConnectionsFailing:
			isBlocked = !isOwn(f) && !isGateway
		case finding.CertificateUnusable:
			isBlocked = isGateway
		}
		if isBlocked {
			return f, true
		}
	}
	return api.Finding{}, false
}
