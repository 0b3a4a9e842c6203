package handover

import (
	"hash/fnv"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
)

// scope selects the keys of a bucket that have one home zone, and so one coordinator.
//
// Each scope has its own permits, because the coordinators of different home zones would otherwise keep
// taking the bucket from each other. Nodes with different topologies may assign a key to different homes,
// so a scope also identifies that assignment, which is its layout.
//
// The home node is not part of a scope. A change of it moves the keys without a home zone together, as a failover does.
type scope struct {
	layout uint64 // See homeLayout.digest
	home   string
}

// overlaps reports whether a key may be in both scopes. Under different layouts, any key may.
func (s scope) overlaps(o scope) bool { return s.layout != o.layout || s.home == o.home }

// homeLayout describes how a topology assigns keys to home zones.
type homeLayout struct {
	epoch  kv.Epoch
	digest uint64 // 0 if all keys have the same home
	homes  []string
}

// layoutOf returns the layout of a topology. It caches the last result.
func (t *Table) layoutOf(top *topology.View) *homeLayout {
	if l := t.layout.Load(); l != nil && l.epoch == top.Epoch {
		return l
	}
	l := &homeLayout{epoch: top.Epoch, homes: []string{top.HomeZone(nil)}}
	var text []byte
	for i := range top.Namespaces {
		ns := &top.Namespaces[i]
		home := top.HomeZone(ns)
		text = wire.AppendBytes(text, []byte(ns.Prefix))
		text = wire.AppendBytes(text, []byte(home))
		if !slices.Contains(l.homes, home) {
			l.homes = append(l.homes, home)
		}
	}
	if len(l.homes) > 1 {
		h := fnv.New64a()
		_, _ = h.Write(text)     // It never fails
		l.digest = h.Sum64() | 1 // Never 0
	}
	t.layout.Store(l)
	return l
}

// scopeOf returns the scope of the keys with a home zone.
func (l *homeLayout) scopeOf(home string) scope {
	if l.digest == 0 {
		return scope{}
	}
	return scope{l.digest, home}
}
