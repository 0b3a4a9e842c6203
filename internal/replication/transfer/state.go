package transfer

import (
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

// This file keeps the Migrator's progress, in memory only. A route's ChangedEpoch is the epoch in which the replica
// set last changed, so it identifies a migration. The other replicas stop waiting for the preferred sender if it
// cannot send for senderGracePeriod.

// bucketState is the Migrator's state of one bucket. Migrator.mu guards it.
type bucketState struct {
	sending bool // a goroutine is sending the bucket
	migration
}

// migration is this node's progress in one migration of a bucket. Only collectTasks replaces it,
// and never while the bucket is being sent, so a sender always updates its own migration.
type migration struct {
	startEpoch  kv.Epoch // the epoch in which the migration started
	transferred bool
	bytes       int64 // the size of the local copy once transferred, or unknownSize

	backoff      wait.Backoff
	retryAt      time.Time // the earliest start of the next attempt
	failingSince time.Time // the first failure; zero if there was none
	stuck        bool      // an attempt failed at least senderGracePeriod after the first failure
	behindSince  time.Time // when the preferred sender first reported an older topology
}

// migrationOf returns the progress of the bucket's migration that started in the given epoch. The
// result is zero if this node has not worked on that migration.
func (m *Migrator) migrationOf(b kv.Bucket, startEpoch kv.Epoch) migration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.states == nil || m.states[b].startEpoch != startEpoch {
		return migration{}
	}
	return m.states[b].migration
}

func (m *Migrator) markTransferred(b kv.Bucket, bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.states[b].transferred, m.states[b].bytes = true, bytes
}

// hasGracePeriodExpired reports whether senderGracePeriod has passed since start. The first call
// sets start.
func hasGracePeriodExpired(start *time.Time) bool {
	if start.IsZero() {
		*start = time.Now()
	}
	return time.Since(*start) >= senderGracePeriod
}
