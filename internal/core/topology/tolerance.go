package topology

import (
	"fmt"
	"slices"

	"unkai/internal/core/kv"
)

// This file computes two reports for the operator. NamespaceTolerances gives the failures that the
// namespaces with their own R and W tolerate. A Shortfall warns that a planned change would leave buckets
// in too few failure domains. A failure domain is a named zone, or a node without a zone.

// NamespaceTolerance is the fault tolerance of namespaces that share an R and W other than the
// cluster's.
type NamespaceTolerance struct {
	Namespaces []*Namespace
	Mode       Mode
	// Nodes and Zones count the arbitrary nodes, or named zones, that can fail while all keys stay
	// readable and writable. They are -1 if some keys are already unavailable.
	Nodes, Zones int
	// Disks is how many nodes can lose their data without losing an acknowledged write.
	Disks int
}

// NamespaceTolerances combines the namespaces whose R and W differ from the cluster's, and returns
// the fault tolerance of each pair of R and W, sorted by first prefix.
func (p *Placement) NamespaceTolerances(
	alive func(kv.NodeID) bool, isCorrupt IsCorruptFunc,
) (out []NamespaceTolerance) {
	for i := range p.Namespaces {
		ns := &p.Namespaces[i]
		if ns.R == p.R && ns.W == p.W { // Same as keys without a namespace
			continue
		}
		hasSameQuorum := func(o NamespaceTolerance) bool {
			return o.Namespaces[0].R == ns.R && o.Namespaces[0].W == ns.W
		}
		if pos := slices.IndexFunc(out, hasSameQuorum); pos >= 0 {
			out[pos].Namespaces = append(out[pos].Namespaces, ns)
			continue
		}
		out = append(out, p.namespaceTolerance(ns, alive, isCorrupt))
	}
	return out
}

func (p *Placement) namespaceTolerance(
	ns *Namespace, alive func(kv.NodeID) bool, isCorrupt IsCorruptFunc,
) NamespaceTolerance {
	out := NamespaceTolerance{Namespaces: []*Namespace{ns}, Mode: p.Mode(ns)}
	uniform := *p // A copy in which all keys use the R and W of ns
	uniform.Namespaces = nil
	uniform.setDefaultQuorum(p.N, ns.R, ns.W)
	_, _, w := uniform.Quorum()
	h := uniform.HealthWithCorruption(alive, isCorrupt)
	out.Nodes, out.Zones = h.FaultTolerance()
	out.Disks = w - 1
	return out
}

// Shortfall describes the buckets that a change reduces to fewer failure domains than the
// configured W. Fewer than W failures could then lose an acknowledged write.
type Shortfall struct {
	Buckets int
	// Replicas and FailureDomains describe the worst of those buckets.
	Replicas, FailureDomains int
	// W is the largest configured write quorum. Namespace is its source, or nil for the cluster's
	// W.
	W         int
	Namespace *Namespace
}

// DescribeShortfall describes p.Shortfall for an operator.
func (p *Plan) DescribeShortfall() string {
	subject, shortfall := "each key", p.Shortfall
	if shortfall.Buckets < p.next.Buckets {
		subject = fmt.Sprintf("the keys of %d of %d buckets", shortfall.Buckets, p.next.Buckets)
	}
	text := fmt.Sprintf("%s would keep %d replicas", subject, shortfall.Replicas)
	switch {
	case shortfall.Replicas == 1:
		text = subject + " would keep 1 replica"
	case shortfall.FailureDomains == 1:
		text += " in 1 zone"
	case shortfall.FailureDomains < shortfall.Replicas:
		text += fmt.Sprintf(" in %d zones", shortfall.FailureDomains)
	}
	source := "the write quorum"
	if shortfall.Namespace != nil && len(shortfall.Namespace.Prefix) > 0 {
		source = fmt.Sprintf("namespace %q", shortfall.Namespace.Prefix)
	}
	return fmt.Sprintf("%s, fewer than the %d that %s requires", text, shortfall.W, source)
}

// computeShortfall compares the failure domains of each bucket before and after c. Replicas that c
// gives up are not counted. Replicas that are merely down are, because they may return with their
// data.
func (p *Placement) computeShortfall(c Change, after *Topology) (out Shortfall) {
	// The cluster's W applies to keys outside all namespaces, and to namespaces with ClusterQuorum. A default
	// namespace has the empty prefix, so it leaves no key outside.
	usesClusterQuorum := func(ns Namespace) bool { return ns.ClusterQuorum }
	if p.DefaultNamespace() == nil || slices.ContainsFunc(p.Namespaces, usesClusterQuorum) {
		out.W = p.W
		if c.Kind == KindReplicas { // The change replaces the configured W, which may exceed the one in effect
			_, _, out.W = p.Quorum()
		}
	}
	for i := range p.Namespaces {
		if ns := &p.Namespaces[i]; ns.W > out.W && !ns.ClusterQuorum {
			out.W, out.Namespace = ns.W, ns
		}
	}
	oldDomains := p.failureDomainsBySeat(func(n Node) bool { return !c.GiveUpLost || !slices.Contains(c.Nodes, n.ID) })
	newDomains := after.failureDomainsBySeat(func(Node) bool { return true })
	for b := range p.ReplicaSets {
		_, before := oldDomains.countReplicas(slices.Concat(p.ReplicaSets[b].Replicas, p.ReplicaSets[b].Leaving))
		replicas, domains := newDomains.countReplicas(after.ReplicaSets[b].Replicas)
		if domains >= min(before, out.W) {
			continue
		}
		out.Buckets++
		isWorse := domains < out.FailureDomains || (domains == out.FailureDomains && replicas < out.Replicas)
		if out.Buckets == 1 || isWorse {
			out.Replicas, out.FailureDomains = replicas, domains
		}
	}
	return out
}

// failureDomains maps a seat to the ID of its failure domain. Zero means that the seat holds no data.
type failureDomains []int

func (t *NodeTable) failureDomainsBySeat(hasData func(Node) bool) failureDomains {
	out, zones := make(failureDomains, t.seatTableLen()), map[string]int{}
	for i, n := range t.Nodes {
		if !hasData(n) {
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

// countReplicas returns how many of seats hold data, and in how many failure domains.
func (d failureDomains) countReplicas(seats []kv.Seat) (replicas, domains int) {
	for i, seat := range seats {
		if d[seat] == 0 {
			continue
		}
		replicas++
		if !slices.ContainsFunc(seats[:i], func(other kv.Seat) bool { return d[other] == d[seat] }) {
			domains++
		}
	}
	return replicas, domains
}
