package router

import (
	"slices"
	"time"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// This file chooses how a batch reaches its coordinators. If this process can run all operations, the router calls
// the local coordinator directly. Otherwise a fanout sends each node its operations (fanout.go).

// routeOps runs the pending operations of b. It calls the local coordinator directly if that can run them all. It
// uses a fanout otherwise, and for rerouted operations.
func (r *Router) routeOps(top *topology.View, b *kv.Batch) {
	isSingleNode := len(top.Nodes) == 1 && top.Nodes[0].ID == r.cfg.Self
	if isSingleNode {
		r.cfg.Local.Do(b)
		return
	}
	first, last := len(b.Results), len(b.Ops)
	ops := b.Ops[first:]
	// Operations on a key must take effect in order, so a batch with a write sends its reads to the
	// coordinators too.
	readOnly := true
	for i := 0; readOnly && i < len(ops); i++ {
		readOnly = command.IsReadOnly(&ops[i])
	}
	for i := 0; !readOnly && i < len(ops); i++ {
		ops[i].NoRedirect = command.IsReadOnly(&ops[i]) // A later write would overtake a redirected read
	}
	direct := readOnly && r.canReadDirectly(ops)
	start := time.Now() // Local time counts against the timeout
	if r.isAllLocal(top, ops, readOnly, direct) {
		r.cfg.Local.Do(b)
		if !shouldRerouteAny(b.Results[first:]) {
			return
		}
	} else {
		b.Results = slices.Grow(b.Results, last-first)[:last]
		clear(b.Results[first:])
	}
	f := r.fanouts.Get().(*fanout)
	f.direct = direct
	f.run(r, b, first, last, readOnly, start)
	if !f.hasAbandonedCalls {
		f.reset()
		r.fanouts.Put(f)
	}
}

// canReadDirectly reports whether this process may serve the strong keys among some reads by
// querying their replicas, which saves the hop to the coordinators. Quotas must bound the values of
// all reads but the first.
func (r *Router) canReadDirectly(reads []kv.Op) bool {
	for i := 1; i < len(reads); i++ {
		if reads[i].Quota == 0 && loadsValue(&reads[i]) {
			return false
		}
	}
	return r.cfg.Local != nil
}

// isAllLocal reports whether the local coordinator can run ops without a fanout. Their keys must
// have one consistency mode, because the dispatcher waits at each change of mode.
func (r *Router) isAllLocal(top *topology.View, ops []kv.Op, readOnly, direct bool) bool {
	eventual := top.Locate(&ops[0]).IsEventual
	view := r.cfg.Peers.Load()
	for i := range ops {
		if i > 0 && top.Locate(&ops[i]).IsEventual != eventual {
			return false
		}
		needsCoordinator := eventual || !direct
		if needsCoordinator && r.pickNode(top, view, &ops[i], nil, readOnly) != r.cfg.Self {
			return false
		}
	}
	return true
}

// distanceAllowance returns the time that a batch gets in addition to Config.Timeout: one hop more
// than its coordinators get. A coordinator sends its results together, so the most distant key delays them all.
func (r *Router) distanceAllowance(ops []kv.Op) time.Duration {
	top := r.cfg.Topology()
	var farthest time.Duration
	for i := range ops {
		farthest = max(farthest, r.farthestReplica(top.Locate(&ops[i])))
	}
	return (replica.HopRoundTrips + coordinator.TimeoutRoundTrips) * farthest
}

// sortOps orders a call's operations as in the batch, but with the always-writable keys first.
// The dispatcher then runs all operations on strong keys concurrently.
func (nc *nodeCall) sortOps(top *topology.View) {
	slices.Sort(nc.ops)
	if !top.HasEventualKeys() {
		return
	}
	var strong []int
	eventual := nc.ops[:0]
	for _, i := range nc.ops {
		if top.Locate(&nc.fanout.batch.Ops[i]).IsEventual {
			eventual = append(eventual, i)
		} else {
			strong = append(strong, i)
		}
	}
	copy(nc.ops[len(eventual):], strong)
}
