// Package transfer copies buckets to the nodes that shall hold them, and deletes copies
// that are no longer needed.
package transfer

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/throttle"
	"unkai/internal/store"
	"unkai/internal/wait"
)

// Migrator sees, for every bucket on its way of which this node is a present
// replica, that what this node holds of each key, or something after it, is held
// durably by enough of the joining set; see docs/decisions/bucket-migration.md. When
// enough present replicas have (topology.Copied), the bucket can be switched.
// Set the fields, then Run.
type Migrator struct {
	*bucketrpc.Client
	// Buckets are those of this node's replica.
	Buckets LocalBuckets
	// StoreHint keeps the record of an always writable key for the replicas of its bucket.
	StoreHint func(b unkai.Bucket, at unkai.Epoch, e *store.Entry) error

	once    sync.Once
	changed wait.Signal    // the topology changed
	ended   wait.Signal    // a sender goroutine ended
	running sync.WaitGroup // the sender goroutines
	pace    throttle.RateLimiter

	mu      sync.Mutex
	states  []bucketState // by bucket; nil until the first pass
	sending int           // the number of buckets being sent
	// Since the last look: how many could not be sent, and why one could not.
	failures int
	last     error
	records  atomic.Int64
	packing  packing
	send     func(ctx context.Context, b unkai.Bucket, since unkai.Epoch) (int64, error) // nil: the real one
}

// LocalBuckets is what a Mover needs of a replica beside its records.
type LocalBuckets interface {
	// WaitForInFlight waits for what was admitted under an earlier topology.
	WaitForInFlight()
	// Drop forgets a bucket that the node does not hold.
	Drop(b unkai.Bucket) error
}

const (
	// atOnce is how many buckets all nodes together send at once: one waits for the
	// joining replica's disk while others are read. A node answers few more questions.
	atOnce = 48
	// turn is after what time it is looked whether another replica has sent its
	// buckets, at first; later less and less often, but not after more than longTurn.
	turn     = 20 * time.Millisecond
	longTurn = 160 * time.Millisecond
	// look is how often it looks for what failed before, and after what time that is tried
	// again at the latest: the first time after a turn, and then later and later.
	look = time.Second
	// lookIdle is how often it looks when there is nothing to be done that it knows of.
	lookIdle = 10 * look
	// lenience is for how long a replica that is to send a bucket is left to it though it
	// cannot yet: mostly it, or one that joins, has only not heard that the bucket is on
	// its way, and then who sends what would be left to chance.
	lenience = time.Second
)

func (m *Migrator) init() {
	m.once.Do(func() { m.changed, m.ended = wait.NewSignal(), wait.NewSignal() })
}

// NotifyChange tells of a new topology. It does not block.
func (m *Migrator) NotifyChange() {
	m.init()
	m.changed.Notify()
}

// TransferredRecords is how many records were sent, or had a round, since the start.
func (m *Migrator) TransferredRecords() int64 { return m.records.Load() }

// notCounted is for the bytes of a bucket that this node found to be there already, when
// it looked after another one had sent it.
const notCounted = -1

// TransferredBuckets are the buckets on their way that this node has transferred, under the
// epoch in which they set out, and the bytes that it holds of each; less than none:
// it has not counted them.
func (m *Migrator) TransferredBuckets() (buckets []unkai.Bucket, bytes []int64) {
	top := m.Topology()
	for b := range top.Buckets {
		bucket := unkai.Bucket(b)
		r := top.Route(bucket)
		if !r.Joining {
			continue
		}
		if s := m.migrationOf(bucket, r.ChangedEpoch); s.transferred {
			buckets, bytes = append(buckets, bucket), append(bytes, s.bytes)
		}
	}
	return buckets, bytes
}

// transferBucket sends one bucket that has set out in an epoch.
func (m *Migrator) transferBucket(ctx context.Context, b unkai.Bucket, since unkai.Epoch) (bytes int64, err error) {
	top := m.Topology()
	route := top.Route(b)
	if _, err := m.allowed(b, since); err != nil {
		return 0, err
	}
	if route.ChangedEpoch != since || !slices.Contains(route.CurrentReplicas(), m.Self) {
		return 0, errStopped
	}
	allowed := func() (int64, error) { return m.allowed(b, since) }
	c := &sender{
		Migrator: m, b: b, route: route, skip: m.skip(), allowed: allowed,
		spend: func(ctx context.Context, n int) error {
			// What is not sent is spared, or nothing would be for a while when the job goes on.
			if err := m.WaitForThrottle(ctx, n); err != nil {
				m.Throttle.Refund(n)
				return err
			}
			err := m.pace.Wait(ctx, n, allowed)
			if err != nil {
				m.pace.Refund(n)
			}
			return err
		},
	}
	if err = c.transfer(ctx); err == nil {
		err = c.sendPurgedUpTo(ctx)
	}
	if err == nil {
		err = c.sendWatermark(ctx)
	}
	m.records.Add(c.moved)
	return c.bytes, err
}

// skip is how many bits of a hash tell the bucket.
func (m *Migrator) skip() uint { return uint(bits.TrailingZeros(uint(m.Topology().Buckets))) }

// IsPending reports whether this node has a bucket to send and has not tried in vain for long.
func (m *Migrator) IsPending(b unkai.Bucket) bool {
	r := m.Topology().Route(b)
	if !r.Joining || !slices.Contains(r.CurrentReplicas(), m.Self) {
		return false
	}
	s := m.migrationOf(b, r.ChangedEpoch)
	return !s.transferred && !s.stuck
}

// errStopped: the bucket is to stay where it is, for now.
var errStopped = errors.New("the job is paused or the bucket is no longer migrating")

// allowed is how many bytes in a second may be sent, 0 for any number; or an
// error when the bucket is not to be sent now.
func (m *Migrator) allowed(b unkai.Bucket, since unkai.Epoch) (int64, error) {
	top := m.Topology()
	if r := top.Route(b); !r.Joining || r.ChangedEpoch != since || top.Job != nil && top.Job.Paused {
		return 0, errStopped
	}
	return top.Throttle, nil
}

// forget drops the buckets that this node held under an earlier topology, or
// may have held before it was started, and holds no more.
func (m *Migrator) forget(ctx context.Context, top *topology.Topology) {
	m.mu.Lock()
	if m.states == nil {
		m.states = make([]bucketState, top.Buckets)
	}
	m.mu.Unlock()
	if top.HasNamespaces() {
		m.Buckets.WaitForInFlight() // what was taken before is handed over, too
	}
	for b := range top.Buckets {
		r := top.Route(unkai.Bucket(b))
		// The epoch, since the node may have held it under one that was not seen here.
		if slices.Contains(r.Members, m.Self) || m.states[b].droppedEpoch == r.ChangedEpoch {
			continue
		}
		var err error
		if top.HasNamespaces() && m.StoreHint != nil {
			err = m.handOver(ctx, unkai.Bucket(b), r)
		}
		if err == nil {
			err = m.Buckets.Drop(unkai.Bucket(b))
		}
		if err != nil {
			m.Log.Warn("failed to drop a bucket that moved to other nodes; retrying", "bucket", b, "err", err)
			continue
		}
		m.mu.Lock()
		m.states[b].droppedEpoch = r.ChangedEpoch
		m.mu.Unlock()
	}
}

// forgotten reports whether this node has nothing left to forget, and nothing is on its way: then
// only a new topology brings something to do.
func (m *Migrator) forgotten() bool {
	top := m.Topology()
	m.mu.Lock()
	defer m.mu.Unlock()
	for b := range top.Buckets {
		r := top.Route(unkai.Bucket(b))
		if r.Joining || !slices.Contains(r.Members, m.Self) && m.states[b].droppedEpoch != r.ChangedEpoch {
			return false
		}
	}
	return m.states != nil
}

// DroppedBuckets are the buckets of which this node had something left to forget, and
// has.
func (m *Migrator) DroppedBuckets() (out []unkai.Bucket) {
	top := m.Topology()
	self, ok := top.Node(m.Self)
	if !ok {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.states == nil {
		return nil
	}
	for _, b := range top.PendingDeletes(self.Seat) {
		if m.states[b].droppedEpoch == top.Route(b).ChangedEpoch {
			out = append(out, b)
		}
	}
	return out
}
