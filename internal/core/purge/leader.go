package purge

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Round is a watermark round: the watermark that every member of the cluster has promised for a bucket.
type Round struct {
	// Placement is the bucket's topology.View.PlacementEpoch.
	Placement kv.Epoch
	Watermark kv.Watermark
	Promisers Promisers
}

// Promisers identifies the processes that have promised. The zero value is the empty list.
type Promisers uint64

// With appends a process. Its ID must differ from that of every earlier process of its node.
func (p Promisers) With(node kv.NodeID, process uint64) Promisers {
	return Promisers(wire.Mix64(wire.Mix64(uint64(p)^uint64(node)) ^ process))
}

// Leader is the state of one bucket's watermark rounds. It is not persistent, and the zero value has no round.
type Leader struct {
	round      Round
	isCompared bool // Repair has found the replicas identical since the promises of round
	// confirmed is the watermark of the round before, if the promises of round have confirmed its comparison.
	confirmed kv.Watermark
}

// NeedsPromises reports whether the next watermark round can start.
func (l *Leader) NeedsPromises(placement kv.Epoch) bool {
	return l.round.Placement != placement || l.isCompared
}

// OnPromised starts a watermark round. The requests for its promises must have been sent after NeedsPromises
// returned true. OnPromised returns the watermark that the replicas may store now, or zero.
//
// A watermark needs two rounds, and the promises of each round confirm the comparison of the one before. The promises
// of round 3 therefore release the watermark of round 1.
func (l *Leader) OnPromised(next Round) (store kv.Watermark) {
	last := *l
	*l = Leader{round: next}
	if !last.isCompared || !next.confirms(last.round) {
		return kv.Watermark{}
	}
	l.confirmed = last.round.Watermark
	return last.confirmed
}

// confirms reports whether the promises of r have made the comparison of the round before durable.
func (r Round) confirms(last Round) bool {
	// A round with a lower watermark does not renew the promises of the last one.
	renews := r.Watermark.Max(last.Watermark) == r.Watermark
	return r.Placement == last.Placement && r.Promisers == last.Promisers && renews
}

// OnCompared records that repair has found all replicas identical. The comparison must have started after the last
// call of OnPromised. If the placement has changed since, the next round discards the result.
func (l *Leader) OnCompared() { l.isCompared = true }
