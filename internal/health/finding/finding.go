// Package finding declares the kinds of [api.Finding]. Components use them to report what they detect, and package
// verdict judges the result. See docs/decisions/health.md.
//
// To add a finding, call [Declare] beside its check. kinds.go has the kinds that several packages use.
package finding

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
)

// Kind declares one code.
type Kind struct {
	Code     string
	Severity api.Severity
	// Condition completes a clause whose subject is the findings' subjects, as in "1 of 3 nodes {is} down". The words
	// {is}, {has} and {its} agree with their number. For the whole cluster, it is a complete clause.
	Condition string
	Remedy    string
	// Label heads the finding's line in 'unkai status'. It defaults to the severity in upper case.
	Label string
	// FailsClients means that clients get errors although every key may have a quorum.
	FailsClients bool
	// Causes lists the kinds that can explain this one. They must not form a cycle.
	Causes Causes
	// Effect and Tasks are set if heartbeats spread the findings. Effect says how the node then counts in the quorums.
	// A task names what the node cannot do, such as "repair". A heartbeat carries the task instead of the code, so the
	// receiver finds the kind by it. New uses the first task.
	Effect api.Effect
	Tasks  []string

	rank int
}

// Causes lists the kinds of problems that can cause a finding, the most likely first.
type Causes struct {
	// Own lists the causes that must have the finding's subject.
	Own []*Kind
	// Peer lists the causes that must concern the finding's peer.
	Peer []*Kind
	// Shared lists the causes that any node, or the cluster, may have. A gateway's fault affects only that gateway.
	Shared []*Kind
}

// Only package initializers write these.
var (
	kinds       []*Kind
	kindsByCode = map[string]*Kind{}
)

// Declare registers a kind. Only the initializer of a package variable may call it. The code becomes a released name,
// and 'go test ./internal/cli -run TestEachFindingHasOneEntry -update' adds it to
// docs/reference/FINDINGS.md.
func Declare(kind Kind) *Kind {
	kind.rank = len(kinds)
	kinds = append(kinds, &kind)
	kindsByCode[kind.Code] = &kind
	return &kind
}

// Kinds returns all kinds in the order of their ranks.
func Kinds() []*Kind { return slices.Clone(kinds) }

// KindOf returns a finding's kind. A code of a later release gets defaults.
func KindOf(f api.Finding) *Kind {
	if kind := kindsByCode[f.Code]; kind != nil {
		return kind
	}
	return &Kind{Code: f.Code, Severity: f.Severity, Condition: "{has} the finding " + f.Code, rank: len(kinds)}
}

// Rank orders causes that are equally severe. An operator should fix the lower rank first.
func (k *Kind) Rank() int { return k.rank }

// Matches reports whether f has this kind.
func (k *Kind) Matches(f api.Finding) bool { return f.Code == k.Code }

// New returns a finding about the process that detects it. [Attribute] later sets its subject.
func (k *Kind) New(format string, args ...any) api.Finding {
	f := api.Finding{Code: k.Code, Severity: k.Severity, Remedy: k.Remedy, Effect: k.Effect}
	f.Fact = fmt.Sprintf(format, args...)
	if len(k.Tasks) > 0 {
		f.Task = k.Tasks[0]
	}
	return f
}

// About returns a finding about the given subject.
func (k *Kind) About(subject api.Subject, format string, args ...any) api.Finding {
	return k.New(format, args...).WithSubject(subject)
}

// Label returns the heading of a finding's line in 'unkai status'.
func Label(f api.Finding) string { return cmp.Or(KindOf(f).Label, strings.ToUpper(string(f.Severity))) }

// Attribute sets the subject of the findings that have none, and returns the same slice.
func Attribute(subject api.Subject, findings []api.Finding) []api.Finding {
	for i, f := range findings {
		if f.Subject.Kind == "" {
			findings[i] = f.WithSubject(subject)
		}
	}
	return findings
}

// SelectShared returns the findings that the process self reports to others, because only it can detect them. They
// concern self, or a namespace, such as one that rejects its clients' writes. The most severe come first. The result is
// not nil.
func SelectShared(self api.Subject, findings []api.Finding) []api.Finding {
	out := slices.DeleteFunc(append([]api.Finding{}, findings...), func(f api.Finding) bool {
		return !f.Subject.Equals(self) && f.Subject.Kind != api.SubjectNamespace
	})
	slices.SortStableFunc(out, func(a, b api.Finding) int { return a.Severity.Rank() - b.Severity.Rank() })
	return out[:min(len(out), api.MaxProcessFindings)]
}
