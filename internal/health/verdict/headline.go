package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/health/finding"
)

// describe sets the texts of a verdict. ft may be nil. The first of problems is the root cause.
func describe(v *api.Verdict, ft *api.FaultTolerance, problems []group) {
	v.Summary = []string{}
	switch {
	case v.Healthy && ft != nil:
		v.Headline = humanize.Plural(ft.Nodes, "node") + ", " + ft.DescribeTolerance()
		v.Summary = []string{"healthy: " + v.Headline}
		return
	case v.Healthy:
		return
	}
	nodes := 0
	if ft != nil {
		nodes = ft.Nodes
	}
	v.Headline = problems[0].describe(nodes)
	// If the root cause leaves keys without a quorum or without space, the headline includes that consequence, as in
	// "2 of 3 nodes are down (a, b), so no key has a quorum". impact is its index in problems, or -1.
	impact := slices.IndexFunc(problems, func(g group) bool {
		affectsKeys := ft != nil && (g.kind() == finding.NoQuorum || (g.kind() == finding.NoSpace && ft.LacksSpace()))
		return affectsKeys && g[0].CausedBy == v.Cause
	})
	switch {
	case impact < 0:
	case problems[impact].kind() == finding.NoSpace:
		v.Headline += ", so " + ft.DescribeLackOfSpace()
	default:
		v.Headline += describeFurtherOutages(ft, problems[1:]) + ", so " + describeOutage(ft)
	}
	for i, g := range problems {
		if !g.isCause() && i != impact {
			v.Consequences = append(v.Consequences, g.describe(nodes))
		}
	}
	if ft == nil {
		return
	}
	for _, g := range problems {
		v.Summary = append(v.Summary, g.describe(nodes))
	}
	availability := describeAvailability(ft, problems)
	v.Summary = append(v.Summary, availability)
	if impact < 0 {
		v.Availability = availability
	}
}

// describeFurtherOutages returns a clause for each cause that also takes replicas out of the quorums.
func describeFurtherOutages(ft *api.FaultTolerance, problems []group) (text string) {
	hasStalled := slices.ContainsFunc(ft.Slow, func(n api.SlowNode) bool { return n.Stalled })
	for _, g := range problems {
		isHarmless := g.kind() == finding.NodeSlow && !hasStalled
		if g.isCause() && slices.Contains(finding.Outages, g.kind()) && !isHarmless {
			text += " and " + g.describe(ft.Nodes)
		}
	}
	return text
}

func describeOutage(ft *api.FaultTolerance) string {
	isTotal := ft.Unavailable == ft.Buckets && ft.Reads.WithoutQuorum > 0
	switch {
	case ft.Unavailable == 0:
		return "some keys are unavailable"
	case isTotal && ft.HasEventual:
		return "no strong key has a quorum"
	case isTotal:
		return "no key has a quorum"
	}
	return ft.DescribeUnavailable()
}

var (
	singular = strings.NewReplacer("{is}", "is", "{has}", "has", "{its}", "its")
	plural   = strings.NewReplacer("{is}", "are", "{has}", "have", "{its}", "their")
)

// describe returns a clause such as "2 of 3 nodes are down (a, b)". nodes is the size of the cluster, or 0.
func (g group) describe(nodes int) string {
	var subjects, names []string
	for _, kind := range []api.SubjectKind{api.SubjectNode, api.SubjectGateway, api.SubjectNamespace} {
		ofKind := g.listNames(kind)
		names = append(names, ofKind...)
		switch {
		case len(ofKind) == 0:
		case kind == api.SubjectNode && nodes >= len(ofKind):
			subjects = append(subjects, fmt.Sprintf("%d of %s", len(ofKind), humanize.Plural(nodes, "node")))
		default:
			subjects = append(subjects, humanize.Plural(len(ofKind), string(kind)))
		}
	}
	condition := g.kind().Condition
	switch {
	case len(names) == 0 && g.kind() == finding.ClockWrong:
		return "no majority of the clocks agrees on the time"
	case len(names) == 0 && g.kind() == finding.NamespaceFull:
		return "a namespace is full"
	case len(names) == 0 && singular.Replace(condition) != condition:
		return "the cluster " + singular.Replace(condition)
	case len(names) == 0:
		return condition
	case len(names) == 1:
		condition = singular.Replace(condition)
	default:
		condition = plural.Replace(condition)
	}
	return fmt.Sprintf("%s %s (%s)", strings.Join(subjects, " and "), condition, humanize.ShortList(names))
}

// listNames names the subjects of one kind. Nodes appear as IDs, which the presenter replaces.
func (g group) listNames(kind api.SubjectKind) (names []string) {
	for _, f := range g {
		switch s := f.Subject; {
		case s.Kind != kind:
		case kind == api.SubjectGateway:
			names = append(names, cmp.Or(s.Name, s.ID))
		case kind == api.SubjectNamespace:
			names = append(names, strconv.Quote(s.ID))
		default:
			names = append(names, s.ID)
		}
	}
	return names
}

// describeAvailability calls keys available only if no client gets errors.
func describeAvailability(ft *api.FaultTolerance, problems []group) string {
	affectsClients := func(g group) bool { return g.kind().FailsClients }
	switch {
	case ft.Unavailable > 0:
		return ft.DescribeUnavailable()
	case ft.MinToleratedFailures() < 0:
		return "some keys are unavailable"
	case ft.LacksSpace():
		return ft.DescribeLackOfSpace()
	case slices.ContainsFunc(problems, affectsClients):
		return "all keys have a quorum; " + ft.DescribeTolerance()
	case ft.HasEventual: // Unavailable does not cover the always-writable keys
		return "all strong keys are available; " + ft.DescribeTolerance()
	}
	return "all keys are available; " + ft.DescribeTolerance()
}
