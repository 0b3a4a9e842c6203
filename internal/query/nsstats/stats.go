package nsstats

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/wait"
)

// Stats are the statistics of one namespace. A node counts only the keys that it coordinates, so
// the statistics of all nodes add up to those of the cluster.
type Stats struct {
	Keys       int64 `json:"keys"`
	Bytes      int64 `json:"bytes"`
	Siblings   int64 `json:"siblings"` // Keys with siblings
	Operations int64 `json:"operations"`
	Conflicts  int64 `json:"conflicts"` // Reads that found siblings
}

// Add adds another node's statistics to s.
func (s *Stats) Add(o Stats) {
	s.Keys += o.Keys
	s.Bytes += o.Bytes
	s.Siblings += o.Siblings
	s.Operations += o.Operations
	s.Conflicts += o.Conflicts
}

// Report holds the statistics of all namespaces by prefix. The empty prefix covers all other keys.
type Report struct {
	Stats map[string]Stats `json:"figures"`
	// CountedAt is when the keys were counted, in Unix milliseconds, or 0 if they have not been.
	CountedAt int64 `json:"counted"`
}

const (
	refreshInterval = 5 * time.Second
	// pauseFactor is the ratio of sleep time to scan time.
	pauseFactor = 50
	// scanBurst is how long a scan runs before it sleeps.
	scanBurst = 5 * time.Millisecond
)

type keyStats struct {
	byPrefix  map[string]Stats
	countedAt int64
}

// runStatsLoop recounts the keys whenever the epoch, the store or the number of coordinated buckets
// has changed, until the context ends.
func (c *Counter) runStatsLoop(ctx context.Context) {
	type inputs struct {
		epoch       unkai.Epoch
		writes      int64
		coordinated int
	}
	var last inputs
	for wait.Sleep(ctx, refreshInterval) == nil {
		top := c.Topology()
		if !top.HasNamespaces() {
			c.lastStats.Store(nil)
			last = inputs{}
			continue
		}
		current := inputs{epoch: top.Epoch, writes: c.Writes()}
		for b := range top.Buckets {
			if c.IsCoordinator(unkai.Bucket(b)) {
				current.coordinated++
			}
		}
		if current != last && c.refreshStats(ctx, top) {
			last = current
		}
	}
}

// refreshStats counts all keys once, and reports whether it finished.
func (c *Counter) refreshStats(ctx context.Context, top *topology.Topology) bool {
	out := keyStats{map[string]Stats{}, c.Now()}
	burstStart := time.Now()
	throttle := func() bool {
		if worked := time.Since(burstStart); worked >= scanBurst {
			_ = wait.Sleep(ctx, pauseFactor*worked) // Cancellation is reported below
			burstStart = time.Now()
		}
		return ctx.Err() == nil
	}
	for b := range top.Buckets {
		b := unkai.Bucket(b)
		if !c.IsCoordinator(b) {
			continue
		}
		err := c.Replica.ScanVisible(b, out.countedAt, func(key []byte, size int, hasSiblings bool) bool {
			prefix := prefixOf(top, key)
			stats := out.byPrefix[string(prefix)]
			stats.Keys++
			stats.Bytes += int64(size)
			if hasSiblings {
				stats.Siblings++
			}
			out.byPrefix[string(prefix)] = stats
			return throttle()
		})
		if !throttle() || err != nil && !errors.Is(err, store.ErrCorrupt) { // Corrupt records are counted after they are restored
			return false
		}
	}
	c.lastStats.Store(&out)
	return true
}

func prefixOf(top *topology.Topology, key []byte) []byte {
	if ns := top.Namespace(key); ns != nil {
		return ns.Prefix
	}
	return nil
}

// traffic counts operations by the prefix of their namespace.
type traffic struct {
	mu       sync.Mutex
	byPrefix atomic.Pointer[map[string]*opCounters]
}

type opCounters struct{ operations, conflicts atomic.Int64 }

// countersFor returns the counters of a prefix. The map is copy-on-write. Adding a prefix also
// drops those that are no longer namespaces.
func (t *traffic) countersFor(top *topology.Topology, prefix []byte) *opCounters {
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
		return prefix != "" && string(prefixOf(top, []byte(prefix))) != prefix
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
func (c *Counter) RecordOps(top *topology.Topology, ops []unkai.Op) {
	for len(ops) > 0 {
		prefix, n := prefixOf(top, ops[0].Key), 1
		for n < len(ops) && string(prefixOf(top, ops[n].Key)) == string(prefix) {
			n++
		}
		c.traffic.countersFor(top, prefix).operations.Add(int64(n))
		ops = ops[n:]
	}
}

// RecordConflict counts a read that found siblings.
func (c *Counter) RecordConflict(key []byte) {
	top := c.Topology()
	c.traffic.countersFor(top, prefixOf(top, key)).conflicts.Add(1)
}

// Report returns this node's statistics.
func (c *Counter) Report() Report {
	out := Report{Stats: map[string]Stats{}}
	if last := c.lastStats.Load(); last != nil {
		maps.Copy(out.Stats, last.byPrefix)
		out.CountedAt = last.countedAt
	}
	if m := c.traffic.byPrefix.Load(); m != nil {
		for prefix, n := range *m {
			stats := out.Stats[prefix]
			stats.Operations, stats.Conflicts = n.operations.Load(), n.conflicts.Load()
			out.Stats[prefix] = stats
		}
	}
	return out
}
