package verdict

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/health/finding"
)

// FindRestartBlocker returns a finding that makes a restart unsafe although the quorums allow it. node is the ID of the
// node that would restart, or "" for any one.
//
// Three findings block a restart:
//
//   - Another process fails requests, which shows that the checks have missed something. This does not apply if the
//     node has a fault that may explain those failures, because the restart may be the remedy. The kinds in
//     explainNothing, such as the node's own failing requests, do not count as such a fault.
//   - Another node rejects connections, although the node's clients will have to reconnect to the other nodes.
//   - A gateway cannot use its certificate, so it could not connect to the node again.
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
