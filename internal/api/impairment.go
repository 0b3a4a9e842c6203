package api

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Impairment is something that a running node cannot do. For example, the node cannot write to its data
// directory or open a new connection. Nodes send their impairments in heartbeats. See
// docs/decisions/health.md.
type Impairment struct {
	Node string `json:"node"`
	// Task is a stable name for what the node cannot do, such as "topology" or "repair".
	Task   string `json:"task"`
	Effect Effect `json:"effect"`
	// Reason gives the cause and, if there is one, the remedy.
	Reason string `json:"reason"`
	// Key is the key that Reason concerns, if any. /v1/status and /v1/nodes hide it from users who may not read
	// it, so Reason must not quote it.
	Key string `json:"key,omitempty"`
}

// The kinds for the impairments that more than one package reports, and for those of package membership.
var (
	CertificateUnusable = NewFindingKind(AtRisk(FindingKind{
		Code: "certificate_unusable", Tasks: []string{"certificate"},
		Remedy: "replace the files, which are reloaded automatically",
	}))
	// TaskFailing also covers the tasks of later releases.
	TaskFailing = NewFindingKind(FindingKind{
		Code: "task_failing", Severity: SeverityDegraded,
		Remedy: "fix the other findings first; then check its disk and its log",
	})
	_ = NewFindingKind(FindingKind{
		Code: "topology_stale", Tasks: []string{"topology"},
		Severity: SeverityCritical, Label: "NOT SERVING", Condition: "not serving",
		Remedy: "check its disk and its log",
	})
	DirectoryUnwritable = NewFindingKind(AtRisk(FindingKind{
		Code: "directory_unwritable", Tasks: []string{"data_directory", "votes", "ballots"},
		Remedy: "check the disk's health, free space and permissions",
	}))
	LinkBroken = NewFindingKind(AtRisk(FindingKind{
		Code: "link_broken", Tasks: []string{"peers"},
		Remedy: "check the network and the log of both",
	}))
)

// AtRisk completes the kind of an impairment that has [EffectAtRisk].
func AtRisk(kind FindingKind) FindingKind {
	kind.Severity, kind.Label, kind.Condition = SeverityCritical, "AT RISK", "at risk"
	return kind
}

// NewImpairment returns an impairment with the kind's first task.
func (k *FindingKind) NewImpairment(node string, effect Effect, fact string) Impairment {
	return Impairment{Node: node, Task: k.Tasks[0], Effect: effect, Reason: fact + "; " + k.Remedy}
}

// Finding converts the impairment. The finding omits Key.
func (i Impairment) Finding() Finding {
	kind := TaskFailing
	for _, k := range findingKinds {
		if slices.Contains(k.Tasks, i.Task) {
			kind = k
		}
	}
	return kind.About(NodeProcess(i.Node), "%s", strings.TrimSuffix(i.Reason, "; "+kind.Remedy))
}

// Effect is what an Impairment means for the cluster.
type Effect string

// The effects, from most to least severe.
const (
	// EffectDown means that the node cannot serve. It counts as down.
	EffectDown Effect = "down"
	// EffectAtRisk means that the node serves now, but may not do so after a restart, a lost
	// connection or a topology change. It counts towards availability, but not towards fault tolerance.
	EffectAtRisk Effect = "at_risk"
	// EffectDegraded means that the node serves, but needs an operator's attention.
	EffectDegraded Effect = "degraded"
)

// rank is higher for a more severe effect.
func (e Effect) rank() int {
	return slices.Index([]Effect{EffectDegraded, EffectAtRisk, EffectDown}, e)
}

// ImpairedNodes returns the nodes that have an impairment with the given effect, sorted by ID.
func (h *NodeHealth) ImpairedNodes(effect Effect) (ids []string) {
	for _, i := range h.Impaired {
		if i.Effect == effect {
			ids = append(ids, i.Node)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// ListImpairments merges the reports of all nodes, most severe first. Several nodes may report the
// same task of one node. The report of the lowest node ID is then kept.
func (c ClusterFaults) ListImpairments() (out []Impairment) {
	type subject struct{ node, task string }
	isListed := map[subject]bool{}
	for _, id := range slices.Sorted(maps.Keys(c)) {
		for _, i := range c[id].Impairments {
			if key := (subject{i.Node, i.Task}); !isListed[key] {
				isListed[key] = true
				out = append(out, i)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Impairment) int {
		return cmp.Or(cmp.Compare(b.Effect.rank(), a.Effect.rank()), cmp.Compare(a.Node, b.Node))
	})
	return out
}

// CanServe reports whether the node that has sent the report can serve.
// A report can also list impairments of peers, but those do not have EffectDown.
func (f StoreFaults) CanServe() bool {
	isDown := func(i Impairment) bool { return i.Effect == EffectDown }
	return f.Damage == "" && !slices.ContainsFunc(f.Impairments, isDown)
}

// discountNodes lowers the fault tolerance to that of the other nodes, which reliable describes. The
// availability stays as it is, because the nodes at risk still serve.
func (ft *FaultTolerance) discountNodes(atRisk []string, reliable *FaultTolerance) {
	ft.Writes.lowerTo(&reliable.Writes)
	ft.Reads.lowerTo(&reliable.Reads)
	if ft.GrowingWrites != nil && reliable.GrowingWrites != nil {
		ft.GrowingWrites.lowerTo(reliable.GrowingWrites)
	}
	for i := range ft.Namespaces {
		n := &ft.Namespaces[i]
		n.Nodes = lowerTolerance(n.Nodes, reliable.Namespaces[i].Nodes)
		n.Zones = lowerZoneTolerance(n.Zones, reliable.Namespaces[i].Zones)
	}
	ft.Managers.Spare = lowerTolerance(ft.Managers.Spare, reliable.Managers.Spare)
	critical := slices.Concat(ft.CriticalNodes, reliable.CriticalNodes, atRisk)
	slices.Sort(critical)
	ft.CriticalNodes = slices.Compact(critical)
	ft.RestartSafe = false
}

func (t *Tolerance) lowerTo(other *Tolerance) {
	t.Nodes = lowerTolerance(t.Nodes, other.Nodes)
	t.Zones = lowerZoneTolerance(t.Zones, other.Zones)
	t.CriticalZones = mergeZones(t.CriticalZones, other.CriticalZones)
}

// lowerTolerance returns the smaller tolerance. It is negative only if current is, because a negative
// tolerance means that keys are unavailable now.
func lowerTolerance(current, limit int) int { return min(current, max(limit, 0)) }

func lowerZoneTolerance(current, limit *int) *int {
	switch {
	case current == nil:
		return nil
	case limit == nil: // No zone has a reliable node
		return new(lowerTolerance(*current, 0))
	}
	return new(lowerTolerance(*current, *limit))
}
