package topology

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"unkai/internal/core/kv"
)

// NodeLoad is a node's report of its storage use and connections. Only Node is set if the node did
// not respond.
type NodeLoad struct {
	Node  kv.NodeID `json:"-"`
	Alive bool      `json:"-"`
	Bytes int64     `json:"bytes"` // Logical size of keys and values
	// Used is the space that the store occupies and Limit is its maximum, or 0 if unknown. Full is
	// true if the node can take no more data, regardless of Limit.
	Used        int64       `json:"used"`
	Limit       int64       `json:"limit"`
	Full        bool        `json:"full,omitempty"`
	Clients     int64       `json:"connections"`
	Store       string      `json:"store"`          // "disk" or "memory"
	Sync        string      `json:"sync,omitempty"` // Fsync policy of a disk store
	Unreachable []kv.NodeID `json:"away,omitempty"` // Nodes that this node cannot reach
	// NoStore means that the node has lost its store and waits for other replicas to cover it.
	NoStore bool `json:"no_store,omitempty"`
}

// EmptyNodes returns the nodes that wait without a store.
func EmptyNodes(loads []NodeLoad) (ids []kv.NodeID) {
	for _, l := range loads {
		if l.NoStore {
			ids = append(ids, l.Node)
		}
	}
	return ids
}

// UnreachableNodes returns the nodes that did not respond.
func UnreachableNodes(loads []NodeLoad) (ids []kv.NodeID) {
	for _, l := range loads {
		if !l.Alive {
			ids = append(ids, l.Node)
		}
	}
	return ids
}

// Plan is the predicted effect of a Change (a dry run).
type Plan struct {
	Change
	Epoch     kv.Epoch      `json:"-"` // The topology that the plan is based on
	Size      MigrationSize // Total data to migrate
	Transfers []Transfer
	Nodes     []NodeChange // Sorted by ID
	// Tolerance counts failures of arbitrary nodes, and Zones those of entire zones.
	Tolerance ToleranceChange
	Zones     *ToleranceChange // Nil unless there are several zones
	// WaitingBuckets counts the buckets that cannot migrate until dead replicas or targets return.
	// BlockedBuckets counts those that are available now but would not be while migrating. They
	// stay queued while the nodes are known to be dead; see StartableBuckets.
	WaitingBuckets, BlockedBuckets int
	// Shortfall describes the buckets that the change leaves with too few replicas.
	Shortfall Shortfall
	// GivenUpBuckets counts the buckets that may lose acknowledged writes, because the change gives
	// up replicas that their quorum needs.
	GivenUpBuckets int
	// ExpectedMillis is the estimated duration, or 0 if unknown.
	ExpectedMillis int64
	EstimateBasis  EstimateBasis
	// NoSpace lists the nodes that lack the free space for the buckets they would receive.
	NoSpace []kv.NodeID

	next Topology // The result of Apply, in which the migrations have started
}

// Plan predicts the effect of c. It calls Apply, as StartJob does, so the prediction matches the
// job.
//
// Apply defers a bucket if a target has yet to delete its old copy, which may hold values that were never chosen.
// Plan then fails with ErrDeletePending, unless c gives up lost replicas.
func (t *Topology) Plan(c Change, loads []NodeLoad) (Plan, error) {
	next, err := t.Apply(c, UnreachableNodes(loads)...)
	if err != nil {
		return Plan{}, err
	}
	if next.deferredBuckets > 0 && !c.GiveUpLost { // Giving up can be the only way to clear a pending delete.
		return Plan{}, fmt.Errorf("topology: %d buckets cannot start migrating yet: %w",
			next.deferredBuckets, ErrDeletePending)
	}
	size := t.EstimateBucketSizes(loads)
	p := Plan{Change: c, Epoch: t.Epoch, next: next}
	isDead := func(seat kv.Seat) bool {
		n, ok := t.NodeBySeat(seat)
		return !ok || slices.ContainsFunc(loads, func(l NodeLoad) bool { return l.Node == n.ID && !l.Alive })
	}
	final := next.afterMigrations()
	p.computeTolerance(t, &final, loads)
	p.Shortfall = t.computeShortfall(c, &final)
	p.GivenUpBuckets = next.givenUpBuckets
	p.countBlockedBuckets(t, isDead)
	p.Transfers, p.Size = next.planTransfers(size, isDead)
	p.ExpectedMillis, p.EstimateBasis = next.estimateDuration(p.Transfers)
	p.computeNodeChanges(t, &final, loads, size)
	return p, nil
}

// Quorum returns the effective N, R and W after the change.
func (p *Plan) Quorum() (n, r, w int) { return p.next.Quorum() }

// afterMigrations returns the topology as it will be once all joining and queued sets have taken over.
func (t *Topology) afterMigrations() Topology {
	next := t.cloneNext()
	for b := range next.ReplicaSets {
		if s := &next.ReplicaSets[b]; len(s.Joining)+len(s.Queued) > 0 {
			*s = ReplicaSet{
				Epoch: next.Epoch, Replicas: slices.Concat(s.Joining, s.Queued), PendingDelete: s.PendingDelete,
			}
		}
	}
	return next
}

// ToleranceChange counts how many more nodes or zones can fail before, during and after a change while every
// bucket stays readable and writable.
type ToleranceChange struct{ Before, During, After int }

// computeTolerance sets the plan's fault tolerance. During the change, buckets are read first from
// their old sets and then from their new ones, so the tolerance is the minimum of both.
func (p *Plan) computeTolerance(t, final *Topology, loads []NodeLoad) {
	dead := UnreachableNodes(loads)
	alive := func(id kv.NodeID) bool { return !slices.Contains(dead, id) }
	before := t.Health(alive)
	during := p.next.Health(alive)
	after := final.Health(alive)
	var zones ToleranceChange
	p.Tolerance.Before, zones.Before = before.FaultTolerance()
	p.Tolerance.During, zones.During = during.FaultTolerance()
	p.Tolerance.After, zones.After = after.FaultTolerance()
	p.Tolerance.During = min(p.Tolerance.During, p.Tolerance.After)
	zones.During = min(zones.During, zones.After)
	if max(len(before.Zones), len(after.Zones)) > 1 {
		p.Zones = &zones
	}
}

// countBlockedBuckets sets WaitingBuckets and BlockedBuckets. t is the topology before the change.
// countSpareReplicas is negative for a set that lacks its read or write quorum.
func (p *Plan) countBlockedBuckets(t *Topology, isDead func(kv.Seat) bool) {
	for b := range t.ReplicaSets {
		s := &p.next.ReplicaSets[b]
		if p.next.countSpareReplicas(s.Replicas, isDead) >= 0 &&
			(len(s.Joining) == 0 || p.next.canFinishMigration(s.Replicas, s.Joining, isDead)) {
			continue
		}
		if len(s.Joining) > 0 {
			p.WaitingBuckets++
		}
		if t.countSpareReplicas(t.ReplicaSets[b].Replicas, isDead) >= 0 {
			p.BlockedBuckets++
		}
	}
}

// maxImbalance is the fraction by which a node's replica count may deviate from its ideal.
// It affects only what UnevenNodes reports, not the placement.
const maxImbalance = 0.05

// UnevenNodes returns the nodes whose replica count will deviate too far from what their weight
// implies, either because of zone constraints or because some buckets are misplaced.
func (p *Plan) UnevenNodes() (out []NodeChange) {
	for _, s := range p.Nodes {
		deviation := math.Abs(float64(s.ReplicasAfter) - s.IdealAfter)
		if deviation > 1 && deviation > maxImbalance*s.IdealAfter {
			out = append(out, s)
		}
	}
	return out
}

// MigrationSize is an amount of data to migrate.
type MigrationSize struct {
	Buckets  int   `json:"buckets"`
	Replicas int   `json:"replicas"` // New replicas of those buckets
	Bytes    int64 `json:"bytes"`
}

func (a *MigrationSize) addBucket(s *ReplicaSet, b kv.Bucket, size func(kv.Bucket) int64) {
	added := len(subtractSeats(s.Joining, s.Replicas))
	a.Buckets++
	a.Replicas += added
	if size != nil {
		a.Bytes += int64(added) * size(b)
	}
}

// PickSender returns the replica that copies a bucket to its new replicas: the first one that is
// up. It returns false if none is up. The other replicas copy only what is left afterwards. Between distant
// zones, package transfer prefers a sender in a receiver's zone, which a Plan does not predict.
func PickSender[M any](replicas []M, isUp func(M) bool) (sender M, ok bool) {
	if i := slices.IndexFunc(replicas, isUp); i >= 0 {
		return replicas[i], true
	}
	return sender, false
}

// Transfer is the data that one node sends to another. From is 0 if no replica of the data is
// alive.
type Transfer struct {
	From, To kv.NodeID
	Size     MigrationSize
}

// planTransfers returns the transfers that the joining sets require, and their total size.
func (p *Placement) planTransfers(
	size func(kv.Bucket) int64, isDead func(kv.Seat) bool,
) (transfers []Transfer, total MigrationSize) {
	for b := range p.ReplicaSets {
		s := &p.ReplicaSets[b]
		if len(s.Joining) == 0 {
			continue
		}
		bucket := kv.Bucket(b)
		total.addBucket(s, bucket, size)
		seat, _ := PickSender(s.Replicas, func(s kv.Seat) bool { return !isDead(s) })
		from, _ := p.NodeBySeat(seat)
		for _, seat := range subtractSeats(s.Joining, s.Replicas) {
			to, _ := p.NodeBySeat(seat)
			i := slices.IndexFunc(transfers, func(f Transfer) bool { return f.From == from.ID && f.To == to.ID })
			if i < 0 {
				i = len(transfers)
				transfers = append(transfers, Transfer{From: from.ID, To: to.ID})
			}
			a := &transfers[i].Size
			a.Buckets++
			a.Replicas++
			if size != nil {
				a.Bytes += size(bucket)
			}
		}
	}
	slices.SortFunc(transfers, func(a, b Transfer) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	return transfers, total
}

// EstimateBasis is the source of a job's duration estimate.
type EstimateBasis string

// The sources of an estimate.
const (
	EstimateUnknown      EstimateBasis = ""
	EstimateFromThrottle EstimateBasis = "throttle" // The busiest sender runs at the throttle rate
	EstimateFromLastJob  EstimateBasis = "last"     // The rate of the last unthrottled job
)

// minSampleBytes is the minimum amount of data from which a rate or ratio is estimated.
// Fixed overhead would dominate a smaller sample.
const minSampleBytes = 1 << 20

// LastTransferRate returns the bytes per second of the last unthrottled job that moved enough data
// to measure, or 0 if there is none.
func (t *JobTable) LastTransferRate() float64 {
	for i := len(t.JobHistory) - 1; i >= 0; i-- {
		if j := &t.JobHistory[i]; !j.Throttled && j.Migrated.Bytes >= minSampleBytes && j.ActiveMillis() > 0 {
			return float64(j.Migrated.Bytes) / float64(j.ActiveMillis()) * 1000
		}
	}
	return 0
}

// estimateDuration returns the expected duration of the transfers in milliseconds, and its basis.
func (t *JobTable) estimateDuration(transfers []Transfer) (int64, EstimateBasis) {
	bytesBySender := map[kv.NodeID]int64{} // Only the largest matters.
	total, maxBytes := int64(0), int64(0)
	for _, f := range transfers {
		bytesBySender[f.From] += f.Size.Bytes
		total += f.Size.Bytes
		maxBytes = max(maxBytes, bytesBySender[f.From])
	}
	rate := t.LastTransferRate()
	switch {
	case maxBytes == 0:
		return 0, EstimateUnknown
	case t.Throttle > 0:
		return int64(math.Ceil(float64(maxBytes) / float64(t.Throttle) * 1000)), EstimateFromThrottle
	case rate > 0:
		return int64(math.Ceil(float64(total) / rate * 1000)), EstimateFromLastJob
	}
	return 0, EstimateUnknown
}
