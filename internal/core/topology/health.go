package topology

import (
	"cmp"
	"slices"

	"unkai"
)

// Health is what a cluster does and survives while some of its nodes are alive.
//
// A read needs as many of a bucket's present replicas as R and W ask for: R have
// to answer, and what W of them hold is known to be chosen. A write needs W of
// them, and while a bucket is on its way W of its other set too. What was
// written meanwhile may need the other set for reads as well.
//
// That is so of strong keys. It tells of always writable ones if there can be no others.
type Health struct {
	Writes, Reads Tolerance
	// Zones are those that have a name, and nodes that are alive.
	Zones []string
	// Recoveries are the nodes that are away and would help buckets without a quorum to
	// have it again, the ones that help most buckets first.
	Recoveries []NodeRecovery
	// LostBuckets are the buckets that have no quorum even when all nodes are back: too
	// many of their replicas have lost what they held.
	LostBuckets int
	// Managers that there are and that are alive, and how many more of them may
	// fail before the topology cannot be changed; below 0: it cannot be now.
	Managers, ManagersAlive, ManagersSpare int
	// CriticalNodes are the nodes that are alive and without which some bucket that is
	// written or read now could not be, by ascending id. Any other one may be
	// restarted.
	CriticalNodes []unkai.NodeID
}

// Tolerance is what one kind of operation survives.
type Tolerance struct {
	// WithoutQuorum are the buckets that have no quorum for it now.
	WithoutQuorum []unkai.Bucket
	// Nodes is how many nodes may fail, whichever they are, before some bucket has
	// no quorum; -1: some has none now.
	Nodes int
	// Zones is the same for whole zones that have a name.
	Zones int
	// CriticalZones are those whose failure alone stops a bucket that works now.
	CriticalZones []string
}

// NodeRecovery is what the return of a node would mean.
type NodeRecovery struct {
	Node unkai.NodeID
	// Buckets without a quorum of which it is a replica that is missed.
	Buckets int
	// Recovered is how many of them would have their quorums again by it alone.
	Recovered int
}

// FaultTolerance is how many nodes, and how many whole zones, may fail, whichever they are, before some
// bucket cannot be read and written; -1: some cannot be now.
func (h *Health) FaultTolerance() (nodes, zones int) {
	return min(h.Writes.Nodes, h.Reads.Nodes), min(h.Writes.Zones, h.Reads.Zones)
}

// CountUnavailable is how many buckets cannot be written, or not be read, now.
func (h *Health) CountUnavailable() int {
	n := len(h.Writes.WithoutQuorum)
	for _, b := range h.Reads.WithoutQuorum {
		if _, too := slices.BinarySearch(h.Writes.WithoutQuorum, b); !too {
			n++
		}
	}
	return n
}

// group is a set of seats of which so many have to be alive.
type group struct {
	seats []unkai.Seat
	need  int
}

// groups are who has to be alive for reads and for writes of a set.
func (t *Topology) groups(s *ReplicaSet, reads, writes []group) (_, _ []group) {
	r, w := t.needs(len(s.Replicas))
	reads = append(reads, group{s.Replicas, max(r, w)})
	writes = append(writes, group{s.Replicas, w})
	for _, other := range [...][]unkai.Seat{s.Joining, s.Leaving} {
		if len(other) > 0 {
			_, w := t.needs(len(other))
			writes = append(writes, group{other, w})
		}
	}
	return reads, writes
}

// examination is the work of one Health.
type examination struct {
	nodes []Node // by seat; of a seat that is nobody's the zero Node
	alive []bool // by seat
	zones []string
	zone  []int // by seat, into zones; -1: none

	neededNode []bool // by seat
	missed     []NodeRecovery
	lost       int
	counts     []int // of each zone, for one group
}

// Health tells what the cluster survives when these nodes are alive.
func (t *Topology) Health(alive func(unkai.NodeID) bool) Health {
	x := t.examine(alive)
	h := Health{Zones: x.zones}
	writes, reads := x.tolerance(), x.tolerance()
	anyone, strong := t.anyone(), t.hasStrong()
	var forReads, forWrites []group
	for b := range t.ReplicaSets {
		if strong {
			forReads, forWrites = t.groups(&t.ReplicaSets[b], forReads[:0], forWrites[:0])
		} else {
			forReads, forWrites = append(forReads[:0], anyone), append(forWrites[:0], anyone)
		}
		bucket := unkai.Bucket(b)
		writable := x.weigh(&writes, bucket, forWrites)
		readable := x.weigh(&reads, bucket, forReads)
		if !writable || !readable {
			x.miss(forReads, forWrites)
		}
	}
	h.Writes, h.Reads = writes.result(x), reads.result(x)
	h.LostBuckets = x.lost
	for _, n := range t.Nodes {
		if x.neededNode[n.Seat] {
			h.CriticalNodes = append(h.CriticalNodes, n.ID)
		}
		if m := x.missed[n.Seat]; m.Buckets > 0 {
			m.Node = n.ID
			h.Recoveries = append(h.Recoveries, m)
		}
	}
	slices.SortStableFunc(h.Recoveries, func(a, b NodeRecovery) int {
		return cmp.Or(cmp.Compare(b.Recovered, a.Recovered), cmp.Compare(b.Buckets, a.Buckets))
	})
	h.Managers = len(t.Managers)
	for _, id := range t.Managers {
		if alive(id) {
			h.ManagersAlive++
		}
	}
	h.ManagersSpare = h.ManagersAlive - (h.Managers/2 + 1)
	return h
}

func (t *Topology) examine(alive func(unkai.NodeID) bool) *examination {
	size := int(t.MaxSeat) + 1
	x := &examination{
		nodes: make([]Node, size), alive: make([]bool, size), zone: make([]int, size),
		neededNode: make([]bool, size), missed: make([]NodeRecovery, size),
	}
	for i := range x.zone {
		x.zone[i] = -1
	}
	for _, n := range t.Nodes {
		x.nodes[n.Seat], x.alive[n.Seat] = n, alive(n.ID)
		if n.Zone != "" && x.alive[n.Seat] && !slices.Contains(x.zones, n.Zone) {
			x.zones = append(x.zones, n.Zone)
		}
	}
	slices.Sort(x.zones)
	for _, n := range t.Nodes {
		x.zone[n.Seat] = slices.Index(x.zones, n.Zone)
	}
	x.counts = make([]int, len(x.zones))
	return x
}

// tolerating is a Tolerance that is being found.
type tolerating struct {
	Tolerance
	needed []bool // zones
}

func (x *examination) tolerance() tolerating {
	return tolerating{Tolerance{Nodes: len(x.nodes), Zones: len(x.zones)}, make([]bool, len(x.zones))}
}

func (e *tolerating) result(x *examination) Tolerance {
	for z, needed := range e.needed {
		if needed {
			e.CriticalZones = append(e.CriticalZones, x.zones[z])
		}
	}
	return e.Tolerance
}

// spare is how many of a group may fail.
func (x *examination) spare(g group) int {
	spare := -g.need
	for _, s := range g.seats {
		if x.alive[s] {
			spare++
		}
	}
	return spare
}

// weigh notes what one bucket survives, and reports whether it has its quorum.
func (x *examination) weigh(e *tolerating, b unkai.Bucket, groups []group) bool {
	for _, g := range groups {
		if x.spare(g) < 0 {
			e.WithoutQuorum = append(e.WithoutQuorum, b)
			e.Nodes, e.Zones = -1, -1
			return false
		}
	}
	for _, g := range groups {
		spare := x.spare(g)
		e.Nodes = min(e.Nodes, spare)
		if spare == 0 {
			for _, s := range g.seats {
				x.neededNode[s] = x.neededNode[s] || x.alive[s]
			}
		}
		x.weighZones(e, g, spare)
	}
	return true
}

// weighZones notes how many zones may fail before a group has no quorum: the
// ones with most of its members first.
func (x *examination) weighZones(e *tolerating, g group, spare int) {
	if len(x.zones) == 0 {
		return
	}
	clear(x.counts)
	for _, s := range g.seats {
		if z := x.zone[s]; z >= 0 && x.alive[s] {
			x.counts[z]++
		}
	}
	for z, n := range x.counts {
		e.needed[z] = e.needed[z] || n > spare
	}
	slices.SortFunc(x.counts, func(a, b int) int { return b - a })
	for fail, n := range x.counts {
		if spare -= n; spare < 0 {
			e.Zones = min(e.Zones, fail)
			return
		}
	}
}

// miss notes who could bring a bucket back that has no quorum.
func (x *examination) miss(lists ...[]group) {
	var away []unkai.Seat
	lost := false
	most := 0 // that are missing in one group
	for _, groups := range lists {
		for _, g := range groups {
			spare := x.spare(g)
			if spare >= 0 {
				continue
			}
			most = max(most, -spare)
			there := 0
			for _, s := range g.seats {
				if x.nodes[s].ID != 0 && !x.alive[s] {
					there++
					if !slices.Contains(away, s) {
						away = append(away, s)
					}
				}
			}
			lost = lost || there+spare < 0
		}
	}
	if lost {
		x.lost++
	}
	for _, s := range away {
		x.missed[s].Buckets++
		if most == 1 && x.alone(s, lists) {
			x.missed[s].Recovered++
		}
	}
}

// alone reports whether every group would have its quorum if that seat was alive.
func (x *examination) alone(s unkai.Seat, lists [][]group) bool {
	for _, groups := range lists {
		for _, g := range groups {
			if spare := x.spare(g); spare < -1 || spare == -1 && !slices.Contains(g.seats, s) {
				return false
			}
		}
	}
	return true
}

// spareOf is how many more replicas of a set may fail before it is without its quorums; less
// than none: it is now.
func (t *Topology) spareOf(set []unkai.Seat, dead func(unkai.Seat) bool) int {
	read, write := t.needs(len(set))
	return alive(set, dead) - max(read, write)
}

func alive(seats []unkai.Seat, dead func(unkai.Seat) bool) (n int) {
	for _, s := range seats {
		if !dead(s) {
			n++
		}
	}
	return n
}
