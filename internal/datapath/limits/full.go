package limits

import (
	"slices"

	"unkai/internal/core/topology"
)

// rejectedWrite is a write that did not fit into this node's share of a namespace.
type rejectedWrite struct{ used, growth int64 }

// ListFullNamespaces returns the prefixes of the namespaces that are full, whether or not clients still write. A
// namespace is full from a rejected write until that write would fit, or until a smaller one has been stored.
func (l *Limiter) ListFullNamespaces() (prefixes []string) {
	top := l.cfg.Topology()
	for key, value := range l.rejected.Range {
		prefix, write := key.(string), value.(rejectedWrite)
		if l.isStillFull(top, prefix, write) {
			prefixes = append(prefixes, prefix)
		} else {
			l.rejected.CompareAndDelete(key, value)
		}
	}
	slices.Sort(prefixes)
	return prefixes
}

func (l *Limiter) isStillFull(top *topology.View, prefix string, write rejectedWrite) bool {
	ns := top.Namespace([]byte(prefix))
	if ns == nil || string(ns.Prefix) != prefix || ns.Evict || ns.MaxBytes == 0 {
		return false
	}
	used, share := l.measure(top, ns)
	return used+write.growth > share && used <= write.used
}
