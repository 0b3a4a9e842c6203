package eventual

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A key's order of coordinators changes with its namespace's home zone, its local setting and the
// zones of the nodes. Such a change starts no bucket epoch, and nodes learn of it at different
// times. For a moment the previous coordinator may therefore still serve the key without fetching.
// A node that has seen the change covers for it during a transition: it fetches before every
// operation, and each write waits for the live replicas that are not slow. Local namespaces are exempt.

// orderTransition is the length of that transition. It allows for a node that missed the
// announcement of the topology and learns of it from a heartbeat.
const orderTransition = 3 * time.Second

// orderWatch detects changes to the order of coordinators.
type orderWatch struct {
	current      atomic.Pointer[coordinatorOrder]
	inTransition atomic.Bool

	mu        sync.Mutex // Serializes the stores to the fields above
	changedAt time.Time  // When the current or last transition started
}

// coordinatorOrder summarizes the settings of one topology that order the coordinators of
// always-writable keys.
type coordinatorOrder struct {
	epoch    kv.Epoch
	settings string   // Equal settings mean an equal order; empty without homes and local namespaces
	homes    []string // Home zones of the namespaces whose coordinators can skip the fetch
}

func newCoordinatorOrder(top *topology.View) *coordinatorOrder {
	order := &coordinatorOrder{epoch: top.Epoch}
	var settings strings.Builder
	usesZones := false
	for i := range top.Namespaces {
		ns := &top.Namespaces[i]
		if top.Mode(ns) != topology.Eventual {
			continue
		}
		home := top.HomeZone(ns)
		usesZones = usesZones || home != "" || ns.Local
		fmt.Fprintf(&settings, "%q %q %t\n", ns.Prefix, home, ns.Local)
		maySkipFetch := home != "" && !ns.Local && ns.R <= 1
		if maySkipFetch && !slices.Contains(order.homes, home) {
			order.homes = append(order.homes, home)
		}
	}
	if usesZones {
		for _, n := range top.Nodes {
			fmt.Fprintf(&settings, "%v %q\n", n.ID, n.Zone)
		}
		order.settings = settings.String()
	}
	return order
}

// observeOrder returns the order of the newest topology seen so far, and starts a transition if top
// has changed it. It must be called before an operation runs under top.
func (c *Coordinator) observeOrder(top *topology.View) *coordinatorOrder {
	w := &c.order
	if old := w.current.Load(); old.epoch >= top.Epoch {
		return old
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	old := w.current.Load()
	if old.epoch >= top.Epoch {
		return old
	}
	next := newCoordinatorOrder(top)
	if next.settings != old.settings {
		w.changedAt = time.Now()
		w.inTransition.Store(true)
	}
	w.current.Store(next)
	return next
}

// endTransitionIfDue ends a transition that has lasted for orderTransition. The previous coordinator may have written
// after repair verified a bucket, so the end counts as a disruption, after which no bucket is verified.
func (c *Coordinator) endTransitionIfDue() {
	w := &c.order
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.inTransition.Load() && time.Since(w.changedAt) >= orderTransition {
		c.watch.disruptions.Add(1)
		w.inTransition.Store(false)
	}
}

// NeedsComparison reports whether this node coordinates keys of a bucket for their home zone, and
// must fetch them until repair has compared the bucket. Repair otherwise leaves a bucket to its leader.
func (c *Coordinator) NeedsComparison(b kv.Bucket) bool {
	top := c.cfg.Topology()
	route, homes := top.Route(b), c.observeOrder(top).homes
	if c.order.inTransition.Load() || c.isVerified(b, route.Epoch) {
		return false
	}
	return slices.ContainsFunc(homes, func(zone string) bool { return c.coordinates(top, zone, route) })
}

// canSkipFetch reports whether the local record is enough for the operation.
// Otherwise the operation first fetches the key's record from the other nodes.
func (o *opState) canSkipFetch() bool {
	return o.batch.purpose != forRepair && o.readQuorum <= 1 && o.trustsLocalRecord
}

// canTrustLocalRecord reports whether this replica counts as up to date for the key. For a local
// key it only needs to be a working replica. For any other key it must have made all writes.
func (o *opState) canTrustLocalRecord() bool {
	c := o.batch.coord
	if o.isLocal {
		return slices.Contains(o.route.CurrentReplicas(), c.cfg.Self) && !c.hasRecentlyMissedWrites()
	}
	if c.order.inTransition.Load() || !c.isVerified(o.bucket, o.route.Epoch) {
		return false
	}
	return c.coordinates(o.batch.top, o.home, o.route)
}

// isPreferred reports whether routers prefer a replica to this node, or may still do so during a
// transition. Such a replica serves the next read, possibly without fetching. A write therefore
// waits until that replica has either stored it or counted it as missed, whatever W is.
func (o *opState) isPreferred(id kv.NodeID) bool {
	c := o.batch.coord
	if o.isLocal || c.cfg.Peers.Load().IsSlow(id) || !slices.Contains(o.route.CurrentReplicas(), id) {
		return false
	}
	if c.order.inTransition.Load() {
		return true
	}
	isEither := func(other kv.NodeID) bool { return other == id || other == c.cfg.Self }
	return o.batch.top.CoordinatorAt(topology.Home{Zone: o.home}, o.route, isEither) == id
}
