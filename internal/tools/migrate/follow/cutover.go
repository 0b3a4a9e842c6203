package follow

import (
	"context"
	"errors"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/tools/migrate/redis"
)

// ErrSourceIsWritten means that the source has accepted a write during the cutover.
var ErrSourceIsWritten = errors.New("clients still write to the source")

func (f *Follower) isCuttingOver() bool { return !f.cutoverAt.IsZero() }

// cutOver copies what is left. It then audits the whole cluster, and checks that the source has not changed during it.
// Run calls it again after a lost connection. Each further attempt follows the start of a scan, so catchUp limits them.
func (f *Follower) cutOver(ctx context.Context) error {
	if !f.isCuttingOver() {
		f.cutoverAt, f.scan.starts = time.Now(), 0
	}
	// If a namespace has shortened TTLs, those keys may have expired. A new copy starts their TTLs at the cutover.
	if f.shortened.key != nil {
		f.startScan()
	}
	for {
		if err := f.catchUp(); err != nil {
			return err
		}
		before, start := f.activity, time.Now()
		// A round takes the changed names first, and then reads the source's counters. A write between the two is
		// counted in before, but is not copied yet. Copy it now, or it would look like a write during the audit.
		if err := f.copyChanges(); err != nil {
			return err
		}
		writes := f.sourceWrites
		if !f.isCaughtUp() {
			continue
		}
		if err := f.auditAtOnce(); err != nil {
			return err
		}
		if err := wait.Sleep(ctx, time.Until(start.Add(f.cfg.QuietPeriod))); err != nil {
			return err
		}
		if err := f.source.AwaitReplicas(f.cutoverAt); err != nil {
			return sourceError{err}
		}
		if err := f.copyChanges(); err != nil {
			return err
		}
		// Unlike f.sourceWrites, the source's counters also show a write that leaves a key as it was. They cover all
		// databases, so they apply only if all are followed.
		isCounted := f.cfg.Source.Database == redis.AllDatabases && f.activity.HasWritesSince(before)
		if isCounted || f.sourceWrites != writes {
			return ErrSourceIsWritten
		}
		if f.isCaughtUp() {
			return errors.Join(f.Status().Obstacles...)
		}
	}
}

// catchUp runs at least one round, and finishes the scan and its audit.
func (f *Follower) catchUp() error {
	for f.scan.starts <= maxScans {
		if err := f.step(); err != nil || f.isCaughtUp() {
			return err
		}
	}
	return errEndlessScans
}
