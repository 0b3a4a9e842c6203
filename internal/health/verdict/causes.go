package verdict

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/health/finding"
)

type kinds = []*finding.Kind

// problemIndex holds the findings that are problems, by code.
type problemIndex map[string][]api.Finding

// linkCauses sets CausedBy, and returns the same slice.
func linkCauses(findings []api.Finding) []api.Finding {
	index := problemIndex{}
	for _, f := range findings {
		if f.Severity.IsProblem() {
			index[f.Code] = append(index[f.Code], f)
		}
	}
	for i, f := range findings {
		findings[i].CausedBy = ""
		if root := index.findRoot(f); root.Code != f.Code {
			findings[i].CausedBy = root.Code
		}
	}
	return findings
}

// findRoot returns the root cause of f, which may be f itself. Of several, it returns the one with the lowest rank.
func (x problemIndex) findRoot(f api.Finding) api.Finding {
	causes := x.listCauses(f)
	if len(causes) == 0 {
		return f
	}
	for i, cause := range causes {
		causes[i] = x.findRoot(cause)
	}
	return slices.MinFunc(causes, func(a, b api.Finding) int {
		return finding.KindOf(a).Rank() - finding.KindOf(b).Rank()
	})
}

// listCauses returns the direct causes of f that have the most likely kind. Unavailable keys precede a process's own
// faults, because they affect every process.
func (x problemIndex) listCauses(f api.Finding) []api.Finding {
	switch {
	case finding.NodeDown.Matches(f):
		// A node that counts as down may still be running. A finding shows that if it names the node as the peer of a
		// failed link, or is the node's own report of a broken link. The link is then the cause.
		return x.selectFirst(kinds{finding.LinkBroken, finding.NewConnectionsFail}, func(c api.Finding) bool {
			return c.Peer == f.Subject.ID || (finding.LinkBroken.Matches(c) && c.Subject.Equals(f.Subject))
		})
	case finding.ClockWrong.Matches(f) && f.Subject.Kind == api.SubjectCluster: // Too few clocks can be compared
		return x.selectFirst(kinds{finding.NodeDown}, isShared)
	}
	// Each kind lists its possible causes in three groups. Own causes must have f's subject, Peer causes must concern
	// f's peer, and Shared causes may concern any node or the whole cluster.
	e := finding.KindOf(f).Causes
	if slices.Contains(e.Shared, finding.NoQuorum) && x[finding.NoQuorum.Code] != nil {
		return slices.Clone(x[finding.NoQuorum.Code])
	}
	if causes := x.selectFirst(e.Own, func(c api.Finding) bool { return c.Subject.Equals(f.Subject) }); causes != nil {
		return causes
	}
	peer := api.NodeSubject(f.Peer)
	if causes := x.selectFirst(e.Peer, func(c api.Finding) bool { return c.Subject.Equals(peer) }); causes != nil {
		return causes
	}
	return x.selectFirst(e.Shared, isShared)
}

// isShared reports whether a cause can affect other processes. A gateway's fault affects only that gateway.
func isShared(cause api.Finding) bool { return cause.Subject.Kind != api.SubjectGateway }

// selectFirst returns the matching findings of the first kind that has any, or nil.
func (x problemIndex) selectFirst(candidates kinds, matches func(api.Finding) bool) (out []api.Finding) {
	for _, kind := range candidates {
		for _, f := range x[kind.Code] {
			if matches(f) {
				out = append(out, f)
			}
		}
		if out != nil {
			break
		}
	}
	return out
}
