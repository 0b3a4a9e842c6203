// Package finding declares the kinds of [api.Finding]. Components use them to report what they detect, and package
// verdict judges the result. See docs/decisions/health.md.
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
	// Tasks lists the values of [api.Impairment.Task] that have this code.
	Tasks []string

	rank int
}

// Only package initializers write these.
var (
	kinds       []*Kind
	kindsByCode = map[string]*Kind{}
)

func declare(kind Kind) *Kind {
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
	return api.Finding{Code: k.Code, Severity: k.Severity, Fact: fmt.Sprintf(format, args...), Remedy: k.Remedy}
}

// About returns a finding about the given subject.
func (k *Kind) About(subject api.Subject, format string, args ...any) api.Finding {
	return k.New(format, args...).WithSubject(subject)
}

// NewImpairment returns an impairment with the kind's first task.
func (k *Kind) NewImpairment(node string, effect api.Effect, fact string) api.Impairment {
	return api.Impairment{Node: node, Task: k.Tasks[0], Effect: effect, Fact: fact, Reason: fact + "; " + k.Remedy}
}

// FromImpairment converts an impairment. The finding omits its key.
func FromImpairment(i api.Impairment) api.Finding {
	kind := TaskFailing
	for _, k := range kinds {
		if slices.Contains(k.Tasks, i.Task) {
			kind = k
		}
	}
	f := kind.About(api.NodeSubject(i.Node), "%s", cmp.Or(i.Fact, i.Reason))
	f.Peer = i.Peer
	return f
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

// SelectShared returns the findings that only the process self can detect, most severe first. The result is not nil.
func SelectShared(self api.Subject, findings []api.Finding) []api.Finding {
	out := slices.DeleteFunc(append([]api.Finding{}, findings...), func(f api.Finding) bool {
		return !f.Subject.Equals(self) && f.Subject.Kind != api.SubjectNamespace
	})
	slices.SortStableFunc(out, func(a, b api.Finding) int { return a.Severity.Rank() - b.Severity.Rank() })
	return out[:min(len(out), api.MaxProcessFindings)]
}

// ListWarnings returns the text of each warning, for the released key "warnings".
func ListWarnings(findings []api.Finding, self api.Subject) (out []string) {
	for _, f := range findings {
		switch {
		case f.Severity != api.SeverityWarning:
		case f.Subject.Equals(self):
			out = append(out, f.Text())
		default:
			out = append(out, f.Describe())
		}
	}
	return out
}
