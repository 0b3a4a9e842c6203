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
//
//   - A round copies the keys that the source has named since the previous round. A step is a round, followed by some
//     pages of the scan or the audit.
//
//   - A scan reads every key of the source (scan.go). An audit compares a listing of the cluster with the ledger
//     (audit.go). The audit after a scan deletes the keys that the scan has not seen. Further audits run slowly,
//     to notice other writers.
//
//   - An extra key exists in a followed database of the cluster, but not in the ledger. A kept key has one of
//     Config.KeepPrefixes. It is neither extra nor in the ledger.
//
//   - An obstacle is a reason why a cutover would fail (obstacles.go).
//
// # Invariants
//
//   - The follower mirrors one run of one primary, and stops with [redis.ErrOtherRun] before it copies anything from
//     another. It cannot know from which run the cluster's keys have come before its start, so it changes those only
//     after the operator has confirmed it.
//   - Every write is an add, or is conditional on the version in the ledger (writes.go). The follower therefore never
//     overwrites or deletes a client's write.
//   - A key differs between the two sides only if the tracker holds its name, or a scan or its audit is unfinished,
//     or a client has written it in the cluster, or it cannot be copied, or its namespace has evicted it or
//     shortened its TTL.
//   - No write is in flight between two steps, so the ledger is exact when a listing is read.
//
// One goroutine runs the steps. The loader's workers only append to Follower.outcomes.
//
// # The source
//
// A run is one process of the source, with one role, replication ID and set of replicas. The follower reads INFO
// after it has read keys and before it copies them. The replicas count because Sentinel demotes the old primary
// last. A partitioned primary does not even notice that a replica has gone, so a cutover waits for an
// acknowledgment from each.
//
// A name does not include its database, so the follower reads it in each database that has keys. Two PINGs on the
// tracking connection show that the names of all acknowledged writes have arrived. That connection is a subscriber,
// so Redis limits its buffer if the follower stalls.
package follow

import (
	"context"
	"errors"
	"fmt"
	"maps"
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
	usedDatabases map[int]bool   // Those in which the source or the ledger has had keys
	scan          scan
	audit         audit
	found         Findings          // Of the latest complete audit
	pending       map[string]*write // By stored key
	pendingBytes  int
	uncopied      map[keyID]*uncopiedKey
	retryAt       time.Time    // Of the uncopied keys
	sourceWrites  int64        // The tracked changes that were not expirations
	shortened     shortenedKey // The key with the shortest TTL among those that a namespace has shortened
	cutoverAt     time.Time    // Zero before the cutover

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
		uncopied:      map[keyID]*uncopiedKey{},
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
	if f.activity, err = source.ReadActivity(); err == nil {
		f.tracker, err = source.Track(ctx)
	}
	if err != nil {
		source.Close()
		return err
	}
	source.ClockOffset, source.GatewayPrefix = f.to.Clock().Offset(), f.to.GatewayPrefix()
	f.source, f.cfg.Source.Run = source, source.Run()
	return nil
}

// SourceRun returns the ID of the run that the Follower mirrors. Connect must have succeeded.
func (f *Follower) SourceRun() string { return f.cfg.Source.Run }

func (f *Follower) disconnect() {
	if f.source != nil {
		f.source.Close()
		f.tracker.Close()
		f.source, f.tracker = nil, nil
	}
}

// Run follows the source until cutover is closed, and then copies what is left. Connect must have succeeded.
// If Run returns nil, the two sides are equal.
func (f *Follower) Run(ctx context.Context, cutover <-chan struct{}) error {
	if err := f.adoptExistingKeys(ctx); err != nil {
		return err
	}
	for {
		err := f.runSession(ctx, cutover)
		isPermanent := errors.Is(err, redis.ErrOtherRun) || errors.Is(err, redis.ErrNotFollowable)
		if !errors.As(err, new(sourceError)) || isPermanent || ctx.Err() != nil {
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
		if !f.isCaughtUp() {
			continue
		}
		// A scan that keeps starting again would keep a cutover from ending, so too many starts are an obstacle
		// (maxScans). Forget them once a cutover would have had time to finish since the last one.
		if time.Since(f.scan.startedAt) > f.estimateCutover() {
			f.scan.starts = 0
		}
		if err := wait.Sleep(ctx, roundInterval); err != nil {
			return err
		}
	}
}

func sum(counts map[int]int64) (total int64) {
	for _, n := range counts {
		total += n
	}
	return total
}

// isCaughtUp reports whether the tracker holds all differences that the source has caused.
func (f *Follower) isCaughtUp() bool { return !f.scan.isRunning() && !f.audit.isUrgent }

// step copies the tracked changes, and then advances the scan or the audit. Alternating them keeps the tracker
// from overflowing during a long scan.
func (f *Follower) step() error {
	if err := f.copyChanges(); err != nil {
		return err
	}
	switch {
	case f.scan.isRunning():
		return f.advanceScan()
	case f.audit.isUrgent:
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
	if err != nil {
		return sourceError{err}
	}
	needsScan := changes.IsIncomplete || activity.HasUntrackedWritesSince(f.activity)
	if changes.HasFlush && !needsScan {
		if needsScan, err = f.mayBeFlushed(changes.Names); err != nil {
			return sourceError{err}
		}
	}
	if needsScan {
		f.startScan()
	}
	f.activity = activity
	if len(changes.Names) > 0 {
		if err := f.copyNamedKeys(changes.Names); err != nil {
			return err
		}
	}
	if err := f.retryUncopied(); err != nil {
		return err
	}
	isCaughtUp, obstacles := f.isCaughtUp(), f.listObstacles()
	f.updateStatus(func(s *Status) {
		s.Problem, s.Obstacles = nil, obstacles
		if isCaughtUp {
			s.Phase, s.CurrentAt = Following, start
		}
	})
	return nil
}

// mayBeFlushed reports whether a flush can have emptied a followed database. The source does not say which database it
// has flushed. A key that exists although the tracker has not named it is older than the flush, and so proves that its
// database was spared. taken has the names that the tracker has returned together with the flush.
func (f *Follower) mayBeFlushed(taken []string) (bool, error) {
	for db := range f.usedDatabases {
		names, _, err := f.source.Scan(db, redis.FirstCursor)
		if err != nil {
			return false, err
		}
		candidates := map[string]bool{}
		for _, name := range names {
			candidates[name] = true
		}
		for _, name := range taken {
			delete(candidates, name)
		}
		if hasOldKey, err := f.tracker.HasUnchanged(maps.Keys(candidates)); !hasOldKey {
			return true, err
		}
	}
	return false, nil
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
			err = f.copyKeys(db, f.deferUncopied(db, names), true /* isTracked */)
		case f.usedDatabases[db]:
			for i := 0; i < len(names) && err == nil; i++ {
				key := f.source.NewAbsentKey(db, names[i])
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
