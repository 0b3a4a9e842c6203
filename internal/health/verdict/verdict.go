// Package verdict judges the health of a cluster. The command, the status page, the metrics and the restart check all
// use its result. See docs/decisions/health.md.
//
// [NewFaultTolerance] counts the quorums, and the List functions derive findings from a status. [New] links each
// consequence to its root cause (causes.go), selects the most urgent cause, and renders the text (headline.go). A
// [Situation] chooses the next step after a failure of nodes.
//
// Every function is pure. No decision reads a message, and the result does not depend on the order of the findings.
// Nodes that have the same findings therefore give the same headline.
package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/health/finding"
)

// Input is what a process knows about its cluster.
type Input struct {
	// Tolerance is nil at a gateway, and at most nodes that do not serve.
	Tolerance *api.FaultTolerance
	Findings  []api.Finding
	// Advice is the step for nodes that are down or have lost data, or nil. See [Situation].
	Advice *api.NextStep
	// AdviceIsUrgent makes Advice the next step, whatever the cause.
	AdviceIsUrgent bool
}

const (
	// maxFindingsPerCode keeps the list, and the series of unkai_finding, from growing with the cluster. The
	// headline still counts every subject.
	maxFindingsPerCode = 8
	// maxFacts limits the facts of one code and subject.
	maxFacts = 8
)

// New judges a cluster.
func New(in Input) api.Verdict {
	groups := groupByCode(linkCauses(Merge(in.Findings)))
	v := api.Verdict{Health: findHealth(groups), Findings: limitFindings(groups), NextStep: in.Advice}
	v.Healthy = v.Health == api.HealthHealthy
	problems := slices.DeleteFunc(groups, func(g group) bool { return !g[0].Severity.IsProblem() })
	if !v.Healthy {
		v.Cause = problems[0].code()
		v.NextStep = chooseStep(&in, problems[0])
	}
	describe(&v, in.Tolerance, problems)
	return v
}

// Merge returns a new list with one finding for each code and subject. That finding has the highest severity, and
// the facts of all.
//
// A brief finding adds little to its code, for example because it comes from one flag in another node's health report.
// Merge drops it if a detailed finding describes the same fault.
func Merge(findings []api.Finding) []api.Finding {
	type key struct{ code, subject string }
	isDetailed := map[key]bool{}
	for _, f := range findings {
		if f.Brief {
			continue
		}
		isDetailed[key{f.Code, f.Subject.String()}] = true
		if finding.ConnectionsFailing.Matches(f) { // One flag of a health report covers requests and connections
			isDetailed[key{finding.RequestsFailing.Code, f.Subject.String()}] = true
		}
		if finding.NamespaceFull.Matches(f) { // The flag names no namespace
			isDetailed[key{f.Code, api.WholeCluster.String()}] = true
		}
	}
	positions := map[key]int{}
	var out []api.Finding
	var facts [][]string
	for _, f := range findings {
		k := key{f.Code, f.Subject.String()}
		at, isListed := positions[k]
		switch {
		case f.Brief && isDetailed[k]:
		case !isListed:
			positions[k] = len(out)
			out, facts = append(out, f), append(facts, []string{f.Fact})
		default:
			if f.Severity.Rank() < out[at].Severity.Rank() {
				out[at].Severity = f.Severity
			}
			out[at].Peer = max(out[at].Peer, f.Peer) // Any one will do, but the order must not matter
			if len(facts[at]) < maxFacts && !slices.Contains(facts[at], f.Fact) {
				facts[at] = append(facts[at], f.Fact)
				out[at].Fact = strings.Join(facts[at], "; ")
			}
		}
	}
	return out
}

// group holds findings that have the same code and root cause, and are all problems or not. It is never empty, and its
// first finding is the most severe.
type group []api.Finding

func (g group) code() string        { return g[0].Code }
func (g group) kind() *finding.Kind { return finding.KindOf(g[0]) }
func (g group) isCause() bool       { return g[0].CausedBy == "" }

// urgency is lower for a more urgent finding. Unavailable keys precede all other critical findings.
func urgency(f api.Finding) int {
	if isUnavailability(f) {
		return -1
	}
	return f.Severity.Rank()
}

func isUnavailability(f api.Finding) bool {
	return finding.NoQuorum.Matches(f) || finding.BucketsLost.Matches(f)
}

// groupByCode returns the causes before the consequences. A cause is as urgent as its worst consequence.
func groupByCode(findings []api.Finding) []group {
	type key struct {
		code, causedBy string
		isProblem      bool
	}
	slices.SortFunc(findings, func(a, b api.Finding) int {
		return cmp.Or(a.Severity.Rank()-b.Severity.Rank(),
			cmp.Compare(a.Subject.Name, b.Subject.Name), cmp.Compare(a.Process, b.Process))
	})
	// impacts maps the code of each root cause to the urgency of its worst consequence.
	byKey, impacts := map[key]group{}, map[string]int{}
	for _, f := range findings {
		k := key{f.Code, f.CausedBy, f.Severity.IsProblem()}
		byKey[k] = append(byKey[k], f)
		if impact, isKnown := impacts[f.CausedBy]; !isKnown || urgency(f) < impact {
			impacts[f.CausedBy] = urgency(f)
		}
	}
	const afterCauses = 10
	order := func(g group) int {
		impact, hasConsequences := impacts[g.code()]
		switch {
		case !g.isCause():
			return afterCauses + urgency(g[0])
		case hasConsequences && g[0].Severity.IsProblem():
			return min(impact, urgency(g[0]))
		}
		return urgency(g[0])
	}
	groups := make([]group, 0, len(byKey))
	for _, g := range byKey {
		groups = append(groups, g)
	}
	slices.SortFunc(groups, func(a, b group) int {
		return cmp.Or(order(a)-order(b), a.kind().Rank()-b.kind().Rank(),
			cmp.Compare(a.code(), b.code()), cmp.Compare(a[0].CausedBy, b[0].CausedBy))
	})
	return groups
}

func findHealth(groups []group) api.Health {
	has := func(matches func(api.Finding) bool) bool {
		return slices.ContainsFunc(groups, func(g group) bool { return matches(g[0]) })
	}
	switch {
	case has(isUnavailability):
		return api.HealthUnavailable
	case has(func(f api.Finding) bool { return f.Severity.Rank() == api.SeverityCritical.Rank() }):
		return api.HealthCritical
	case has(func(f api.Finding) bool { return f.Severity.IsProblem() }):
		return api.HealthDegraded
	}
	return api.HealthHealthy
}

// limitFindings replaces the excess findings of each group by one that counts them. The result is not nil.
func limitFindings(groups []group) []api.Finding {
	out := []api.Finding{}
	for _, g := range groups {
		out = append(out, g[:min(len(g), maxFindingsPerCode)]...)
		if excess := len(g) - maxFindingsPerCode; excess > 0 {
			f := g[maxFindingsPerCode].WithSubject(api.WholeCluster)
			f.Fact, f.Peer = fmt.Sprintf("further processes with this finding: %d", excess), ""
			out = append(out, f)
		}
	}
	return out
}
