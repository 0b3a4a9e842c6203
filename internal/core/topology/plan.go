package topology

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"unkai"
)

// NodeLoad is what a node says of itself when it is asked; of one that does not answer only that.
type NodeLoad struct {
	Node  unkai.NodeID `json:"-"`
	Alive bool         `json:"-"`
	Bytes int64        `json:"bytes"` // keys and values
	// Used is what they take, and Limit what they may take; 0: nobody knows. Full says
	// that nothing more may come, whatever the limit is.
	Used        int64          `json:"used"`
	Limit       int64          `json:"limit"`
	Full        bool           `json:"full,omitempty"`
	Clients     int64          `json:"connections"`
	Store       string         `json:"store"`          // "disk" or "memory"
	Sync        string         `json:"sync,omitempty"` // of a store on disk
	Unreachable []unkai.NodeID `json:"away,omitempty"` // whom it cannot reach
}

// UnreachableNodes are the nodes that do not answer.
func UnreachableNodes(loads []NodeLoad) (ids []unkai.NodeID) {
	for _, l := range loads {
		if !l.Alive {
			ids = append(ids, l.Node)
		}
	}
	return ids
}

// Plan is what a change would do.
type Plan struct {
	Change
	Epoch     unkai.Epoch   `json:"-"` // of the topology it was made for
	Size      MigrationSize // that moves
	Transfers []Transfer
	Nodes     []NodeChange // by ascending id
	// ToleranceBefore, During and After are how many more nodes may fail, whichever they
	// are, before some bucket cannot be read and written.
	ToleranceBefore, ToleranceDuring, ToleranceAfter int
	Zones                                            *ZoneTolerance // nil: there are no zones
	// Namespaces are those with another R and W than the cluster.
	Namespaces []NamespacePlan
	// WaitingBuckets are the buckets of which too few replicas are alive, or not all that are
	// new to them: they do not move until these are back. Stopped are those of them that can be read and
	// written now, and could not be on their way: as long as the nodes are seen to be
	// gone they stay where they are (Startable).
	WaitingBuckets, BlockedBuckets int
	// Shortfall are the buckets that it leaves with too few replicas.
	Shortfall Shortfall
	// GivenUpBuckets are the buckets that may lose acknowledged writes, because the change
	// gives up replicas without which there is no quorum.
	GivenUpBuckets int
	// ExpectedMillis that it takes, about, and by what that is known; 0: it is not.
	ExpectedMillis int64
	EstimateBasis  EstimateBasis
	// NoSpace are nodes that have too little room for what they would get.
	NoSpace []unkai.NodeID

	next Topology
}

// Plan tells what a change would do. It is made of the very topology that the
// change begins with, so that nothing else can happen.
func (t *Topology) Plan(c Change, loads []NodeLoad) (Plan, error) {
	next, err := t.Apply(c, UnreachableNodes(loads)...)
	if err != nil {
		return Plan{}, err
	}
	if next.held > 0 && !c.GiveUpLost { // which is the only way for some to come to forget
		return Plan{}, fmt.Errorf("topology: %d buckets cannot start migrating yet: %w", next.held, ErrDeletePending)
	}
	size := t.EstimateBucketSizes(loads)
	p := Plan{Change: c, Epoch: t.Epoch, next: next}
	dead := func(seat unkai.Seat) bool {
		n, ok := t.NodeBySeat(seat)
		return !ok || slices.ContainsFunc(loads, func(l NodeLoad) bool { return l.Node == n.ID && !l.Alive })
	}
	after := next.arrived()
	p.survives(t, &after, loads)
	p.Shortfall = t.bares(c, &after)
	p.GivenUpBuckets = next.given
	p.stops(t, dead)
	p.Transfers, p.Size = next.flows(size, dead)
	p.ExpectedMillis, p.EstimateBasis = next.lasts(p.Transfers)
	p.shares(t, &after, loads, size)
	return p, nil
}

// Quorum is the effective N, R and W afterwards.
func (p *Plan) Quorum() (n, r, w int) { return p.next.Quorum() }

// arrived is the topology when everything has come to where it is on its way, or due.
func (t *Topology) arrived() Topology {
	next := t.next()
	for b := range next.ReplicaSets {
		if s := &next.ReplicaSets[b]; len(s.Joining)+len(s.Queued) > 0 {
			*s = ReplicaSet{Epoch: next.Epoch, Replicas: slices.Concat(s.Joining, s.Queued), PendingDelete: s.PendingDelete}
		}
	}
	return next
}

// NamespacePlan is what some namespaces survive before a change, while it runs and afterwards.
type NamespacePlan struct{ Before, During, After NamespaceTolerance }

// ZoneTolerance is how many whole zones may fail, whichever they are, before some bucket cannot
// be read and written: before a change, while it runs and afterwards.
type ZoneTolerance struct{ Before, During, After int }

// survives tells how many nodes and zones may fail. While the change runs, buckets are read at
// their old sets, and then at their new ones.
func (p *Plan) survives(t, after *Topology, loads []NodeLoad) {
	gone := UnreachableNodes(loads)
	alive := func(id unkai.NodeID) bool { return !slices.Contains(gone, id) }
	before, during, then := t.Health(alive), p.next.Health(alive), after.Health(alive)
	var zones ZoneTolerance
	p.ToleranceBefore, zones.Before = before.FaultTolerance()
	p.ToleranceDuring, zones.During = during.FaultTolerance()
	p.ToleranceAfter, zones.After = then.FaultTolerance()
	p.ToleranceDuring, zones.During = min(p.ToleranceDuring, p.ToleranceAfter), min(zones.During, zones.After)
	if max(len(before.Zones), len(then.Zones)) > 1 {
		p.Zones = &zones
	}
	was, on, is := t.NamespaceTolerances(alive), p.next.NamespaceTolerances(alive), after.NamespaceTolerances(alive)
	for i := range was { // they are of the same namespaces
		p.Namespaces = append(p.Namespaces, NamespacePlan{Before: was[i], During: on[i].worst(&is[i]), After: is[i]})
	}
}

// stops tells which buckets do not move, or not work, while these are dead.
func (p *Plan) stops(t *Topology, dead func(unkai.Seat) bool) {
	for b := range t.ReplicaSets {
		s := &p.next.ReplicaSets[b]
		if p.next.spareOf(s.Replicas, dead) >= 0 && (len(s.Joining) == 0 || p.next.arrives(s.Replicas, s.Joining, dead)) {
			continue
		}
		if len(s.Joining) > 0 {
			p.WaitingBuckets++
		}
		if t.spareOf(t.ReplicaSets[b].Replicas, dead) >= 0 {
			p.BlockedBuckets++
		}
	}
}

// uneven is how far, as a part of its ideal, a node's share may be from it.
const uneven = 0.05

// UnevenNodes are the nodes whose share will be further from what their weight asks for than it
// should be: because replicas have to be in different zones, or not all is where it belongs.
func (p *Plan) UnevenNodes() (out []NodeChange) {
	for _, s := range p.Nodes {
		if far := math.Abs(float64(s.ReplicasAfter) - s.IdealAfter); far > 1 && far > uneven*s.IdealAfter {
			out = append(out, s)
		}
	}
	return out
}

// MigrationSize is how much moves.
type MigrationSize struct {
	Buckets  int   `json:"buckets"`
	Replicas int   `json:"replicas"` // of these buckets, that others had not held
	Bytes    int64 `json:"bytes"`
}

func (a *MigrationSize) add(s *ReplicaSet, b unkai.Bucket, size func(unkai.Bucket) int64) {
	fresh := len(without(s.Joining, s.Replicas))
	a.Buckets++
	a.Replicas += fresh
	if size != nil {
		a.Bytes += int64(fresh) * size(b)
	}
}

// PickSender is which of a bucket's present replicas brings it to those who join it: the
// first that is there. The others only look whether something is left to bring. False:
// none is there.
func PickSender[M any](present []M, there func(M) bool) (sender M, ok bool) {
	if i := slices.IndexFunc(present, there); i >= 0 {
		return present[i], true
	}
	return sender, false
}

// Transfer is what one node brings to another. From is 0 where nobody who holds it is alive.
type Transfer struct {
	From, To unkai.NodeID
	Size     MigrationSize
}

// flows is who brings how much to whom of what is on its way, and how much that is in all.
func (t *Topology) flows(size func(unkai.Bucket) int64, dead func(unkai.Seat) bool) (list []Transfer, all MigrationSize) {
	for b := range t.ReplicaSets {
		s := &t.ReplicaSets[b]
		if len(s.Joining) == 0 {
			continue
		}
		bucket := unkai.Bucket(b)
		all.add(s, bucket, size)
		seat, _ := PickSender(s.Replicas, func(s unkai.Seat) bool { return !dead(s) })
		from, _ := t.NodeBySeat(seat)
		for _, seat := range without(s.Joining, s.Replicas) {
			to, _ := t.NodeBySeat(seat)
			i := slices.IndexFunc(list, func(f Transfer) bool { return f.From == from.ID && f.To == to.ID })
			if i < 0 {
				i = len(list)
				list = append(list, Transfer{From: from.ID, To: to.ID})
			}
			a := &list[i].Size
			a.Buckets, a.Replicas = a.Buckets+1, a.Replicas+1
			if size != nil {
				a.Bytes += size(bucket)
			}
		}
	}
	slices.SortFunc(list, func(a, b Transfer) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	return list, all
}

// EstimateBasis is by what it is known how long a job takes.
type EstimateBasis string

// The paces.
const (
	EstimateUnknown      EstimateBasis = ""
	EstimateFromThrottle EstimateBasis = "throttle" // who brings most brings it at the throttle
	EstimateFromLastJob  EstimateBasis = "last"     // as the last job that had none
)

// telling is how many bytes a job must have moved to tell how fast the next one will be.
const telling = 1 << 20

// LastTransferRate is how many bytes in a second the last job that nobody throttled has moved; 0: no
// job can tell.
func (t *Topology) LastTransferRate() float64 {
	for i := len(t.JobHistory) - 1; i >= 0; i-- {
		if j := &t.JobHistory[i]; !j.Throttled && j.Migrated.Bytes >= telling && j.ActiveMillis() > 0 {
			return float64(j.Migrated.Bytes) / float64(j.ActiveMillis()) * 1000
		}
	}
	return 0
}

// lasts says how long it takes, in milliseconds, and by what that is known.
func (t *Topology) lasts(flows []Transfer) (int64, EstimateBasis) {
	brings := map[unkai.NodeID]int64{} // of which only the most counts
	all, most := int64(0), int64(0)
	for _, f := range flows {
		brings[f.From] += f.Size.Bytes
		all, most = all+f.Size.Bytes, max(most, brings[f.From])
	}
	speed := t.LastTransferRate()
	switch {
	case most == 0:
		return 0, EstimateUnknown
	case t.Throttle > 0:
		return int64(math.Ceil(float64(most) / float64(t.Throttle) * 1000)), EstimateFromThrottle
	case speed > 0:
		return int64(math.Ceil(float64(all) / speed * 1000)), EstimateFromLastJob
	}
	return 0, EstimateUnknown
}
