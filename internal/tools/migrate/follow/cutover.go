package follow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/tools/migrate/redis"
)

// maxCutoverAttempts limits the scans that flushes of other databases can cause during a cutover.
const maxCutoverAttempts = 3

// ErrSourceIsWritten means that the source has accepted a write during the cutover.
var ErrSourceIsWritten = errors.New("clients still write to the source")

// cutOver copies what is left. It then audits the whole cluster, and checks that the source has not changed during it.
func (f *Follower) cutOver(ctx context.Context) error {
	if f.shortened.key != nil { // Such keys may have expired. A new copy starts their TTLs at the cutover
		f.startScan()
	}
	for range maxCutoverAttempts {
		if err := f.catchUp(); err != nil {
			return err
		}
		before, start := f.activity, time.Now()
		// The previous round read its counters after it took the names. This one copies the writes in between.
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
		if err := f.copyChanges(); err != nil {
			return err
		}
		// The counters also show a write that leaves a key as it was, but they cover all databases.
		isCounted := f.cfg.Source.Database == redis.AllDatabases && f.activity.HasWritesSince(before)
		if isCounted || f.sourceWrites != writes {
			return ErrSourceIsWritten
		}
		if f.isCaughtUp() {
			return f.checkShortenedTTLs()
		}
	}
	return ErrSourceIsWritten
}

// checkShortenedTTLs fails if the cluster may already have lost a key that the cutover has copied.
func (f *Follower) checkShortenedTTLs() error {
	if !f.to.Clock().MayHaveExpired(f.shortened.expiry) {
		return nil
	}
	return fmt.Errorf("%q expires in Unkai before the application can use it: "+
		"raise the --max-ttl of its namespace, and run the command again", f.shortened.key)
}

// catchUp runs at least one round, and finishes the scan and its audit.
func (f *Follower) catchUp() error {
	for {
		if err := f.step(); err != nil || f.isCaughtUp() {
			return err
		}
	}
}
