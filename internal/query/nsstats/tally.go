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
)

// Stats are what there is and happens of a namespace. Keys are those that this node is the
// first to answer for, so that the figures of all nodes add up to the cluster's.
type Stats struct {
	Keys       int64 `json:"keys"`
	Bytes      int64 `json:"bytes"`
	Siblings   int64 `json:"siblings"` // keys with several values
	Operations int64 `json:"operations"`
	Conflicts  int64 `json:"conflicts"` // reads that met several values
}

// Add adds those of another node.
func (f *Stats) Add(o Stats) {
	f.Keys += o.Keys
	f.Bytes += o.Bytes
	f.Siblings += o.Siblings
	f.Operations += o.Operations
	f.Conflicts += o.Conflicts
}

// Report are the figures of all namespaces by their prefixes; "": those of all other keys.
type Report struct {
	Stats map[string]Stats `json:"figures"`
	// CountedAt is when the keys were, in milliseconds since 1970; 0: they have yet to be.
	CountedAt int64 `json:"counted"`
}

const (
	// tallyEvery is after what time keys are counted again at the earliest, if any was changed.
	tallyEvery = 5 * time.Second
	// tallyRest is how many times as long it rests as it counts.
	tallyRest = 50
	// tallyBreath is for how long it counts before it rests.
	tallyBreath = 5 * time.Millisecond
)

// tally is what was counted last.
type tally struct {
	of map[string]Stats
	at int64
}

// runTally counts the keys of all namespaces again and again, until the context ends.
func (c *Counter) runTally(ctx context.Context) {
	type moment struct {
		epoch  unkai.Epoch
		writes int64
		mine   int
	}
	var last moment
	for rest(ctx, tallyEvery) {
		top := c.Topology()
		if !top.HasNamespaces() {
			c.last.Store(nil)
			last = moment{}
			continue
		}
		now := moment{epoch: top.Epoch, writes: c.Writes()}
		for b := range top.Buckets {
			if c.IsCoordinator(unkai.Bucket(b)) {
				now.mine++
			}
		}
		if now != last && c.tally(ctx, top) {
			last = now
		}
	}
}

// tally counts all keys once, and reports whether it has.
func (c *Counter) tally(ctx context.Context, top *topology.Topology) bool {
	out := tally{map[string]Stats{}, c.Now()}
	began := time.Now()
	breathe := func() bool {
		if worked := time.Since(began); worked >= tallyBreath {
			rest(ctx, tallyRest*worked)
			began = time.Now()
		}
		return ctx.Err() == nil
	}
	for b := range top.Buckets {
		b := unkai.Bucket(b)
		if !c.IsCoordinator(b) {
			continue
		}
		err := c.Replica.ScanVisible(b, out.at, func(key []byte, size int, several bool) bool {
			prefix := prefixOf(top, key)
			f := out.of[string(prefix)]
			f.Keys++
			f.Bytes += int64(size)
			if several {
				f.Siblings++
			}
			out.of[string(prefix)] = f
			return breathe()
		})
		if !breathe() || err != nil && !errors.Is(err, store.ErrCorrupt) { // what is damaged is restored, and counted then
			return false
		}
	}
	c.last.Store(&out)
	return true
}

func rest(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

func prefixOf(top *topology.Topology, key []byte) []byte {
	if ns := top.Namespace(key); ns != nil {
		return ns.Prefix
	}
	return nil
}

// traffic counts operations by the prefix of their namespace.
type traffic struct {
	mu sync.Mutex
	of atomic.Pointer[map[string]*counts]
}

type counts struct{ operations, conflicts atomic.Int64 }

// at are the counts of a prefix. The map is never changed, but replaced when one is new: then
// those that are no namespaces any more are left out.
func (t *traffic) at(top *topology.Topology, prefix []byte) *counts {
	if m := t.of.Load(); m != nil {
		if c := (*m)[string(prefix)]; c != nil {
			return c
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	next := map[string]*counts{}
	if m := t.of.Load(); m != nil {
		maps.Copy(next, *m)
	}
	maps.DeleteFunc(next, func(prefix string, _ *counts) bool {
		return prefix != "" && string(prefixOf(top, []byte(prefix))) != prefix
	})
	c := next[string(prefix)]
	if c == nil {
		c = new(counts)
		next[string(prefix)] = c
	}
	t.of.Store(&next)
	return c
}

// RecordOps notes operations that this node has run.
func (c *Counter) RecordOps(top *topology.Topology, ops []unkai.Op) {
	for len(ops) > 0 {
		prefix, n := prefixOf(top, ops[0].Key), 1
		for n < len(ops) && string(prefixOf(top, ops[n].Key)) == string(prefix) {
			n++
		}
		c.traffic.at(top, prefix).operations.Add(int64(n))
		ops = ops[n:]
	}
}

// RecordConflict notes a read that met several values.
func (c *Counter) RecordConflict(key []byte) {
	top := c.Topology()
	c.traffic.at(top, prefixOf(top, key)).conflicts.Add(1)
}

// Report is what is known of the namespaces at this node.
func (c *Counter) Report() Report {
	out := Report{Stats: map[string]Stats{}}
	if last := c.last.Load(); last != nil {
		maps.Copy(out.Stats, last.of)
		out.CountedAt = last.at
	}
	if m := c.traffic.of.Load(); m != nil {
		for prefix, n := range *m {
			f := out.Stats[prefix]
			f.Operations, f.Conflicts = n.operations.Load(), n.conflicts.Load()
			out.Stats[prefix] = f
		}
	}
	return out
}
