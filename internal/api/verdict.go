package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/base/humanize"
)

// Verdict is the health of a cluster, as one process sees it.
type Verdict struct {
	Healthy bool `json:"healthy"`
	// Summary has one line for a healthy cluster. Otherwise it has a line for each condition, and ends with the
	// availability of the keys.
	Summary []string `json:"summary"`
	// Findings is sorted by severity, and has at most maxFindingsPerCode processes for each code.
	Findings []Finding `json:"findings"`
}

// maxFindingsPerCode keeps the list, and the series of unkai_finding, from growing with the cluster. The
// summary still counts every process.
const maxFindingsPerCode = 8

// NewVerdict judges a cluster by its findings. ft may be nil. It joins the facts of findings that have the same code
// and process.
func NewVerdict(ft *FaultTolerance, findings []Finding) Verdict {
	findings = mergeFindings(findings)
	slices.SortStableFunc(findings, compareSeverity)
	v := Verdict{Findings: limitFindings(findings)}
	v.Healthy = !slices.ContainsFunc(findings, func(f Finding) bool { return f.Severity.IsProblem() })
	switch {
	case ft == nil:
		v.Summary = []string{}
	case v.Healthy:
		v.Summary = []string{fmt.Sprintf("healthy: %s, %s", humanize.Plural(ft.Nodes, "node"), ft.DescribeTolerance())}
	default:
		v.Summary = append(summarizeProblems(findings, ft.Nodes), ft.describeAvailability(findings))
	}
	return v
}

// mergeFindings returns a new list with one finding for each code and process.
func mergeFindings(findings []Finding) []Finding {
	type subject struct{ code, process string }
	positions := map[subject]int{}
	var out []Finding
	for _, f := range findings {
		if f.lacksDetails() && slices.ContainsFunc(findings, f.isExplainedBy) {
			continue
		}
		at, isListed := positions[subject{f.Code, f.Process}]
		switch {
		case !isListed:
			positions[subject{f.Code, f.Process}] = len(out)
			out = append(out, f)
		case !strings.Contains(out[at].Fact, f.Fact):
			out[at].Fact += "; " + f.Fact
		}
	}
	return out
}

// lacksDetails reports whether f comes from a flag in a health report.
func (f Finding) lacksDetails() bool { return f.Fact == overloadedFact || f.Fact == failingFact }

// isExplainedBy reports whether other has the details that f lacks. One flag covers requests and connections.
func (f Finding) isExplainedBy(other Finding) bool {
	isSameCondition := other.Code == f.Code || (f.Code == RequestsFailing.Code && other.Code == ConnectionsFailing.Code)
	return other.Process == f.Process && isSameCondition && !other.lacksDetails()
}

// limitFindings replaces the excess findings of each code by one that counts them. The result is not nil.
func limitFindings(findings []Finding) []Finding {
	totals, listed := map[string]int{}, map[string]int{}
	for _, f := range findings {
		totals[f.Code]++
	}
	out := []Finding{}
	for _, f := range findings {
		listed[f.Code]++
		switch n := listed[f.Code]; {
		case n <= maxFindingsPerCode:
			out = append(out, f)
		case n == maxFindingsPerCode+1:
			f.Process = WholeCluster
			f.Fact = fmt.Sprintf("further processes with this finding: %d", totals[f.Code]-maxFindingsPerCode)
			out = append(out, f)
		}
	}
	return out
}

// condition is one line of a summary: the nodes or the gateways that are in the same state.
type condition struct {
	text       string
	ofGateways bool
}

// summarizeProblems returns a line for each condition, the most severe first.
func summarizeProblems(findings []Finding, nodes int) (lines []string) {
	var order []condition
	members := map[condition][]string{}
	var clusterLines []string
	for _, f := range findings {
		switch {
		case !f.Severity.IsProblem():
		case f.Process != WholeCluster:
			c := condition{cmp.Or(f.Kind().Condition, "degraded"), f.IsAboutGateway()}
			if members[c] == nil {
				order = append(order, c)
			}
			_, name, _ := strings.Cut(f.Process, " ")
			members[c] = append(members[c], name)
		case f.Kind().InSummary:
			line, _, _ := strings.Cut(f.Fact, ": ")
			clusterLines = append(clusterLines, line)
		}
	}
	for _, c := range order {
		lines = append(lines, c.describe(slices.Compact(slices.Sorted(slices.Values(members[c]))), nodes))
	}
	return append(lines, clusterLines...)
}

func (c condition) describe(names []string, nodes int) string {
	subject := fmt.Sprintf("%d of %s", len(names), humanize.Plural(nodes, "node"))
	if c.ofGateways {
		subject = humanize.Plural(len(names), "gateway")
	}
	verb := "are"
	if len(names) == 1 {
		verb = "is"
	}
	return fmt.Sprintf("%s %s %s: %s", subject, verb, c.text, humanize.ShortList(names))
}

// describeAvailability returns the last line of a summary. It calls keys available only if no client gets errors.
func (ft *FaultTolerance) describeAvailability(findings []Finding) string {
	affectsClients := func(f Finding) bool {
		return slices.Contains([]*FindingKind{RequestsFailing, ConnectionsFailing, Overloaded}, f.Kind()) ||
			(f.IsAboutGateway() && f.Severity == SeverityCritical)
	}
	switch {
	case ft.Unavailable > 0:
		return ft.DescribeUnavailable()
	case ft.MinToleratedFailures() < 0:
		return "some keys are unavailable"
	case ft.LacksSpace():
		return ft.DescribeLackOfSpace()
	case slices.ContainsFunc(findings, affectsClients):
		return "all keys have a quorum; " + ft.DescribeTolerance()
	case ft.HasEventual: // Unavailable does not cover the always-writable keys
		return "all strong keys are available; " + ft.DescribeTolerance()
	}
	return "all keys are available; " + ft.DescribeTolerance()
}

// Confirmation is the query of /v1/status?confirm. The node then collects the findings of all nodes, and calls a
// restart safe only if each of them agrees.
type Confirmation struct {
	// Probe makes every node and gateway try new connections.
	Probe bool
	// Node, unless it is empty, restricts FaultTolerance.RestartSafe to the node with that name, address or ID. It
	// implies Probe.
	Node string
}

// ConfirmTimeout exceeds the time that a node takes for a [Confirmation] with Probe.
const ConfirmTimeout = 20 * time.Second
