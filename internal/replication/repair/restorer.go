package repair

import (
	"context"
	"log/slog"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// Restorer replaces this node's corrupt records with the data of the other replicas. It first asks the managers for
// a new epoch of their buckets, which voids the promises that the corrupt records held. It then replicates each
// key. See docs/decisions/recovery.md. Set the exported fields, then call Run.
type Restorer struct {
	Self     kv.NodeID
	Topology func() *topology.Placement
	Replica  *replica.Local
	// EnsureReplicated runs a CASPaxos round for a strong key and returns the ballot that was
	// promised. For an always-writable key, it merges the replicas' records and returns 0.
	EnsureReplicated func(key []byte) (kv.Ballot, error)
	// RenewEpochs asks the managers to give buckets a new epoch.
	RenewEpochs func(ctx context.Context, r []topology.EpochRenewal) error
	Log         *slog.Logger

	nextRenewal time.Time                       // the earliest time to request a new epoch
	pause       time.Duration                   // the current backoff between renewals
	restored    int64                           // Replica.Corrupt.RestoredCount at the last renewal
	cursor      int                             // index of the next corrupt key to restore
	migrations  map[kv.Bucket]observedMigration // as of the last step
	warned      bool                            // the error about too many corrupt records has been logged
}

const (
	// restoreInterval is how often Run checks for known corrupt records.
	restoreInterval = time.Second
	// renewalDelay precedes the first renewal, so that one new epoch covers the corrupt records
	// that are found together.
	renewalDelay = 2 * time.Second
	// Further renewals back off exponentially while they restore nothing, so that a failing disk does
	// not keep the managers busy.
	minRenewalBackoff = 10 * time.Second
	maxRenewalBackoff = 10 * time.Minute
	// migrationTimeout is how long to wait for a migration that other replicas can complete. A
	// renewal would roll it back, and its completion starts a new epoch anyway. The wait is limited
	// because the other replicas may be corrupt too.
	migrationTimeout = time.Minute
	// maxRestoreTime limits the rounds of one step. The next step continues at the cursor.
	// A bucket with many corrupt records would otherwise keep the step on an outdated topology.
	maxRestoreTime = time.Second
)

// observedMigration is the migration of a bucket that has a corrupt record.
type observedMigration struct {
	startEpoch kv.Epoch
	firstSeen  time.Time
}

// Run restores corrupt records until the context ends.
func (r *Restorer) Run(ctx context.Context) {
	for range wait.Ticks(ctx.Done(), restoreInterval) {
		r.Step(ctx)
	}
}

// Step requests the epoch renewals that are due and restores the keys whose epoch has been renewed.
func (r *Restorer) Step(ctx context.Context) {
	corrupt := r.Replica.Corrupt.Keys()
	if len(corrupt) == 0 {
		r.nextRenewal = time.Time{}
		r.pause = 0
		r.cursor = 0
		r.migrations = nil
		return
	}
	if r.Replica.Corrupt.IsFull() && !r.warned {
		r.warned = true
		r.Log.Error("too many corrupt records to restore individually", "records", len(corrupt),
			"hint", "repair restores them in stages; check the disk, keep its files, and see docs/RECOVERY.md#records-are-corrupt")
	}
	top := r.Topology()
	var renewals []topology.EpochRenewal
	var ready []replica.CorruptKey
	migrations := map[kv.Bucket]observedMigration{}
	for _, ck := range corrupt {
		switch route := top.Route(ck.Bucket); {
		case len(route.Members) == 1: // there is no other copy
		case ck.Epoch < route.Epoch: // the epoch has advanced since the corruption was detected
			ready = append(ready, ck)
		case route.Joining && r.shouldWaitForMigration(top, ck.Bucket, migrations): // its completion starts a new epoch
		case len(renewals) == 0 || renewals[len(renewals)-1].Bucket != ck.Bucket:
			renewals = append(renewals, topology.EpochRenewal{Bucket: ck.Bucket, Epoch: ck.Epoch})
		}
	}
	r.migrations = migrations
	if len(renewals) > 0 {
		r.renewEpochsIfDue(ctx, renewals)
	}
	r.restoreKeys(ctx, &top.View, ready)
}

// shouldWaitForMigration reports whether the other replicas can be expected to complete a bucket's
// migration. It records the migration in migrations.
func (r *Restorer) shouldWaitForMigration(
	top *topology.Placement, b kv.Bucket, migrations map[kv.Bucket]observedMigration,
) bool {
	m, ok := r.migrations[b]
	if startEpoch := top.Route(b).ChangedEpoch; !ok || m.startEpoch != startEpoch {
		m = observedMigration{startEpoch, time.Now()}
	}
	migrations[b] = m
	return time.Since(m.firstSeen) < migrationTimeout && top.CanMigrateWithout(b, r.Self)
}

func (r *Restorer) renewEpochsIfDue(ctx context.Context, renewals []topology.EpochRenewal) {
	now := time.Now()
	if r.nextRenewal.IsZero() {
		r.nextRenewal = now.Add(renewalDelay)
	}
	if now.Before(r.nextRenewal) {
		return
	}
	if restored := r.Replica.Corrupt.RestoredCount(); restored > r.restored {
		r.restored, r.pause = restored, 0
	}
	r.pause = min(max(2*r.pause, minRenewalBackoff), maxRenewalBackoff)
	r.nextRenewal = now.Add(r.pause)
	if err := r.RenewEpochs(ctx, renewals); err != nil && ctx.Err() == nil {
		r.pause = 0 // an outage must not delay the restore after it
		r.nextRenewal = now.Add(minRenewalBackoff)
		r.Log.Warn("cannot restore corrupt records until the managers renew their buckets' epoch; retrying",
			"buckets", len(renewals), "err", err,
			"hint", "if this repeats, run 'unkai status' to check that a majority of the managers is reachable")
	}
}

// restoreKeys restores keys in round-robin order for at most maxRestoreTime.
func (r *Restorer) restoreKeys(ctx context.Context, top *topology.View, ready []replica.CorruptKey) {
	start := time.Now()
	for range ready {
		if ctx.Err() != nil || time.Since(start) > maxRestoreTime {
			return
		}
		ck := ready[r.cursor%len(ready)]
		r.cursor++
		if err := r.restoreKey(top, ck); err != nil {
			r.Log.Debug("cannot restore a corrupt record yet; retrying", "key", ck.Key, "err", err)
		}
	}
}

// restoreKey replicates a key, which usually overwrites the corrupt record. If the key has no value,
// or if only other replicas accepted the value, restoreKey writes an empty record instead.
func (r *Restorer) restoreKey(top *topology.View, ck replica.CorruptKey) error {
	key := []byte(ck.Key)
	promised, err := r.EnsureReplicated(key)
	if err != nil {
		return err
	}
	// ReplaceWithEmpty keeps a record that is no longer corrupt. The empty record holds the promise, so that a later
	// round does not conclude from this replica that the key never had a value.
	return r.Replica.ReplaceWithEmpty(ck, top.Space().Hash(key), top.Route(ck.Bucket).Epoch, promised)
}
