package verdict

import (
	"slices"

	"unkai/internal/api"
	"unkai/internal/health/finding"
)

// explanation lists the kinds of problems that can cause a finding, the most likely first.
type explanation struct {
	// own lists the causes that must have the finding's subject.
	own []*finding.Kind
	// peer lists the causes that must concern the finding's peer.
	peer []*finding.Kind
	// shared lists the causes that any node, or the cluster, may have. A gateway's fault affects only that gateway.
	shared []*finding.Kind
}

type kinds = []*finding.Kind

var (
	// outages take replicas out of service.
	outages = kinds{
		finding.TopologyStale, finding.StoreDamaged, finding.NodeDown, finding.RecordsCorrupt, finding.BucketsLost,
		finding.ReplicasLost, finding.NodeSlow,
	}
	// obstacles keep background work from reaching or changing a replica.
	obstacles = slices.Concat(outages, kinds{finding.LinkBroken, finding.StoreFull, finding.FilesMissing})
	// badCredentials make new connections fail.
	badCredentials = kinds{finding.CertificateUnusable, finding.CertificateMisplaced}
)

// explanations has no cycle. A node that is down does not explain failing requests while every key has a quorum,
// because the cluster tolerates that.
var explanations = map[*finding.Kind]explanation{
	finding.NoQuorum:   {shared: outages},
	finding.NoMajority: {shared: outages},
	finding.NoSpace:    {shared: kinds{finding.StoreFull}},
	finding.RequestsFailing: {
		own: kinds{finding.TopologyStale, finding.GatewayLinkBroken, finding.HintStoreFull, finding.Overloaded},
		shared: kinds{
			finding.NoQuorum, finding.NoSpace, finding.FilesMissing, finding.LinkBroken, finding.NodeSlow,
			finding.Overloaded,
		},
	},
	finding.NotServing: {
		own:    slices.Concat(kinds{finding.ConnectionsFailing}, badCredentials),
		shared: kinds{finding.NoQuorum},
	},
	finding.ReplicasUnverified: {shared: slices.Concat(obstacles, kinds{finding.Overloaded})},
	finding.TaskFailing: {
		own:    kinds{finding.DirectoryUnwritable, finding.GatewayLinkBroken},
		shared: obstacles,
	},
	finding.HintStoreFull:       {shared: obstacles},
	finding.TooManyTombstones:   {shared: slices.Concat(outages, kinds{finding.LinkBroken})},
	finding.ZoneCritical:        {shared: outages},
	finding.DirectoryUnwritable: {own: kinds{finding.FilesMissing, finding.StoreFull}},
	finding.RecordsCorrupt:      {own: kinds{finding.FilesMissing}},
	finding.NewConnectionsFail:  {shared: badCredentials},
	finding.LinkBroken: {
		own:  badCredentials,
		peer: slices.Concat(badCredentials, kinds{finding.NewConnectionsFail}),
	},
	finding.GatewayLinkBroken: {
		own:  badCredentials,
		peer: slices.Concat(badCredentials, kinds{finding.NewConnectionsFail, finding.NodeSlow}),
	},
	// A node without a majority may be the one that is cut off.
	finding.GatewayLost: {shared: kinds{finding.NoMajority}},
}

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
	case finding.NodeDown.Matches(f): // It is running if another node reaches it, or hears from it
		return x.selectFirst(kinds{finding.LinkBroken, finding.NewConnectionsFail}, func(c api.Finding) bool {
			return c.Peer == f.Subject.ID || (finding.LinkBroken.Matches(c) && c.Subject.Equals(f.Subject))
		})
	case finding.ClockWrong.Matches(f) && f.Subject.Kind == api.SubjectCluster: // Too few clocks can be compared
		return x.selectFirst(kinds{finding.NodeDown}, isShared)
	}
	e := explanations[finding.KindOf(f)]
	if slices.Contains(e.shared, finding.NoQuorum) && x[finding.NoQuorum.Code] != nil {
		return slices.Clone(x[finding.NoQuorum.Code])
	}
	if causes := x.selectFirst(e.own, func(c api.Finding) bool { return c.Subject.Equals(f.Subject) }); causes != nil {
		return causes
	}
	peer := api.NodeSubject(f.Peer)
	if causes := x.selectFirst(e.peer, func(c api.Finding) bool { return c.Subject.Equals(peer) }); causes != nil {
		return causes
	}
	return x.selectFirst(e.shared, isShared)
}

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
