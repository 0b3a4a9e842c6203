package frontend

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sync"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/store"
	"unkai/internal/telemetry/failures"
)

// NamespaceMeters meters the writes that namespaces reject at their limits. No process is at fault, so these failures
// have their own findings, which block no restart. The zero value is ready to use.
type NamespaceMeters struct {
	full, tombstones prefixMeters
}

// IsNamespaceLimit reports whether [NamespaceMeters] should count a failure.
func IsNamespaceLimit(err error) bool {
	return errors.Is(err, store.ErrNamespaceFull) || errors.Is(err, store.ErrTooManyTombstones)
}

// Record counts a write that ns has rejected. ns is nil if it has been removed since. total returns the number of all
// writes so far. Record returns false if it has no meter for ns, because too many other namespaces reject writes. The
// caller must then count an ordinary failed write.
func (m *NamespaceMeters) Record(ns *topology.Namespace, err error, total func() int64) bool {
	meters := &m.full
	switch {
	case ns == nil:
		return true
	case errors.Is(err, store.ErrTooManyTombstones):
		meters = &m.tombstones
	case ns.Evict: // The value would not fit even after evictions, which is the client's mistake
		return true
	}
	meter := meters.findMeter(ns.Prefix)
	if meter != nil {
		meter.Record(err, total)
	}
	return meter != nil
}

// HasFullNamespace reports whether a namespace keeps rejecting writes at its --max-bytes.
func (m *NamespaceMeters) HasFullNamespace() bool { return len(m.full.listFailing()) > 0 }

// ListFindings returns a finding for each namespace that keeps rejecting writes.
func (m *NamespaceMeters) ListFindings() (out []api.Finding) {
	for _, prefix := range m.full.listFailing() {
		out = append(out, NewFullFinding(prefix))
	}
	for _, prefix := range m.tombstones.listFailing() {
		const fact = "it rejects new keys, because its tombstones cannot be purged while a node is down"
		out = append(out, finding.TooManyTombstones.About(api.NamespaceSubject(prefix), fact))
	}
	return out
}

// NewFullFinding describes a namespace that has reached its --max-bytes.
func NewFullFinding(prefix string) api.Finding {
	const fact = "it has reached its --max-bytes, and rejects writes that need more space"
	const remedy = "delete some of its keys, or raise the limit with 'unkai namespace set %s --max-bytes SIZE'"
	f := finding.NamespaceFull.About(api.NamespaceSubject(prefix), fact)
	if !plainPrefix.MatchString(prefix) { // A shell would interpret it
		return f
	}
	return f.WithRemedy(fmt.Sprintf(remedy, prefix))
}

var plainPrefix = regexp.MustCompile(`^[\w:][\w.:/-]*$`)

// maxFullNamespaces limits the namespaces that one server reports as full.
const maxFullNamespaces = 8

// prefixMeters has a meter for each namespace that has rejected writes. The zero value is empty.
type prefixMeters struct {
	mu       sync.Mutex
	byPrefix map[string]*failures.Meter
}

// findMeter returns a namespace's meter, or nil if too many other namespaces are full.
func (m *prefixMeters) findMeter(prefix []byte) *failures.Meter {
	m.mu.Lock()
	defer m.mu.Unlock()
	if meter := m.byPrefix[string(prefix)]; meter != nil {
		return meter
	}
	if len(m.byPrefix) >= maxFullNamespaces {
		maps.DeleteFunc(m.byPrefix, func(_ string, meter *failures.Meter) bool { return meter.IsIdle() })
	}
	if len(m.byPrefix) >= maxFullNamespaces {
		return nil
	}
	if m.byPrefix == nil {
		m.byPrefix = map[string]*failures.Meter{}
	}
	meter := new(failures.Meter)
	m.byPrefix[string(prefix)] = meter
	return meter
}

// listFailing returns the prefixes of the namespaces that keep rejecting writes, in order.
func (m *prefixMeters) listFailing() (prefixes []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for prefix, meter := range m.byPrefix {
		if meter.IsFailing() {
			prefixes = append(prefixes, prefix)
		}
	}
	slices.Sort(prefixes)
	return prefixes
}
