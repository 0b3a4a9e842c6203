package nsstats

import (
	"maps"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Stats are the statistics of one namespace. Each key is counted by one node, so the statistics of all nodes add up
// to those of the cluster. With many namespaces, Keys, Bytes and Siblings are estimates from a sample of the
// buckets (replica.Trees.NamespaceUsage). A node counts the buckets of which it is the first reachable replica.
// Unlike the router, that rule ignores home zones and slow nodes.
type Stats struct {
	Keys       int64 `json:"keys"`
	Bytes      int64 `json:"bytes"`
	Siblings   int64 `json:"siblings"` // Keys with siblings
	Operations int64 `json:"operations"`
	Conflicts  int64 `json:"conflicts"` // Reads that found siblings
	Evictions  int64 `json:"evictions,omitempty"`
}

// Add adds another node's statistics to s.
func (s *Stats) Add(o Stats) {
	s.Keys += o.Keys
	s.Bytes += o.Bytes
	s.Siblings += o.Siblings
	s.Operations += o.Operations
	s.Conflicts += o.Conflicts
	s.Evictions += o.Evictions
}

// Report holds the statistics of all namespaces by prefix. The empty prefix covers all other keys.
type Report struct {
	Stats map[string]Stats `json:"figures"`
	// CountedAt is when the keys were counted, in Unix milliseconds, or 0 if the count is incomplete.
	CountedAt int64 `json:"counted"`
}

func prefixOf(ns *topology.Namespace) []byte {
	if ns != nil {
		return ns.Prefix
	}
	return nil
}

// traffic counts operations by the prefix of their namespace.
type traffic struct {
	mu       sync.Mutex                             // Serializes the replacements of byPrefix
	byPrefix atomic.Pointer[map[string]*opCounters] // A stored map is never modified
}

type opCounters struct{ operations, conflicts, evictions atomic.Int64 }

// countersFor returns the counters of a prefix. The map is copy-on-write. Adding a prefix also
// drops those that are no longer namespaces.
func (t *traffic) countersFor(top *topology.View, prefix []byte) *opCounters {
	if m := t.byPrefix.Load(); m != nil {
		if c := (*m)[string(prefix)]; c != nil {
			return c
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	next := map[string]*opCounters{}
	if m := t.byPrefix.Load(); m != nil {
		maps.Copy(next, *m)
	}
	maps.DeleteFunc(next, func(prefix string, _ *opCounters) bool {
		return prefix != "" && string(prefixOf(top.Namespace([]byte(prefix)))) != prefix
	})
	c := next[string(prefix)]
	if c == nil {
		c = new(opCounters)
		next[string(prefix)] = c
	}
	t.byPrefix.Store(&next)
	return c
}

// RecordOps counts operations that this node has run.
func (c *Counter) RecordOps(top *topology.View, ops []kv.Op) {
	for len(ops) > 0 {
		ns, n := top.Locate(&ops[0]).Namespace, 1
		for n < len(ops) && top.Locate(&ops[n]).Namespace == ns {
			n++
		}
		c.traffic.countersFor(top, prefixOf(ns)).operations.Add(int64(n))
		ops = ops[n:]
	}
}

// RecordConflict counts a read that found siblings.
func (c *Counter) RecordConflict(key []byte) {
	top := c.Topology()
	c.traffic.countersFor(top, prefixOf(top.Namespace(key))).conflicts.Add(1)
}

// RecordEviction counts a key that this node has evicted.
func (c *Counter) RecordEviction(key []byte) {
	top := c.Topology()
	c.traffic.countersFor(top, prefixOf(top.Namespace(key))).evictions.Add(1)
}

// Report returns this node's statistics.
func (c *Counter) Report() Report {
	out := Report{Stats: map[string]Stats{}}
	usage, complete := c.Replica.Trees.NamespaceUsage(c.IsCoordinator)
	for prefix, u := range usage {
		out.Stats[prefix] = Stats{Keys: u.Keys, Bytes: u.Bytes, Siblings: u.Siblings}
	}
	if complete {
		out.CountedAt = c.Now()
	}
	if m := c.traffic.byPrefix.Load(); m != nil {
		for prefix, n := range *m {
			stats := out.Stats[prefix]
			stats.Operations = n.operations.Load()
			stats.Conflicts = n.conflicts.Load()
			stats.Evictions = n.evictions.Load()
			out.Stats[prefix] = stats
		}
	}
	return out
}
