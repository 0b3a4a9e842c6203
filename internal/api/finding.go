package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Finding is one thing that is wrong, or that an operator should know. The server computes the findings. The
// commands, the status page and the alerts only present them. See docs/decisions/health.md.
type Finding struct {
	// Code is a released name. docs/TROUBLESHOOTING.md has an entry for each.
	Code     string   `json:"code"`
	Severity Severity `json:"severity"`
	// Process is "node ID", "gateway HOST (ADDRESS)" or [WholeCluster].
	Process string `json:"process"`
	// Fact must not quote a key, because users who may not read keys can read the status.
	Fact   string `json:"fact"`
	Remedy string `json:"remedy"`
}

// Severity is the urgency of a [Finding]. A cluster is healthy while no finding is critical or degraded.
type Severity string

// The severities, from most to least urgent.
const (
	// SeverityCritical means that clients get errors, or that a running node endangers the data.
	SeverityCritical Severity = "critical"
	// SeverityDegraded means that the cluster serves, but needs an operator's attention.
	SeverityDegraded Severity = "degraded"
	// SeverityWarning marks a risk that does not affect the cluster yet.
	SeverityWarning Severity = "warning"
	// SeverityInfo marks work in progress, or a fault that the cluster has already repaired.
	SeverityInfo Severity = "info"
)

// IsProblem reports whether a finding of this severity makes a cluster unhealthy. An unknown severity does.
func (s Severity) IsProblem() bool { return s != SeverityWarning && s != SeverityInfo }

// rank is lower for a more urgent severity.
func (s Severity) rank() int {
	return slices.Index([]Severity{SeverityCritical, SeverityDegraded, SeverityWarning, SeverityInfo}, s)
}

// WholeCluster is the Process of a finding that concerns no single node or gateway.
const WholeCluster = "cluster"

const (
	nodePrefix    = "node "
	gatewayPrefix = "gateway "
)

// NodeProcess returns the Process of a node's findings.
func NodeProcess(id string) string { return nodePrefix + id }

// GatewayProcess returns the Process of a gateway's findings. Unlike the gateway's ID, it survives a restart.
func GatewayProcess(host, listen string) string {
	return fmt.Sprintf("%s%s (%s)", gatewayPrefix, host, listen)
}

// FindingKind declares one code. Declare it with [NewFindingKind], in the file that detects the condition.
type FindingKind struct {
	Code     string
	Severity Severity
	Remedy   string
	// Label heads the finding's line in 'unkai status'. It defaults to the severity in upper case.
	Label string
	// Condition describes the process in the summary, as in "1 of 3 nodes is down". It defaults to "degraded".
	Condition string
	// InSummary puts the fact of a finding about the whole cluster in the summary, up to its first colon.
	InSummary bool
	// IsLocal keeps a finding out of other nodes' lists, because every node reports its own view of it.
	IsLocal bool
	// Tasks lists the values of [Impairment.Task] that have this code.
	Tasks []string
}

// findingKinds holds the kinds by code. Only package initializers write it.
var findingKinds = map[string]*FindingKind{}

// NewFindingKind registers a kind. Call it only to initialize a package-level variable.
func NewFindingKind(kind FindingKind) *FindingKind {
	if findingKinds[kind.Code] != nil {
		panic("duplicate finding code " + kind.Code)
	}
	findingKinds[kind.Code] = &kind
	return &kind
}

// FindingKinds returns the kinds of all linked packages, sorted by code.
func FindingKinds() []*FindingKind {
	return slices.SortedFunc(maps.Values(findingKinds), func(a, b *FindingKind) int {
		return cmp.Compare(a.Code, b.Code)
	})
}

// New returns a finding about the process that detects it. [Attribute] later sets its Process.
func (k *FindingKind) New(format string, args ...any) Finding { return k.About("", format, args...) }

// About returns a finding about the given process.
func (k *FindingKind) About(process, format string, args ...any) Finding {
	return Finding{
		Code:     k.Code,
		Severity: k.Severity,
		Process:  process,
		Fact:     fmt.Sprintf(format, args...),
		Remedy:   k.Remedy,
	}
}

// WithRemedy replaces the kind's remedy by a more specific one.
func (f Finding) WithRemedy(remedy string) Finding {
	f.Remedy = remedy
	return f
}

// Attribute sets the Process of the findings that have none, and returns the same slice.
func Attribute(process string, findings []Finding) []Finding {
	for i := range findings {
		findings[i].Process = cmp.Or(findings[i].Process, process)
	}
	return findings
}

// Kind returns the finding's kind. A code of a later release gets the defaults.
func (f Finding) Kind() *FindingKind {
	if kind := findingKinds[f.Code]; kind != nil {
		return kind
	}
	return &FindingKind{Code: f.Code, Severity: f.Severity}
}

// Label returns the heading of the finding's line in 'unkai status'.
func (f Finding) Label() string { return cmp.Or(f.Kind().Label, strings.ToUpper(string(f.Severity))) }

// Text returns the fact and the remedy.
func (f Finding) Text() string {
	if f.Remedy == "" {
		return f.Fact
	}
	return f.Fact + "; " + f.Remedy
}

// Describe returns the process, the fact and the remedy.
func (f Finding) Describe() string {
	if f.Process == WholeCluster || f.Process == "" {
		return f.Text()
	}
	return f.Process + ": " + f.Text()
}

// NodeID returns the ID of the node that the finding concerns, if it concerns a node.
func (f Finding) NodeID() (id string, ok bool) { return strings.CutPrefix(f.Process, nodePrefix) }

// IsAboutGateway reports whether the finding concerns a gateway.
func (f Finding) IsAboutGateway() bool { return strings.HasPrefix(f.Process, gatewayPrefix) }

// SelectShared returns the findings that a process passes to others, most severe first.
func SelectShared(findings []Finding) []Finding {
	out := slices.DeleteFunc(append([]Finding{}, findings...), func(f Finding) bool { return f.Kind().IsLocal })
	slices.SortStableFunc(out, compareSeverity)
	return out[:min(len(out), MaxProcessFindings)]
}

func compareSeverity(a, b Finding) int { return a.Severity.rank() - b.Severity.rank() }

// ListWarnings returns the text of each warning, for the released key "warnings".
func ListWarnings(findings []Finding, self string) (out []string) {
	for _, f := range findings {
		switch {
		case f.Severity != SeverityWarning:
		case f.Process == self:
			out = append(out, f.Text())
		default:
			out = append(out, f.Describe())
		}
	}
	return out
}
