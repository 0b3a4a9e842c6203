package topology

import (
	"fmt"
	"slices"

	"unkai"
)

// NamespaceTolerance is what the namespaces with one R and W survive, other ones than the cluster's.
type NamespaceTolerance struct {
	Namespaces []*Namespace
	Mode       Mode
	// Nodes and Zones may fail, whichever they are, before some keys cannot be read and
	// written; -1: some cannot be now. Zones are those that have a name.
	Nodes, Zones int
	// Disks is how many nodes may lose what they hold before an acknowledged write can be lost.
	Disks int
}

// NamespaceTolerances are those of all namespaces that have another R and W than the cluster, by their
// first prefix, when these nodes are alive.
func (t *Topology) NamespaceTolerances(alive func(unkai.NodeID) bool) (out []NamespaceTolerance) {
	for i := range t.Namespaces {
		ns := &t.Namespaces[i]
		if ns.R == t.R && ns.W == t.W { // strong, like keys without one
			continue
		}
		same := func(o NamespaceTolerance) bool { return o.Namespaces[0].R == ns.R && o.Namespaces[0].W == ns.W }
		if at := slices.IndexFunc(out, same); at >= 0 {
			out[at].Namespaces = append(out[at].Namespaces, ns)
			continue
		}
		out = append(out, t.namespaceTolerance(ns, alive))
	}
	return out
}

func (t *Topology) namespaceTolerance(ns *Namespace, alive func(unkai.NodeID) bool) NamespaceTolerance {
	out := NamespaceTolerance{Namespaces: []*Namespace{ns}, Mode: t.Mode(ns)}
	as := *t // whose keys all have that R and W
	as.Namespaces = nil
	as.choose(t.N, ns.R, ns.W)
	_, _, w := as.Quorum()
	h := as.Health(alive)
	out.Nodes, out.Zones = h.FaultTolerance()
	out.Disks = w - 1
	return out
}

// worst is the worse of two.
func (t *NamespaceTolerance) worst(o *NamespaceTolerance) NamespaceTolerance {
	out := *t
	out.Nodes, out.Zones, out.Disks = min(t.Nodes, o.Nodes), min(t.Zones, o.Zones), min(t.Disks, o.Disks)
	return out
}

// Shortfall are the buckets that a change leaves with fewer replicas in safe distance from each
// other than W, as configured, asks for, though they had more. What is acknowledged then may
// be lost by fewer accidents than W.
type Shortfall struct {
	Buckets int
	// Replicas is how many the one of them has that is left with the fewest accidents to
	// survive, and Apart how many of these are in safe distance.
	Replicas, FailureDomains int
	// W is how many are asked for: the cluster's, or more by this namespace.
	W         int
	Namespace *Namespace
}

// DescribeShortfall says how many replicas the plan leaves where they are too few.
func (p *Plan) DescribeShortfall() string {
	whose, left := "each key", p.Shortfall
	if left.Buckets < p.next.Buckets {
		whose = fmt.Sprintf("the keys of %d of %d buckets", left.Buckets, p.next.Buckets)
	}
	text := fmt.Sprintf("%s would keep %d replicas", whose, left.Replicas)
	switch {
	case left.Replicas == 1:
		text = whose + " would keep 1 replica"
	case left.FailureDomains == 1:
		text += " in 1 zone"
	case left.FailureDomains < left.Replicas:
		text += fmt.Sprintf(" in %d zones", left.FailureDomains)
	}
	by := "--w"
	if left.Namespace != nil && len(left.Namespace.Prefix) > 0 {
		by = fmt.Sprintf("namespace %q", left.Namespace.Prefix)
	}
	return fmt.Sprintf("%s, fewer than the %d that %s requires", text, left.W, by)
}

// bares is what a change does to the distance of replicas, when after is what comes of it.
// What it gives up is no replica any more; one that is only away may be back with all it had.
func (t *Topology) bares(c Change, after *Topology) (out Shortfall) {
	if t.DefaultNamespace() == nil {
		out.W = t.W
	}
	for i := range t.Namespaces {
		if ns := &t.Namespaces[i]; ns.W > out.W {
			out.W, out.Namespace = ns.W, ns
		}
	}
	was := t.places(func(n Node) bool { return !c.GiveUpLost || !slices.Contains(c.Nodes, n.ID) })
	is := after.places(func(Node) bool { return true })
	for b := range t.ReplicaSets {
		_, before := was.count(slices.Concat(t.ReplicaSets[b].Replicas, t.ReplicaSets[b].Leaving))
		replicas, apart := is.count(after.ReplicaSets[b].Replicas)
		if apart >= min(before, out.W) {
			continue
		}
		if out.Buckets++; out.Buckets == 1 || apart < out.FailureDomains || apart == out.FailureDomains && replicas < out.Replicas {
			out.Replicas, out.FailureDomains = replicas, apart
		}
	}
	return out
}

// places tells by seat what a replica there fails together with: a number for each zone with
// a name, and one for each other node; 0: nothing is held there.
type places []int

func (t *Topology) places(holds func(Node) bool) places {
	out, zones := make(places, t.MaxSeat+1), map[string]int{}
	for i, n := range t.Nodes {
		if !holds(n) {
			continue
		}
		out[n.Seat] = i + 1
		if n.Zone == "" {
			continue
		}
		if _, ok := zones[n.Zone]; !ok {
			zones[n.Zone] = i + 1
		}
		out[n.Seat] = zones[n.Zone]
	}
	return out
}

// count is how many replicas there are at these seats, and at how many places.
func (p places) count(seats []unkai.Seat) (replicas, apart int) {
	for i, seat := range seats {
		if p[seat] == 0 {
			continue
		}
		replicas++
		if !slices.ContainsFunc(seats[:i], func(other unkai.Seat) bool { return p[other] == p[seat] }) {
			apart++
		}
	}
	return replicas, apart
}
