package finding

import (
	"cmp"
	"slices"

	"unkai/internal/api"
)

// Earlier releases reported problems in JSON keys that predate findings, and those keys must not change. This file
// derives their values from findings.

// ListWarnings returns the text of each warning, for the key "warnings".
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

// NewNodeHealth returns the findings about running nodes, with the lists that repeat them.
func NewNodeHealth(findings []api.Finding) api.NodeHealth {
	h := api.NodeHealth{Findings: findings}
	for _, f := range findings {
		switch id := f.Subject.ID; {
		case NodeSlow.Matches(f):
			h.Slow = append(h.Slow, api.SlowNode{Node: id, Cause: f.Task, Stalled: f.Effect == api.EffectDown})
		case Overloaded.Matches(f):
			h.Overloaded = append(h.Overloaded, id)
		case RequestsFailing.Matches(f):
			h.Failing = append(h.Failing, id)
		case f.Effect != "":
			h.Impaired = append(h.Impaired, ToImpairment(f))
		}
	}
	effects := []api.Effect{api.EffectDown, api.EffectAtRisk, api.EffectDegraded}
	slices.SortStableFunc(h.Impaired, func(a, b api.Impairment) int {
		return slices.Index(effects, a.Effect) - slices.Index(effects, b.Effect)
	})
	return h
}

// ToImpairment encodes a finding that has an effect.
func ToImpairment(f api.Finding) api.Impairment {
	i := api.Impairment{Node: f.Subject.ID, Task: f.Task, Effect: f.Effect, Reason: f.Fact, Peer: f.Peer, Key: f.Key}
	if f.Subject.Kind == api.SubjectGateway {
		i.Node = string(api.SubjectGateway)
	}
	if !slices.Contains(withoutRemedy, KindOf(f)) {
		i.Fact, i.Reason = f.Fact, f.Text()
	}
	return i
}

// withoutRemedy lists the kinds for which Impairment.Reason is only the fact. For the other kinds it is the whole text
// of the finding, and Impairment.Fact has the fact alone.
var withoutRemedy = []*Kind{TopologyStale, RedisAddressUnreachable, TooManySiblings, TaskFailing}

// FromImpairment decodes a finding. An unknown task, as of a later release, counts as [TaskFailing].
func FromImpairment(i api.Impairment) api.Finding {
	kind := TaskFailing
	for _, k := range kinds {
		if slices.Contains(k.Tasks, i.Task) {
			kind = k
		}
	}
	f := kind.About(api.NodeSubject(i.Node), "%s", cmp.Or(i.Fact, i.Reason))
	f.Task, f.Effect = i.Task, i.Effect
	f.Peer, f.Key = i.Peer, i.Key
	return f
}
