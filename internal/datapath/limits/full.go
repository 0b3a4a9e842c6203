package limits

import (
	"errors"

	"unkai/internal/core/topology"
)

// A namespace is full whether or not its clients still write. That is the case if no byte fits, and from a write that
// has failed for lack of space until that write would fit or another has grown the namespace.

// ListFullNamespaces returns the prefixes of the full namespaces that are no caches.
func (l *Limiter) ListFullNamespaces() (prefixes []string) {
	top := l.cfg.Topology()
	for i := range top.Namespaces {
		ns := &top.Namespaces[i]
		if ns.Evict || ns.MaxBytes == 0 {
			continue
		}
		growth := int64(1)
		if failed, ok := l.failedGrowth.Load(string(ns.Prefix)); ok {
			growth = failed.(int64)
		}
		if used, share := l.measure(top, ns); used+growth > share {
			prefixes = append(prefixes, string(ns.Prefix))
		}
	}
	return prefixes
}

// recordFailure notes the final error of a write. A value that exceeds the whole share is the client's mistake.
func (l *Limiter) recordFailure(top *topology.View, err error) {
	full, ok := errors.AsType[namespaceFullError](err)
	if !ok || full.ns.Evict {
		return
	}
	if _, share := l.measure(top, full.ns); full.growth <= share {
		l.failedGrowth.Store(string(full.ns.Prefix), full.growth)
		l.hasFailedGrowth.Store(true)
	}
}

// recordGrowth notes that a write has fitted into a namespace.
func (l *Limiter) recordGrowth(ns *topology.Namespace) {
	if l.hasFailedGrowth.Load() {
		l.failedGrowth.Delete(string(ns.Prefix))
	}
}
