package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/telemetry/retries"
)

// This file decides when the Migrator sends which bucket. Each pass drops the buckets that this node no
// longer stores, and starts a goroutine for each migrating bucket that it has yet to send. Each current
// replica of a bucket tries to confirm its copy, but the preferred sender goes first (preferred_sender.go).
// Reads switch once enough of them have confirmed it (topology.Placement.IsCopied).

// Run transfers and drops buckets until the context ends.
func (m *Migrator) Run(ctx context.Context) {
	m.init()
	defer m.running.Wait()
	backoff := wait.Backoff{Min: 2 * minPollInterval, Max: maxRetryInterval}
	for ctx.Err() == nil {
		pending := m.runPass(ctx)
		interval := backoff.Next()
		switch failed, busy := m.logFailures(); {
		case pending || busy:
			interval = min(interval, maxPollInterval)
		case failed: // Retry after the backoff
		case m.isIdle():
			interval = idlePollInterval
		default:
			interval = maxRetryInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-m.changed:
			backoff.Reset()
		case <-time.After(interval):
		}
	}
}

// transferTask is a migrating bucket that this node has yet to send to its joining replicas.
type transferTask struct {
	bucket     kv.Bucket
	startEpoch kv.Epoch // identifies the migration
	rank       int      // see rankAsSender
	// needsOnlyBounds means that the joining replicas already have the records.
	needsOnlyBounds bool
}

// runPass drops unowned buckets and starts the transfers that can start now. It does not wait for
// them, because a receiver may be slow while other buckets start migrating. It reports whether some
// buckets are waiting for another replica to send them.
func (m *Migrator) runPass(ctx context.Context) (pending bool) {
	m.init()
	top := m.Topology()
	m.dropFormerCopies(ctx, top)
	m.Retries.Retain(retries.Migration, func(b int) bool {
		return !isJobPaused(top) && top.Route(kv.Bucket(b)).Joining
	})
	if isJobPaused(top) {
		return false
	}
	todo := m.collectTasks(&top.View)
	if len(todo) == 0 {
		return false
	}
	// Start with the buckets whose preferred sender is this node. The other replicas wait for
	// those, and then usually find nothing left to send.
	slices.SortStableFunc(todo, func(a, b transferTask) int { return a.rank - b.rank })
	m.Buckets.WaitForInFlight() // the scans must see the writes that an earlier topology admitted
	own := 0
	for own < len(todo) && todo[own].rank == 0 {
		own++
	}
	if !m.startTransfers(ctx, todo[:own]) {
		return false
	}
	others := todo[own:]
	if len(others) > 0 { // most of these wait for their preferred sender
		top = m.Topology()
		ready := m.skipPendingElsewhere(ctx, &top.View, others)
		pending = len(ready) < len(others)
		others = m.skipUpToDate(ctx, &top.View, ready)
	}
	m.startTransfers(ctx, others)
	return pending
}

// collectTasks returns the migrating buckets that are not transferred, being sent or in backoff. A
// transferred bucket is included again if a new replica is unreachable, because that replica misses
// client writes.
func (m *Migrator) collectTasks(top *topology.View) (todo []transferTask) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.states == nil {
		m.states = make([]bucketState, top.Buckets)
	}
	for b := range top.Buckets {
		bucket := kv.Bucket(b)
		r := top.Route(bucket)
		if !r.Joining || !slices.Contains(r.CurrentReplicas(), m.Self) {
			continue
		}
		s := &m.states[b]
		if s.sending {
			continue
		}
		if s.startEpoch != r.ChangedEpoch {
			s.migration = migration{
				startEpoch: r.ChangedEpoch, backoff: wait.Backoff{Min: minPollInterval, Max: maxRetryInterval},
			}
		}
		if time.Now().Before(s.retryAt) {
			continue
		}
		if m.hasUnreachableNewReplica(r) {
			s.transferred = false
		}
		if !s.transferred {
			todo = append(todo, transferTask{bucket: bucket, startEpoch: r.ChangedEpoch, rank: m.rankAsSender(top, r)})
		}
	}
	return todo
}

// startTransfers starts a goroutine for each task as slots become free. It returns false if the job
// is paused or the context has ended.
func (m *Migrator) startTransfers(ctx context.Context, todo []transferTask) bool {
	top := m.Topology()
	for _, task := range todo {
		if !m.acquireSlot(ctx, task.bucket) {
			return false
		}
		if latest := m.Topology(); latest != top {
			top = latest // other buckets have switched; this one may still be migrating
			m.dropFormerCopies(ctx, top)
		}
		if ctx.Err() != nil || isJobPaused(top) {
			m.releaseSlot(task.bucket)
			return false
		}
		m.running.Go(func() {
			defer m.releaseSlot(task.bucket)
			m.attemptTransfer(ctx, task)
		})
	}
	return true
}

// acquireSlot waits for a free transfer slot and marks the bucket as being sent. It returns false
// if the context ends first.
func (m *Migrator) acquireSlot(ctx context.Context, b kv.Bucket) bool {
	for {
		top := m.Topology()
		// The senders share maxClusterTransfers. A node gets more slots if the bucket's replicas are distant.
		senders := max(1, len(top.Nodes)-1)
		slots := max(2, maxClusterTransfers/senders) * m.DistanceFactor(top.Route(b).Members)
		m.mu.Lock()
		free := m.sending < min(slots, maxNodeTransfers)
		if free {
			m.states[b].sending = true
			m.sending++
		}
		m.mu.Unlock()
		if free {
			return true
		}
		if !m.ended.Wait(ctx.Done(), nil /* timer */) {
			return false
		}
	}
}

func (m *Migrator) releaseSlot(b kv.Bucket) {
	m.mu.Lock()
	m.states[b].sending = false
	m.sending--
	m.mu.Unlock()
	m.ended.Notify()
}

func (m *Migrator) attemptTransfer(ctx context.Context, task transferTask) {
	b, startEpoch := task.bucket, task.startEpoch
	send := m.transferBucket
	switch {
	case m.testTransfer != nil:
		send = m.testTransfer
	case task.needsOnlyBounds:
		send = m.transferBounds
	}
	bytes, err := send(ctx, b, startEpoch)
	if !errors.Is(err, errStopped) {
		m.Retries.Record(retries.Migration, int(b), err)
	}
	if err == nil {
		m.markTransferred(b, bytes)
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &m.states[b]
	s.retryAt = time.Now().Add(s.backoff.Next())
	s.stuck = hasGracePeriodExpired(&s.failingSince) // if so, other replicas stop waiting for this node
	m.failures++
	m.lastErr = fmt.Errorf("bucket %d: %w", b, err)
}

// logFailures logs the failures since the last call in one line, since there may be thousands. It
// reports whether there were any, and whether a transfer is running.
func (m *Migrator) logFailures() (failed, busy bool) {
	m.mu.Lock()
	n, lastErr := m.failures, m.lastErr
	m.failures, m.lastErr = 0, nil
	busy = m.sending > 0
	m.mu.Unlock()
	if n > 0 {
		m.Log.Debug("failed to send buckets to their new replicas; retrying", "buckets", n, "one", lastErr)
	}
	return n > 0, busy
}
