package coordinator

import (
	"context"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/core/round"
)

// lastCounter is the highest counter of a ballot that this node may send. An accept also promises the ballot one
// stride later, which must not exceed register.MaxCounter.
const lastCounter = register.MaxCounter - kv.Stride

// reservation persists an upper bound on the ballot counters in use, so that a restarted node never
// repeats one.
//
// The bound also lets the local replica keep promises in memory. After a restart, the replica treats all
// ballots up to the bound as promised for keys without a value. The reservation therefore grows with the ballots of
// other coordinators too (IsReserved).
type reservation struct {
	upTo    atomic.Uint64 // The persisted bound; changes only under mu
	mu      sync.Mutex
	persist func(uint64) error
}

// reserveStep is the number of counters reserved at a time. A hot key rarely waits for the disk, and
// the counters last for millions of restarts.
const reserveStep = 1 << 16 * kv.Stride

// reserveBallot extends the reservation if it does not cover b's counter.
func (r *reservation) reserveBallot(b kv.Ballot) error {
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

// ReserveBallot persists that ballot b may have been used.
func (c *Coordinator) ReserveBallot(b kv.Ballot) error { return c.reserved.reserveBallot(b) }

// BallotsUsed returns the fraction of the ballot counters that this node has reserved. At 1, it
// stores no more values. The counters above round.MaxValueCounter remain for reads and deletes.
func (c *Coordinator) BallotsUsed() float64 {
	return min(float64(c.reserved.upTo.Load())/round.MaxValueCounter, 1)
}

// IsReserved reports whether the persisted reservation covers a ballot. If not, it asks RunReservations to
// extend it. It does not ask above register.MaxSharedCounter, three quarters of MaxCounter, so that a node that is
// running out of ballots does not use up this node's.
func (c *Coordinator) IsReserved(b kv.Ballot) bool {
	if b.Counter() <= c.reserved.upTo.Load() {
		return true
	}
	if b.Counter() <= register.MaxSharedCounter {
		select {
		case c.wantedBallots <- b:
		default:
		}
	}
	return false
}

// RunReservations extends the reservation for the ballots of other coordinators until ctx ends.
func (c *Coordinator) RunReservations(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case b := <-c.wantedBallots:
			_ = c.reserved.reserveBallot(b) // After a failure, the replica keeps writing its promises to the store
		}
	}
}
