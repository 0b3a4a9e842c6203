package follow

import (
	"fmt"
	"time"

	"unkai/internal/tools/migrate/ledger"
	"unkai/internal/tools/migrate/redis"
)

// keysPerStep is the number of keys that a scan reads between two rounds of changes. A step ends by waiting for its
// writes, so a larger one keeps the cluster busier.
const keysPerStep = 16 << 10

// scan is the state of a pass over the source. It sets IsScanned in the entries whose keys the source has had since
// the pass started.
type scan struct {
	databases []int // The current one, and those after it
	cursor    string
	isFresh   bool // No page has been read yet

	// starts counts the scans that have started, to detect endless restarts (maxScans). It is reset when the cutover
	// begins, and whenever a cutover would have had time to finish since the last start.
	starts    int
	startedAt time.Time
	duration  time.Duration // Of the latest complete pass
}

func (s *scan) isRunning() bool { return len(s.databases) > 0 }

// startScan abandons a running scan or audit.
func (f *Follower) startScan() {
	f.scan.databases, f.scan.cursor, f.scan.isFresh = f.source.Databases(), redis.FirstCursor, true
	f.scan.starts++
	f.scan.startedAt = time.Now()
	f.ledger.ClearScanned()
	clear(f.uncopied)
	// f.shortened is a key whose TTL its namespace has shortened. The scan writes each such key again, because its
	// expiration time differs from the source's.
	f.shortened = shortenedKey{}
	f.updateStatus(func(s *Status) { s.Phase, s.Scanned = Copying, 0 })
}

// nextPage returns the next names of a running scan.
func (f *Follower) nextPage() (db int, names []string, err error) {
	if f.scan.isFresh {
		counts, err := f.source.CountKeys()
		if err != nil {
			return 0, nil, sourceError{err}
		}
		f.updateStatus(func(s *Status) { s.SourceKeys = sum(counts) })
		f.scan.isFresh = false
	}
	db = f.scan.databases[0]
	names, cursor, err := f.source.Scan(db, f.scan.cursor)
	if err != nil {
		return 0, nil, sourceError{fmt.Errorf("scan database %d: %w", db, err)}
	}
	f.scan.cursor = cursor
	if cursor == redis.FirstCursor {
		f.scan.databases = f.scan.databases[1:]
	}
	f.updateStatus(func(s *Status) { s.Scanned += int64(len(names)) })
	return db, names, nil
}

// advanceScan copies some pages. After the last one, it starts the audit that deletes what the scan has not seen.
func (f *Follower) advanceScan() (err error) {
	for count := 0; count < keysPerStep && f.scan.isRunning() && err == nil; {
		var db int
		var names []string
		if db, names, err = f.nextPage(); err == nil {
			err = f.copyKeys(db, names, false /* isTracked */)
		}
		count += len(names) + 1 // SCAN can return empty pages, which must count too
	}
	if err := f.settleAfter(err); err != nil || f.scan.isRunning() {
		return err
	}
	f.scan.duration = time.Since(f.scan.startedAt)
	// The audit is urgent if it has keys to delete. Before the cutover, it is also urgent if some keys are in a cache.
	// Only an audit shows that the cache is too small, and the operator must learn that before the application stops.
	isUrgent := false
	err = f.ledger.UpdateAll(func(e *ledger.Entry) {
		isUrgent = isUrgent || !e.IsScanned || (e.Evictable && !f.isCuttingOver())
	})
	f.startAudit(isUrgent)
	return err
}
