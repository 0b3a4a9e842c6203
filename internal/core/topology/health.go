package topology

import (
	"cmp"
	"slices"

	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
)

// Health describes the cluster's availability and fault tolerance for a given set of live nodes.
//
// A bucket counts as readable with max(R, W) of its current replicas, which a listing needs. A read of
// one key succeeds once W hold the same version. A write needs W of them, and during a migration also W of
// the other set. Reading a value written during the migration may need the other set too.
//
// These rules apply to strong keys, with the cluster's R and W; see also NamespaceTolerances. Health describes
// always-writable keys only if the cluster has no strong keys.
type Health struct {
	Writes, Reads Tolerance
	// Zones are the named zones that have a live node.
	Zones []string
	// Recoveries are the down nodes whose return would help buckets regain a quorum, most helpful
	// first.
	Recoveries []NodeRecovery
	// LostBuckets counts the buckets that would lack a quorum even if all nodes returned, because
	// too many replicas have lost their data.
	LostBuckets int
	// CorruptBuckets counts the other buckets that would lack a quorum even if all nodes returned,
	// because too many replicas have corrupt records.
	CorruptBuckets int
	// Managers and ManagersAlive count all managers and live managers. ManagersSpare is how many more can fail
	// before the topology can no longer change. It is negative if that is already so.
	Managers, ManagersAlive, ManagersSpare int
	// ManagerZones are the zones whose failure would take the majority from the live managers.
	ManagerZones []string
	// CriticalNodes are the live nodes whose failure would make an available bucket unreadable or
	// unwritable, sorted by ID. Any one other node can be restarted safely.
	CriticalNodes []kv.NodeID
}

// Tolerance is the fault tolerance of either reads or writes.
type Tolerance struct {
	// WithoutQuorum lists the buckets that currently lack a quorum.
	WithoutQuorum []kv.Bucket
	// Nodes is how many arbitrary nodes can fail without any bucket losing its quorum. It is -1 if
	// a bucket already lacks one.
	Nodes int
	// Zones is like Nodes, but counts failures of entire named zones.
	Zones int
	// CriticalZones are the zones whose failure alone would make a bucket unavailable.
	CriticalZones []string
}

// NodeRecovery describes the effect of a down node's return.
type NodeRecovery struct {
	Node kv.NodeID
	// Buckets counts the buckets without a quorum that are missing this node.
	Buckets int
	// Recovered is how many of them would regain their quorums through this node alone.
	Recovered int
}

// FaultTolerance returns how many arbitrary nodes, or entire zones, can fail while every bucket
// stays readable and writable. Both are -1 if a bucket is already unavailable.
func (h *Health) FaultTolerance() (nodes, zones int) {
	return min(h.Writes.Nodes, h.Reads.Nodes), min(h.Writes.Zones, h.Reads.Zones)
}

// CountUnavailable returns the number of buckets that are currently unreadable or unwritable.
func (h *Health) CountUnavailable() int {
	n := len(h.Writes.WithoutQuorum)
	for _, b := range h.Reads.WithoutQuorum {
		if _, counted := slices.BinarySearch(h.Writes.WithoutQuorum, b); !counted {
			n++
		}
	}
	return n
}

// quorumGroup is a set of seats and the number of them that must be alive.
type quorumGroup struct {
	seats    []kv.Seat
	required int
}

// appendQuorumGroups appends the quorum groups that reads and writes of a bucket's strong keys need.
// A set of N replicas uses the configured R and W. A set of any other size uses majorities.
func (p *Placement) appendQuorumGroups(s *ReplicaSet, reads, writes []quorumGroup) (_, _ []quorumGroup) {
	r, w := p.quorumSizes(len(s.Replicas))
	reads = append(reads, quorumGroup{s.Replicas, max(r, w)})
	writes = append(writes, quorumGroup{s.Replicas, w})
	for _, other := range [...][]kv.Seat{s.Joining, s.Leaving} {
		if len(other) > 0 {
			_, w := p.quorumSizes(len(other))
			writes = append(writes, quorumGroup{other, w})
		}
	}
	return reads, writes
}

// healthCheck is the working state of one call of HealthWithCorruption.
type healthCheck struct {
	nodes []Node // By seat; the zero Node for a retired seat
	alive []bool // By seat
	zones []string
	zone  []int // Index into zones by seat, or -1

	criticalNodes  []bool         // By seat
	recoveries     []NodeRecovery // By seat
	lostBuckets    int
	corruptBuckets int
	corrupt        []kv.Seat // The live seats that count as down for the current bucket
	zoneCounts     []int     // Scratch space: a quorum group's live members in each zone
}

// Health computes availability and fault tolerance, given which nodes are alive.
func (p *Placement) Health(alive func(kv.NodeID) bool) Health {
	return p.HealthWithCorruption(alive, nil)
}

// IsCorruptFunc reports whether a node has unreadable records in a bucket. Nil means that none has.
type IsCorruptFunc func(kv.NodeID, kv.Bucket) bool

// HealthWithCorruption is like Health, but counts a corrupt replica as down. It assumes the worst
// case, in which a bucket's replicas have lost the same keys.
func (p *Placement) HealthWithCorruption(alive func(kv.NodeID) bool, isCorrupt IsCorruptFunc) Health {
	hc := p.newHealthCheck(alive)
	h := Health{Zones: hc.zones}
	writes, reads := hc.newToleranceBuilder(), hc.newToleranceBuilder()
	// Always-writable keys need any one node that is not leaving. If their replicas are down, a fallback node
	// stands in for them.
	anyNode, strong := p.eventualQuorumGroup(), p.hasStrongKeys()
	var readGroups, writeGroups []quorumGroup
	for b := range p.ReplicaSets {
		if strong {
			readGroups, writeGroups = p.appendQuorumGroups(&p.ReplicaSets[b], readGroups[:0], writeGroups[:0])
		} else {
			readGroups, writeGroups = append(readGroups[:0], anyNode), append(writeGroups[:0], anyNode)
		}
		bucket := kv.Bucket(b)
		if isCorrupt != nil && hc.excludeCorrupt(&p.ReplicaSets[b], bucket, isCorrupt) && !strong {
			// No fallback node takes over from a replica that runs but cannot read its data.
			readGroups = append(readGroups, quorumGroup{p.ReplicaSets[b].Replicas, 1})
		}
		writable := hc.checkBucket(&writes, bucket, writeGroups)
		readable := hc.checkBucket(&reads, bucket, readGroups)
		if !writable || !readable {
			hc.recordUnavailable(slices.Concat(readGroups, writeGroups))
		}
		hc.includeCorrupt()
	}
	h.Writes, h.Reads = writes.buildTolerance(hc), reads.buildTolerance(hc)
	h.LostBuckets = hc.lostBuckets
	h.CorruptBuckets = hc.corruptBuckets
	for _, n := range p.Nodes {
		if hc.criticalNodes[n.Seat] {
			h.CriticalNodes = append(h.CriticalNodes, n.ID)
		}
		if m := hc.recoveries[n.Seat]; m.Buckets > 0 {
			m.Node = n.ID
			h.Recoveries = append(h.Recoveries, m)
		}
	}
	slices.SortStableFunc(h.Recoveries, func(a, b NodeRecovery) int {
		return cmp.Or(cmp.Compare(b.Recovered, a.Recovered), cmp.Compare(b.Buckets, a.Buckets))
	})
	h.Managers = len(p.Managers)
	managersByZone := map[string]int{}
	for _, id := range p.Managers {
		if alive(id) {
			managersByZone[p.ZoneOf(id)]++
			h.ManagersAlive++
		}
	}
	h.ManagersSpare = h.ManagersAlive - (h.Managers/2 + 1)
	for _, zone := range h.Zones {
		if h.ManagersSpare >= 0 && managersByZone[zone] > h.ManagersSpare {
			h.ManagerZones = append(h.ManagerZones, zone)
		}
	}
	return h
}

// excludeCorrupt marks the corrupt replicas of a bucket as down until includeCorrupt is called. It
// reports whether there are any.
func (hc *healthCheck) excludeCorrupt(set *ReplicaSet, b kv.Bucket, isCorrupt IsCorruptFunc) (found bool) {
	for _, seats := range [...][]kv.Seat{set.Replicas, set.Joining, set.Leaving} {
		for _, s := range seats {
			if !isCorrupt(hc.nodes[s].ID, b) {
				continue
			}
			found = true
			if hc.alive[s] {
				hc.alive[s] = false
				hc.corrupt = append(hc.corrupt, s)
			}
		}
	}
	return found
}

func (hc *healthCheck) includeCorrupt() {
	for _, s := range hc.corrupt {
		hc.alive[s] = true
	}
	hc.corrupt = hc.corrupt[:0]
}

func (p *Placement) newHealthCheck(alive func(kv.NodeID) bool) *healthCheck {
	size := p.seatTableLen()
	hc := &healthCheck{
		nodes: make([]Node, size), alive: make([]bool, size), zone: make([]int, size),
		criticalNodes: make([]bool, size), recoveries: make([]NodeRecovery, size),
	}
	for _, n := range p.Nodes {
		hc.nodes[n.Seat], hc.alive[n.Seat] = n, alive(n.ID)
		if n.Zone != "" && hc.alive[n.Seat] && !slices.Contains(hc.zones, n.Zone) {
			hc.zones = append(hc.zones, n.Zone)
		}
	}
	slices.Sort(hc.zones)
	for _, n := range p.Nodes {
		hc.zone[n.Seat] = slices.Index(hc.zones, n.Zone)
	}
	hc.zoneCounts = make([]int, len(hc.zones))
	return hc
}

// toleranceBuilder accumulates the lowest Tolerance of all buckets.
type toleranceBuilder struct {
	Tolerance
	isCriticalZone []bool // Indexed like healthCheck.zones
}

func (hc *healthCheck) newToleranceBuilder() toleranceBuilder {
	return toleranceBuilder{Tolerance{Nodes: len(hc.nodes), Zones: len(hc.zones)}, make([]bool, len(hc.zones))}
}

func (tb *toleranceBuilder) buildTolerance(hc *healthCheck) Tolerance {
	for z, critical := range tb.isCriticalZone {
		if critical {
			tb.CriticalZones = append(tb.CriticalZones, hc.zones[z])
		}
	}
	return tb.Tolerance
}

// countSpare returns how many more members of g can fail. It is negative if g lacks its quorum.
func (hc *healthCheck) countSpare(g quorumGroup) int {
	return sliceutil.Count(g.seats, func(s kv.Seat) bool { return hc.alive[s] }) - g.required
}

// checkBucket lowers tb to the fault tolerance of bucket b, and reports whether b has all its
// quorums.
func (hc *healthCheck) checkBucket(tb *toleranceBuilder, b kv.Bucket, groups []quorumGroup) bool {
	for _, g := range groups {
		if hc.countSpare(g) < 0 {
			tb.WithoutQuorum = append(tb.WithoutQuorum, b)
			tb.Nodes, tb.Zones = -1, -1
			return false
		}
	}
	for _, g := range groups {
		spare := hc.countSpare(g)
		tb.Nodes = min(tb.Nodes, spare)
		if spare == 0 {
			for _, s := range g.seats {
				hc.criticalNodes[s] = hc.criticalNodes[s] || hc.alive[s]
			}
		}
		hc.checkZones(tb, g, spare)
	}
	return true
}

// checkZones lowers tb to the number of zone failures that g tolerates. In the worst case, the
// zones with the most members fail first.
func (hc *healthCheck) checkZones(tb *toleranceBuilder, g quorumGroup, spare int) {
	if len(hc.zones) == 0 {
		return
	}
	clear(hc.zoneCounts)
	for _, s := range g.seats {
		if z := hc.zone[s]; hc.alive[s] && z >= 0 {
			hc.zoneCounts[z]++
		}
	}
	for z, n := range hc.zoneCounts {
		tb.isCriticalZone[z] = tb.isCriticalZone[z] || n > spare
	}
	slices.SortFunc(hc.zoneCounts, func(a, b int) int { return b - a })
	for failedZones, n := range hc.zoneCounts {
		spare -= n
		if spare < 0 {
			tb.Zones = min(tb.Zones, failedZones)
			return
		}
	}
}

// recordUnavailable records which down nodes could help a bucket regain its quorums, and whether
// the bucket is lost.
func (hc *healthCheck) recordUnavailable(groups []quorumGroup) {
	var down []kv.Seat
	lost, tooCorrupt := false, false
	for _, g := range groups {
		spare := hc.countSpare(g)
		if spare >= 0 {
			continue
		}
		canReturn, corrupt := 0, 0
		for _, s := range g.seats {
			if slices.Contains(hc.corrupt, s) {
				corrupt++
			} else if hc.nodes[s].ID != 0 && !hc.alive[s] {
				canReturn++
				if !slices.Contains(down, s) {
					down = append(down, s)
				}
			}
		}
		// The group is -spare members short of its quorum. Retired seats can never make up for that.
		lost = lost || canReturn+corrupt+spare < 0
		tooCorrupt = tooCorrupt || canReturn+spare < 0
	}
	if lost {
		hc.lostBuckets++
	} else if tooCorrupt {
		hc.corruptBuckets++
	}
	for _, s := range down {
		hc.recoveries[s].Buckets++
		if hc.canRecoverAlone(s, groups) {
			hc.recoveries[s].Recovered++
		}
	}
}

// canRecoverAlone reports whether every quorum group would have its quorum if seat s were alive.
func (hc *healthCheck) canRecoverAlone(s kv.Seat, groups []quorumGroup) bool {
	for _, g := range groups {
		spare := hc.countSpare(g)
		if slices.Contains(g.seats, s) {
			spare++
		}
		if spare < 0 {
			return false
		}
	}
	return true
}

// countSpareReplicas returns how many more replicas of set can fail before it loses its read or
// write quorum. It is negative if the set already has.
func (p *Placement) countSpareReplicas(set []kv.Seat, isDead func(kv.Seat) bool) int {
	read, write := p.quorumSizes(len(set))
	return countAlive(set, isDead) - max(read, write)
}

func countAlive(seats []kv.Seat, isDead func(kv.Seat) bool) int {
	return sliceutil.Count(seats, func(s kv.Seat) bool { return !isDead(s) })
}
