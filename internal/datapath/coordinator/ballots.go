package coordinator

import (
	"errors"
	"math/bits"
	"sync"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/invariants"
	"unkai/internal/core/register"
)

// ownedKey is a cache entry for a key that this coordinator has recently changed. The stripe's lock
// guards the entries.
type ownedKey struct {
	hash   uint64
	ballot unkai.Ballot // Of the last value that this coordinator got chosen, or 0
	// lineage describes the last value proposed for the key, even if it was not chosen.
	lineage register.Lineage
}

const ownedPerStripe = 32

func (s *stripe) slotFor(hash uint64) *ownedKey {
	if s.ownedKeys == nil {
		s.ownedKeys = new([ownedPerStripe]ownedKey)
	}
	return &s.ownedKeys[bits.RotateLeft64(hash, 24)%ownedPerStripe]
}

// recordChosen records that ballot b was chosen. The caller holds the stripe's lock.
func (s *stripe) recordChosen(hash uint64, b unkai.Ballot, l register.Lineage) {
	*s.slotFor(hash) = ownedKey{hash, b, l}
}

// recordLineage records the lineage of a value that is about to be proposed. The caller holds the
// stripe's lock.
func (s *stripe) recordLineage(hash uint64, l register.Lineage) {
	o := s.slotFor(hash)
	if o.hash != hash {
		*o = ownedKey{hash: hash}
	}
	o.lineage = l
}

func (s *stripe) lineageOf(hash uint64) register.Lineage {
	if s.ownedKeys == nil {
		return register.Lineage{}
	}
	if o := s.slotFor(hash); o.hash == hash {
		return o.lineage
	}
	return register.Lineage{}
}

// clearOwnership drops the key's piggybacked promise. It also raises minCounter to b's counter,
// because the local replica may have no record that b was used.
func (s *stripe) clearOwnership(hash uint64, b unkai.Ballot) {
	if o := s.slotFor(hash); o.hash == hash {
		o.ballot = 0
	}
	s.minCounter = max(s.minCounter, b.Counter())
	s.failedCounter = max(s.failedCounter, b.Counter())
}

// ownsKey reports whether the local replica holds the value that this coordinator last got chosen,
// with the piggybacked promise intact and unused. The caller holds the lock of s.
//
// A key needs no cache entry for that. If this process proposed the local value, and no proposal in
// the stripe has failed at that ballot or above, then the value was chosen and is the key's last.
func (c *Coordinator) ownsKey(s *stripe, r *round, local register.State) bool {
	b := local.Accepted
	if b.Seat() != r.proposer.Seat || local.Epoch != r.route.Epoch || local.Promised != b.Heir() {
		return false
	}
	if b.Counter() <= c.peerCounter(r.call.Bucket) { // Another replica may have promised more
		return false
	}
	neverFailed := b.Counter() > max(s.failedCounter, c.cfg.MinCounter)
	o := s.slotFor(r.hash)
	if o.hash != r.hash {
		return neverFailed
	}
	if invariants.Enabled && neverFailed && o.ballot != 0 && o.ballot != b {
		invariants.Fail("the local replica has key %q at ballot %v, but has accepted %v", r.key, b, o.ballot)
	}
	return o.ballot == b
}

// mayHaveRival reports whether another node may coordinate the round's key despite the handover. Nodes do
// not wait for a slow node's permit, and earlier releases request none. Such a release may be active if it
// precedes this node or has proposed the local record. A blind write is safe either way, but a rival could
// leave it in doubt.
func (c *Coordinator) mayHaveRival(r *round) bool {
	if !r.isPrimary && !c.isCoordinator(r.key, &r.placement) || r.turn.IsContested() || c.isSlow(c.cfg.Self) {
		return true
	}
	rec := &r.call.Found.Record
	last := max(rec.Ballot, rec.Promise)
	if last == 0 || last.Seat() == r.proposer.Seat {
		return false
	}
	for _, id := range r.route.Members {
		if n, ok := r.top.Node(id); ok && n.Seat == last.Seat() {
			return c.isAlive(id) && !c.isSlow(id)
		}
	}
	return true
}

// countersToUse returns how far a round that needs no prepare advances the key's counter. Each task
// needs one counter for its CAS unique.
func (r *round) countersToUse() uint64 {
	if r.hasSingleReplica() || r.top.SupportsBallotRanges() {
		return r.countTasks()
	}
	return unkai.Stride
}

const (
	// lastCounter leaves space for the piggybacked promise.
	lastCounter = register.MaxCounter - unkai.Stride
	// maxValueCounter leaves a billion strides for reads and deletes.
	maxValueCounter = register.MaxCounter - 1<<40
)

// errOutOfBallots makes the router try the key's other coordinators, whose counters may be lower.
var errOutOfBallots = WrapTooFewReplicas(errors.New("the ballot counter is used up; restore a backup into a new cluster"))

func (r *round) isOutOfBallots() bool {
	return r.storesValue && r.proposer.Ballot.Counter() > maxValueCounter
}

// BallotsUsed returns the fraction of the ballot counters that this node has reserved. At 1, it
// stores no more values.
func (c *Coordinator) BallotsUsed() float64 {
	return min(float64(c.reserved.upTo.Load())/maxValueCounter, 1)
}

// reservation persists an upper bound on the ballot counters in use, so that a restarted node never
// repeats one.
type reservation struct {
	upTo    atomic.Uint64
	mu      sync.Mutex
	persist func(uint64) error
}

// reserveStep is the number of counters reserved at a time. A hot key rarely waits for the disk, and
// the counters last for millions of restarts.
const reserveStep = 1 << 16 * unkai.Stride

// reserveBallot extends the reservation if it does not cover b's counter.
func (r *reservation) reserveBallot(b unkai.Ballot) error {
	if b.Counter() > lastCounter {
		return errOutOfBallots
	}
	if b.Counter() <= r.upTo.Load() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if b.Counter() <= r.upTo.Load() {
		return nil
	}
	next := b.Counter() + reserveStep
	if err := r.persist(next); err != nil {
		return err
	}
	r.upTo.Store(next)
	return nil
}
