package stats

import (
	"time"

	"unkai/internal/api"
	"unkai/internal/core/slowness"
	"unkai/internal/datapath/admission"
	"unkai/internal/health/finding"
	"unkai/internal/peer"
)

// NodeHealth lists the nodes that a health monitor has found slow, overloaded or failing.
func NodeHealth(findings []slowness.Finding) (h api.NodeHealth) {
	for _, f := range findings {
		id := f.Node.String()
		if f.IsSlow() {
			h.Slow = append(h.Slow, api.SlowNode{Node: id, Cause: f.Cause.String(), Stalled: f.Stalled})
		}
		if f.Overloaded {
			h.Overloaded = append(h.Overloaded, id)
		}
		if f.Failing {
			h.Failing = append(h.Failing, id)
		}
		h.HasFullNamespace = h.HasFullNamespace || f.NamespaceFull
	}
	return h
}

// Overload describes an overload of the process's admission control, or returns nil if there is none.
// resource, such as "cpu", is reported as the cause unless the process lacks memory.
func Overload(gate *admission.Gate, resource string) *api.Overload {
	s := gate.Stats()
	if !s.IsOverloaded {
		return nil
	}
	if s.LacksMemory {
		resource = "memory"
	}
	return &api.Overload{Resource: resource, Clients: gate.BusiestClients()}
}

// CheckLookups reports slow lookups of the nodes' host names. port may be nil.
func CheckLookups(port *peer.Transport) []api.Finding {
	slow, ok := port.SlowLookup()
	if !ok {
		return nil
	}
	const fact = "a lookup of %s took %v, which delays a restart"
	return []api.Finding{finding.LookupsSlow.New(fact, slow.Host, slow.Took.Round(time.Second))}
}
