package stats

import (
	"time"

	"unkai/internal/api"
	"unkai/internal/datapath/admission"
	"unkai/internal/health/finding"
	"unkai/internal/peer"
	"unkai/internal/telemetry/retries"
)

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

// CheckRetries reports the background tasks that keep failing.
func CheckRetries(tracker *retries.Tracker) (out []api.Finding) {
	for _, failure := range tracker.ListPersistent() {
		f := finding.TaskFailing.New("%s", failure.Describe())
		f.Task = failure.Task.Name
		out = append(out, f)
	}
	return out
}
