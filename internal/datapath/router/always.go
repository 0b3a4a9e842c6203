package router

import (
	"errors"
	"slices"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// taker is the node to which an operation on an always writable key is brought: the first
// replica that is alive, for reads too, and without any the first node that can stand in. Those
// in tried were asked in vain. 0: there is none.
func (g *Router) taker(top *topology.Topology, b unkai.Bucket, tried []unkai.NodeID, alive func(unkai.NodeID) bool) unkai.NodeID {
	ok := func(id unkai.NodeID) bool {
		return id != 0 && !slices.Contains(tried, id) && (id == g.cfg.Self || alive(id))
	}
	if i := slices.IndexFunc(top.Route(b).CurrentReplicas(), ok); i >= 0 {
		return top.Route(b).Members[i]
	}
	if others := top.Fallbacks(b, 1, ok); len(others) > 0 {
		return others[0]
	}
	return 0
}

// isFullEverywhere reports whether an operation was rejected by a full replica, and next is no
// replica. Stand-ins accept writes only while no replica is reachable.
func (f *fan) isFullEverywhere(top *topology.Topology, i int, next unkai.NodeID) bool {
	if !errors.Is(f.b.Results[i].Err, store.ErrFull) {
		return false
	}
	b := f.g.space.Bucket(f.g.space.Hash(f.b.Ops[i].Key))
	return !slices.Contains(top.Route(b).Members, next)
}

// extendForFailover gives a batch half a timeout more, once, if the node of a group failed with
// operations on always writable keys. Detecting the failure may have used all of its time.
func (f *fan) extendForFailover(gr *group) {
	top := f.g.cfg.Topology()
	if !f.extended && slices.ContainsFunc(gr.ops, func(i int) bool { return top.IsEventual(f.b.Ops[i].Key) }) {
		f.until, f.extended = f.until.Add(f.g.cfg.Timeout/2), true
	}
}

// attempt returns the unkai.Op.Attempt for the next attempt at an operation.
func (f *fan) attempt(top *topology.Topology, i int) uint64 {
	if op := &f.b.Ops[i]; op.Kind != unkai.Set || !soon(top, op) || !top.SupportsVersionStamps() {
		return 0
	}
	if f.firstWrite == 0 {
		n := uint64(len(f.b.Ops))
		f.firstWrite = f.g.writes.Add(n) - n
	}
	return uint64(causal.NewAttempt(f.firstWrite+uint64(i), f.retries[i]))
}

// countRetry records that a node may have applied an operation that will be attempted again.
func (f *fan) countRetry(i int) {
	if f.retries == nil {
		f.retries = map[int]uint8{}
	}
	f.retries[i]++ // at most maxRounds
}
