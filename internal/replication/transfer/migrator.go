package transfer

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/throttle"
)

// Migrator transfers the migrating buckets of which this node is a current replica, and drops the
// buckets that the node no longer stores. Set the exported fields, then call Run.
//
// The Migrator copies the local records to the joining set (sender.go). The leader of the managers polls
// TransferredBuckets, and switches reads to the joining set once enough replicas have finished. It polls
// DroppedBuckets in the same way. A pass is one iteration of Run (scheduler.go).
type Migrator struct {
	*bucketrpc.Client
	// Buckets is the local replica.
	Buckets LocalBuckets
	// Hints keeps the always-writable records of dropped buckets. It may be nil if there are none.
	Hints HintStore
	// RecordHintLoss, if set, is called before a bucket with unreadable always-writable records is dropped.
	RecordHintLoss func(reason string) error
	// MayDrop, if set, reports whether the former copy of a bucket may be dropped now. That copy may be the last
	// one while the bucket's replicas are down.
	MayDrop func(top *topology.Topology, b kv.Bucket) bool

	once    sync.Once
	changed wait.Signal          // the topology changed
	ended   wait.Signal          // a sender goroutine ended
	running sync.WaitGroup       // the sender goroutines
	limiter throttle.RateLimiter // enforces the job's throttle

	mu      sync.Mutex    // guards the fields in this block
	states  []bucketState // by bucket; nil until the first pass
	sending int           // the number of buckets being sent
	// The number of failed transfers and the last error since logFailures last ran.
	failures int
	lastErr  error

	records    atomic.Int64 // see TransferredRecords
	movedBytes atomic.Int64 // see TransferredBytes
	// Replaces transferBucket if set.
	testTransfer func(ctx context.Context, b kv.Bucket, startEpoch kv.Epoch) (int64, error)
}

// LocalBuckets is the part of the local replica that manages whole buckets.
type LocalBuckets interface {
	// WaitForInFlight waits for the requests that were admitted under an earlier topology.
	WaitForInFlight()
	// HasFormerCopy and Drop are the methods of replica.Local.
	HasFormerCopy(b kv.Bucket) bool
	Drop(b kv.Bucket, changed kv.Epoch) error
}

const (
	// maxClusterTransfers is the number of buckets that all nodes together send concurrently, so
	// that some are read while others wait for the receiver's disk. A receiver cannot serve many
	// more requests at a time.
	maxClusterTransfers = 48
	// A node multiplies its part of maxClusterTransfers if the replicas are distant, up to maxNodeTransfers.
	// Client.ReserveWindow then limits the bytes in flight.
	maxNodeTransfers = 64
	// While transfers are running here or on another replica, the interval between passes doubles
	// from minPollInterval to maxPollInterval.
	// A short transfer is then noticed quickly, and a long one costs about six passes per second.
	minPollInterval = 20 * time.Millisecond
	maxPollInterval = 160 * time.Millisecond
	// maxRetryInterval caps the backoff after a failure, which starts at minPollInterval.
	// A transfer therefore resumes soon after its receiver returns.
	maxRetryInterval = time.Second
	// idlePollInterval is the interval between passes when there is no known work.
	// It can be long, because NotifyChange ends the wait.
	idlePollInterval = 10 * maxRetryInterval
	// senderGracePeriod is how long other replicas wait for a preferred sender that cannot send
	// yet. Usually the sender or a receiver has just not seen the new topology. Without the wait,
	// the choice of sender would be random.
	senderGracePeriod = time.Second
)

func (m *Migrator) init() {
	m.once.Do(func() { m.changed, m.ended = wait.NewSignal(), wait.NewSignal() })
}

// NotifyChange signals that the topology has changed. It does not block.
func (m *Migrator) NotifyChange() {
	m.init()
	m.changed.Notify()
}

// TransferredRecords returns the number of records sent, or replicated by a CASPaxos round, since
// startup.
func (m *Migrator) TransferredRecords() int64 { return m.records.Load() }

// TransferredBytes returns the size of the keys and values that successful transfers have sent
// since startup.
func (m *Migrator) TransferredBytes() int64 { return m.movedBytes.Load() }

// unknownSize is the size reported for a bucket that this node did not measure, usually because
// another replica had already sent it.
const unknownSize = -1

// TransferredBuckets returns the buckets that this node has transferred in their current migration,
// and the local size of each. A negative size means unknown.
func (m *Migrator) TransferredBuckets() (buckets []kv.Bucket, bytes []int64) {
	top := m.Topology()
	for b := range top.Buckets {
		bucket := kv.Bucket(b)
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

// transferBucket sends a bucket's records and bounds for the migration that started in startEpoch. It returns the
// size of the local copy.
func (m *Migrator) transferBucket(
	ctx context.Context, b kv.Bucket, startEpoch kv.Epoch,
) (bytes int64, err error) {
	top := m.Topology()
	route := top.Route(b)
	if _, err := m.jobRateLimit(b, startEpoch); err != nil {
		return 0, err
	}
	if route.ChangedEpoch != startEpoch || !slices.Contains(route.CurrentReplicas(), m.Self) {
		return 0, errStopped
	}
	rateLimit := func() (int64, error) { return m.jobRateLimit(b, startEpoch) }
	pacer := m.SelectThrottle(top.IsRebuildingBucket(b, m.isUp))
	s := &sender{
		Migrator: m, bucket: b, route: route, hashSkip: m.bucketBits(), rateLimit: rateLimit,
		waitForQuota: func(ctx context.Context, n int) error {
			// Refund bytes that are not sent, or they would delay the job when it resumes.
			if err := pacer.Wait(ctx, n); err != nil {
				pacer.Refund(n)
				return err
			}
			err := m.limiter.Wait(ctx, n, rateLimit)
			if err != nil {
				m.limiter.Refund(n)
			}
			return err
		},
	}
	if err = s.transferRecords(ctx); err == nil {
		err = s.sendBounds(ctx)
	}
	m.records.Add(s.recordsSent)
	if err == nil { // failed attempts must not look like progress
		m.movedBytes.Add(s.bytesSent)
	}
	return s.bytes, err
}

// transferBounds replaces transferBucket if the joining replicas already have the records. Their sender may have had
// lower bounds, or may have stopped before it sent them.
func (m *Migrator) transferBounds(ctx context.Context, b kv.Bucket, startEpoch kv.Epoch) (int64, error) {
	route := m.Topology().Route(b)
	if route.ChangedEpoch != startEpoch {
		return 0, errStopped
	}
	s := &sender{Migrator: m, bucket: b, route: route}
	return unknownSize, s.sendBounds(ctx)
}

// isUp reports whether a member of a route is this node or usable.
func (m *Migrator) isUp(id kv.NodeID) bool { return id == m.Self || m.Peers.Load().IsUsable(id) }

// bucketBits returns the number of hash bits that select the bucket.
func (m *Migrator) bucketBits() uint { return uint(bits.TrailingZeros(uint(m.Topology().Buckets))) }

// IsPending reports whether this node still has to send a bucket and has not been failing for
// senderGracePeriod. It returns false while this node waits for a nearer replica. That replica may
// run another release or measure other distances, and the two must not wait for each other.
func (m *Migrator) IsPending(b kv.Bucket) bool {
	top := m.Topology()
	r := top.Route(b)
	if !r.Joining || !slices.Contains(r.CurrentReplicas(), m.Self) {
		return false
	}
	if id, ok := m.findNearSender(&top.View, r); ok && id != m.Self {
		return false
	}
	s := m.migrationOf(b, r.ChangedEpoch)
	return !s.transferred && !s.stuck
}

var errStopped = errors.New("the job is paused or the bucket is no longer migrating")

// jobRateLimit returns the job's throttle in bytes per second, or 0 for no limit. It returns
// errStopped if the bucket must not be sent now.
func (m *Migrator) jobRateLimit(b kv.Bucket, startEpoch kv.Epoch) (int64, error) {
	top := m.Topology()
	if r := top.Route(b); !r.Joining || r.ChangedEpoch != startEpoch || isJobPaused(top) {
		return 0, errStopped
	}
	return top.Throttle, nil
}

func isJobPaused(top *topology.Topology) bool { return top.Job != nil && top.Job.Paused }

// isIdle reports whether no bucket has a joining set or is waiting to be dropped. Only a topology change can
// then create work.
func (m *Migrator) isIdle() bool {
	top := m.Topology()
	for b := range top.Buckets {
		if top.Route(kv.Bucket(b)).Joining || m.Buckets.HasFormerCopy(kv.Bucket(b)) {
			return false
		}
	}
	return true
}
