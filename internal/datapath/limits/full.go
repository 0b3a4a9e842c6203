package limits

import (
	"errors"

	"unkai/internal/core/topology"
)

// This file decides which namespaces to report as full, even if their clients have stopped writing. A namespace is full
// if it has used its whole share, but writes usually start to fail before that. With 8 of 10 MiB in use, a write of
// 3 MiB fails. The namespace then counts as full until that write would fit, or until a smaller one has grown it.

// ListFullNamespaces returns the prefixes of the full namespaces that are no caches.
func (l *Limiter) ListFullNamespaces() (prefixes []string) {
	top := l.cfg.Topology()
	for i := range top.Namespaces {
		ns := &top.Namespaces[i]
		if ns.Evict || ns.MaxBytes == 0 {
			continue
		}
		used, share := l.measure(top, ns)
		if used >= share || l.stillFails(ns, used, share) {
			prefixes = append(prefixes, string(ns.Prefix))
		}
	}
	return prefixes
}

// stillFails reports whether a namespace's last failed write would fail again. It forgets one that would not.
func (l *Limiter) stillFails(ns *topology.Namespace, used, share int64) bool {
	entry, ok := l.failedGrowth.Load(string(ns.Prefix))
	if !ok {
		return false
	}
	if growth := entry.(int64); used+growth > share && growth <= share {
		return true
	}
	l.failedGrowth.CompareAndDelete(string(ns.Prefix), entry)
	return false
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
