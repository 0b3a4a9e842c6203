// Package follow copies a running Redis into a cluster, and keeps copying its changes until a cutover.
//
// The source names each key that changes ([redis.Tracker]), and the follower then copies that key's current state.
// The order of the changes therefore does not matter. When names may be lost, as after a flush or a lost connection,
// the follower scans the whole source again.
//
// # Terms
//
//   - The ledger holds the version of each key that the follower has stored, or that the operator has handed over
//     to it (plan.go).
//   - A scan reads every key of the source (scan.go). An audit compares a listing of the cluster with the ledger
//     (audit.go). The audit after a scan deletes the keys that the scan has not seen. Further audits run slowly,
//     to notice other writers.
//   - An extra key exists in a followed database of the cluster, but not in the ledger. A kept key has one of
//     Config.KeepPrefixes. It is neither extra nor in the ledger.
//
// # Invariants
//
//   - Every write is an add, or is conditional on the version in the ledger (writes.go). The follower therefore never
//     overwrites or deletes a client's write.
//   - A key differs between the two sides only if the tracker holds its name, or a scan or its audit is unfinished,
//     or a client has written it in the cluster, or it cannot be copied, or its namespace has evicted it or
//     shortened its TTL.
//   - No write is in flight between two steps, so the ledger is exact when a listing is read.
//
// One goroutine runs the steps. The loader's workers only append to Follower.outcomes.
package follow

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"unkai/internal/backup"
	"unkai/internal/base/wait"
	"unkai/internal/tools/migrate/ledger"
	"unkai/internal/tools/migrate/loader"
	"unkai/internal/tools/migrate/redis"
)

const (
	// roundInterval is the pause between two steps of a follower that has caught up. The changes of a busy key
	// within it cost one write.
	roundInterval     = 50 * time.Millisecond
	reconnectInterval = 250 * time.Millisecond
)

// Config configures a Follower.
type Config struct {
	Source redis.Source
	Target loader.Config
	// KeepPrefixes are the prefixes of other applications' keys in the cluster. The follower never writes such a key.
	KeepPrefixes []string
	Limiter      *backup.RateLimiter
	// QuietPeriod is how long the source must accept no write before a cutover succeeds.
	QuietPeriod time.Duration
	// Confirm returns an error unless the operator accepts a plan.
	Confirm func(context.Context, *Plan) error
}

// Follower makes a cluster equal to a Redis. Only Status is safe for concurrent use.
type Follower struct {
	cfg     Config
	to      *loader.Loader
	ledger  *ledger.Ledger
	source  *redis.Client // It and tracker are nil while the source is unreachable
	tracker *redis.Tracker

	activity      redis.Activity // From the latest round
	runID         string         // Of the server that the ledger describes
	usedDatabases map[int]bool   // Those in which the source or the ledger has had keys
	scan          scan
	audit         audit
	pending       map[string]*write // By stored key
	pendingBytes  int
	uncopied      map[keyID]redis.Key // The keys of the source that the cluster cannot hold
	sourceWrites  int64               // The tracked changes that were not expirations
	shortened     shortenedKey

	mu       sync.Mutex // Guards the following fields
	outcomes []loader.Outcome
	status   Status
}

// sourceError is a failure of the source or of the connection to it, after which the follower connects again.
type sourceError struct{ error }

func (e sourceError) Unwrap() error { return e.error }

// New connects to the cluster. Cancelling ctx interrupts the Follower.
func New(ctx context.Context, cfg Config) (*Follower, error) {
	f := &Follower{
		cfg:           cfg,
		ledger:        ledger.New(),
		usedDatabases: map[int]bool{},
		pending:       map[string]*write{},
		uncopied:      map[keyID]redis.Key{},
	}
	target := cfg.Target
	target.IsImport, target.Overwrite = true, false
	target.RetryTimeout = math.MaxInt64 // Status shows an outage, and a cutover has its own limit
	target.OnOutcome = func(o loader.Outcome) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.outcomes = append(f.outcomes, o)
	}
	var err error
	f.to, err = loader.New(ctx, target)
	return f, err
}

// Close frees the Follower's connections and files.
func (f *Follower) Close() {
	f.disconnect()
	_ = f.to.Close() // Run has returned any failure
	f.ledger.Close()
}

// Connect connects to the source, and starts to track its changes.
func (f *Follower) Connect(ctx context.Context) (err error) {
	source, err := redis.Connect(ctx, f.cfg.Source)
	if err != nil {
		return err
	}
	if err = source.CheckFollowable(); err == nil {
		f.activity, err = source.ReadActivity()
	}
	if err == nil {
		f.tracker, err = source.Track(ctx)
	}
	if err != nil {
		source.Close()
		return err
	}
	source.ClockOffset = f.to.Clock().Offset()
	f.source = source
	return nil
}

func (f *Follower) disconnect() {
	if f.source != nil {
		f.source.Close()
		f.tracker.Close()
		f.source, f.tracker = nil, nil
	}
}

// Run follows the source until cutover is closed, and then copies what is left. Connect must have succeeded.
// If Run returns nil, the two sides are equal apart from what Result reports, and Status.Extra and Status.Evicted.
func (f *Follower) Run(ctx context.Context, cutover <-chan struct{}) error {
	f.runID = f.source.RunID()
	if err := f.adoptExistingKeys(ctx); err != nil {
		return err
	}
	for {
		err := f.runSession(ctx, cutover)
		isSourceDown := errors.As(err, new(sourceError)) && !errors.Is(err, redis.ErrNotFollowable)
		if !isSourceDown || ctx.Err() != nil {
			return err
		}
		f.disconnect()
		f.updateStatus(func(s *Status) { s.Phase, s.Problem = Reconnecting, err })
		if err := wait.Sleep(ctx, reconnectInterval); err != nil {
			return err
		}
	}
}

// runSession uses one pair of connections to the source.
func (f *Follower) runSession(ctx context.Context, cutover <-chan struct{}) error {
	if f.source == nil {
		if err := f.Connect(ctx); err != nil {
			return sourceError{err}
		}
	}
	if err := f.checkRestart(ctx); err != nil {
		return err
	}
	f.startScan()
	for {
		select {
		case <-cutover:
			return f.cutOver(ctx)
		default:
		}
		if err := f.step(); err != nil {
			return err
		}
		if f.isCaughtUp() {
			if err := wait.Sleep(ctx, roundInterval); err != nil {
				return err
			}
		}
	}
}

// checkRestart asks the operator before it follows a server that has restarted without most of its keys. The
// cluster may then have their last copy.
func (f *Follower) checkRestart(ctx context.Context) error {
	if f.source.RunID() == f.runID {
		return nil
	}
	drop, err := f.findDrop()
	if err != nil {
		return err
	}
	if drop != nil {
		if err := f.cfg.Confirm(ctx, &Plan{Drop: drop, IsRestart: true}); err != nil {
			return err
		}
	}
	f.runID = f.source.RunID()
	return nil
}

func sum(counts map[int]int64) (total int64) {
	for _, n := range counts {
		total += n
	}
	return total
}

// isCaughtUp reports whether the tracker holds all differences that the source has caused.
func (f *Follower) isCaughtUp() bool { return !f.scan.isRunning() && !f.audit.isSweep }

// step copies the tracked changes, and then advances the scan or the audit. Alternating them keeps the tracker
// from overflowing during a long scan.
func (f *Follower) step() error {
	if err := f.copyChanges(); err != nil {
		return err
	}
	switch {
	case f.scan.isRunning():
		return f.advanceScan()
	case f.audit.isSweep:
		return f.advanceAudit(fullAuditPage)
	case time.Now().After(f.audit.resumeAt):
		return f.advanceAudit(slowAuditPage)
	}
	return nil
}

// copyChanges copies every change that the source has acknowledged before the call, or starts a scan that will.
func (f *Follower) copyChanges() error {
	start := time.Now()
	changes, err := f.tracker.Take()
	if err != nil {
		return sourceError{err}
	}
	activity, err := f.source.ReadActivity()
	if err == nil {
		err = f.source.CheckFollowable() // A failover makes it a replica
	}
	if err != nil {
		return sourceError{err}
	}
	if changes.All || activity.HasUntrackedWritesSince(f.activity) {
		f.startScan()
	}
	f.activity = activity
	if len(changes.Names) > 0 {
		if err := f.copyNamedKeys(changes.Names); err != nil {
			return err
		}
	}
	isCaughtUp := f.isCaughtUp()
	f.updateStatus(func(s *Status) {
		s.Problem = nil
		if isCaughtUp {
			s.Phase, s.CurrentAt = Following, start
		}
	})
	return nil
}

// copyNamedKeys copies the names in every database, because the tracker does not say which one has changed.
func (f *Follower) copyNamedKeys(names []string) error {
	counts, err := f.source.CountKeys()
	if err != nil {
		return sourceError{err}
	}
	for _, db := range f.source.Databases() {
		switch {
		case counts[db] > 0:
			err = f.copyKeys(db, names, true /* isTracked */)
		case f.usedDatabases[db]:
			for i := 0; i < len(names) && err == nil; i++ {
				key := redis.NewAbsentKey(db, names[i])
				err = f.copyKey(&key, true /* isTracked */)
			}
		}
		if err != nil {
			break
		}
	}
	return f.settleAfter(err)
}

func (f *Follower) copyKeys(db int, names []string, isTracked bool) error {
	for key, err := range f.source.ReadKeys(db, names) {
		if err != nil {
			return sourceError{fmt.Errorf("read database %d: %w", db, err)}
		}
		f.usedDatabases[db] = true
		if err := f.copyKey(key, isTracked); err != nil {
			return err
		}
	}
	return nil
}
