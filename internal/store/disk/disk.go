package disk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/monitor/latency"
	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

// FS is the file system that holds a store. Tests substitute their own.
type FS = vfs.FS

// SyncPolicy determines when a write counts as durable.
type SyncPolicy uint8

const (
	// SyncAlways fsyncs a write before acknowledging it. No acknowledged write is lost.
	SyncAlways SyncPolicy = iota
	// SyncInterval acknowledges a write once the OS has it, and fsyncs every Config.SyncInterval. A
	// power failure loses the last interval's writes. A process crash loses nothing.
	SyncInterval
	// SyncOff acknowledges a write once the OS has it, and leaves writeback to the OS. A power
	// failure may lose all writes since the last WAL rotation. A process crash loses nothing.
	SyncOff
)

// String returns the name that ParseSyncPolicy accepts.
func (s SyncPolicy) String() string { return [...]string{"always", "interval", "off"}[s] }

// ParseSyncPolicy parses "always", "interval" or "off".
func ParseSyncPolicy(name string) (SyncPolicy, error) {
	for s := SyncAlways; s <= SyncOff; s++ {
		if s.String() == name {
			return s, nil
		}
	}
	return SyncAlways, fmt.Errorf("invalid sync policy %q: must be always, interval or off", name)
}

// Errors that Open returns.
var (
	// ErrInUse means that the store is already open.
	ErrInUse = errors.New("the store is already open in this or another process")
	// ErrNotAStore means that the directory contains other data.
	ErrNotAStore = errors.New("the directory is not empty and does not contain an Unkai store")
	// ErrNewerFormat means that a newer release wrote the store.
	ErrNewerFormat = errors.New("the store was written by a newer version")
	// ErrBucketCountMismatch means that the store was created with a different number of buckets.
	ErrBucketCountMismatch = errors.New("the store has a different number of buckets")
)

// Config configures a store. Only Dir is required.
type Config struct {
	// Dir holds the store and nothing else. Open creates it if necessary.
	Dir string
	// MinGeneration is the last generation that the caller has stored, or 0 for a new node. A store
	// with a lower one is damaged, unless it lost power under a weak sync policy. Open then raises
	// the generation.
	MinGeneration uint64
	// SyncedFile is a path outside Dir at which the store records its last acknowledged commit, so
	// that Open detects lost writes. An empty path disables that.
	SyncedFile string
	// FS defaults to the operating system's file system.
	FS FS
	// Buckets is the cluster's bucket count, fixed when the store is created. The default is
	// unkai.DefaultBuckets.
	Buckets int
	// Sync is the sync policy. SyncInterval applies to the policy of that name and defaults to one
	// second.
	Sync         SyncPolicy
	SyncInterval time.Duration
	// CacheBytes is the combined size of the record cache and the block cache. The default is 256
	// MiB.
	CacheBytes int64
	// MemTableBytes, if positive, limits the size of each memtable. The default is 32 MiB, or less on
	// a small disk. The write buffers that the store keeps between commits shrink in proportion.
	MemTableBytes int64
	// MaxOpenFiles limits the files that the store keeps open. Reads are much slower if the store has
	// more files. The default is a quarter of the process's limit, from MinOpenFiles to MaxOpenFiles.
	MaxOpenFiles int
	// SeparateValues reports whether large values may be written to blob files, which earlier
	// releases cannot handle. It is called before each flush and compaction. The default is never.
	SeparateValues func() bool
	// ReserveBytes is the free disk space below which writes that need more space are rejected. The
	// default is 1% of the disk, but at least 256 MiB or a quarter of the disk, whichever is less.
	ReserveBytes int64
	// Log defaults to slog.Default.
	Log *slog.Logger
	// OnFailure is called once, on its own goroutine, after a disk error or a read that stalled for
	// ten seconds. The caller of a stalled read remains blocked.
	OnFailure func(error)
	// Now returns the time in Unix milliseconds. It defaults to the system clock.
	Now func() int64

	testBootID []byte // The boot ID if FS is set
}

const (
	defaultCacheBytes   = 256 << 20
	defaultSyncInterval = time.Second
)

// The range of Config.MaxOpenFiles that is useful. The maximum suffices for a store of a terabyte.
const (
	MinOpenFiles = 1000
	MaxOpenFiles = 32 << 10
)

func (c *Config) setDefaults() {
	c.MaxOpenFiles = cmp.Or(c.MaxOpenFiles, int(min(max(readFileLimit()/4, MinOpenFiles), MaxOpenFiles)))
	c.Buckets = cmp.Or(c.Buckets, unkai.DefaultBuckets)
	if c.SyncInterval <= 0 {
		c.SyncInterval = defaultSyncInterval
	}
	if c.CacheBytes <= 0 {
		c.CacheBytes = defaultCacheBytes
	}
	if c.SeparateValues == nil {
		c.SeparateValues = func() bool { return false }
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
	if c.Now == nil {
		c.Now = func() int64 { return time.Now().UnixMilli() }
	}
}

// Engine implements store.Engine on top of Pebble.
type Engine struct {
	cfg              Config
	log              *slog.Logger
	fs               vfs.FS
	guard            *pebblefs.Guard // Wraps fs for Pebble
	stopHealthChecks func()
	dir              directory
	lock             *pebble.Lock
	db               *pebble.DB
	space            *spaceMonitor
	reclaimFlush     <-chan struct{} // Closed when the last flushDeletes finishes; nil before the first

	sizes      sizes
	blobs      blobPolicy
	rewrites   blobRewriter
	blobFiles  *pebblefs.BlobFS
	reclaim    reclaimer
	memFilter  memTableFilter
	filtersFit atomic.Bool // See canCacheFilters
	device     deviceReads
	ctx        context.Context // Canceled by Close
	cancel     func()

	generation atomic.Uint64
	isNew      bool

	shards       [shardCount]shard
	cacheIndexes [shardCount][]uint64 // Each shard's cache.index; Prefetch uses only the addresses
	minBallots   []atomic.Uint64      // Indexed by bucket, as are the next three
	watermarks   []atomic.Pointer[unkai.Watermark]
	bucketGens   []atomic.Uint32 // Incremented by a drop, which invalidates cached records
	dropGates    []atomic.Pointer[dropGate]
	runs         runSet
	due          dueIndex

	indexer      atomic.Pointer[store.Indexer]      // Nil if there are no indexes
	termVersions atomic.Pointer[store.TermVersions] // Nil until the first indexer is set
	indexCorrupt atomic.Bool                        // Some index entries were unreadable

	dirtyShards   atomic.Uint64 // Bit set of the shards with queued writes
	pendingBytes  atomic.Int64  // Weight of all writes that are not durable yet
	replacedBytes atomic.Int64  // Size of the records that those writes replace

	mu               sync.Mutex // Guards barriers, inFlightBarriers and exclusiveOps
	barriers         writeList
	inFlightBarriers *store.Write // Barriers of the group being committed
	exclusiveOps     []exclusiveOp
	wakeup           wait.Signal
	lazySync         lazySyncTimer
	delay            *commitDelay

	// Only the committer uses these fields.
	batch         *pebble.Batch
	sortBuf       []sortedEntry // Reused by sortGroup
	position      positionTracker
	total         counts
	countsBuf     []byte
	purgedBuckets []unkai.Bucket

	countsProvisional bool // The stored counts include a delta; see legacy_ingest.go
	readerOptions     sstable.ReaderOptions

	baseCounts     atomic.Pointer[counts] // Counts at Open minus dropped buckets; Stats adds the shards' deltas
	corruptRecords atomic.Int64
	warnings       logLimiter
	backoff        compactionBackoff
	scratch        sync.Pool // *[]byte
	hasFailed      atomic.Bool
	failure        error       // Valid once failedCh is closed
	testHookLoaded func()      // Called after a Pebble lookup, before its result is validated
	pebbleStuck    atomic.Bool // Pebble cannot be closed; see Fatalf and watchReads
	flushMayWait   atomic.Bool // The current flush started while waiting for space was allowed
	closing        atomic.Bool
	draining       atomic.Bool
	failedCh       chan struct{} // Closed when the store fails
	writesAborted  chan struct{} // Closed when fail has completed all pending writes
	done           chan struct{} // Closed to stop the background goroutines
	committerDone  chan struct{} // Closed when the committer exits
	readStalled    chan struct{} // Closed when a disk read has stalled
	stopReadWatch  chan struct{} // Closed when no more reads can happen
	background     sync.WaitGroup
}

var _ store.Engine = (*Engine)(nil)

// SyncDurations returns the latency of the WAL's fsyncs.
func (e *Engine) SyncDurations() (s latency.Snapshot) {
	s.Add(&e.guard.SyncDurations)
	return s
}

// Stats implements store.Engine.
func (e *Engine) Stats() store.Stats {
	st := store.Stats{
		UsedBytes: e.space.usage.Load(), LimitBytes: e.space.limit.Load(), Full: e.space.full.Load(),
		Corrupt: e.corruptRecords.Load(), Syncs: e.guard.Syncs.Load(),
		MissingFiles: int64(e.blobFiles.CountLostFiles()),
	}
	c := *e.baseCounts.Load()
	for i := range e.shards {
		s := &e.shards[i]
		s.mu.Lock()
		c.add(s.counts)
		st.Writes += s.writes
		st.CacheHits += s.hits
		st.CacheMisses += s.misses
		st.CacheBytes += int64(s.cache.used)
		s.mu.Unlock()
	}
	st.Items, st.Tombstones, st.Promises, st.Bytes = c.items, c.tombstones, c.promises, c.bytes
	return st
}

// Close implements store.Engine. It leaves the files of a failed store unchanged. If the disk is
// stalled, it returns without releasing the files and the directory lock, which may still be in
// use.
func (e *Engine) Close() error {
	if !e.closing.CompareAndSwap(false, true) {
		return fmt.Errorf("closing the store: %w", store.ErrClosed)
	}
	e.guard.WaitForSpace.Store(false)
	e.fenceWriters()
	e.draining.Store(true)
	e.wakeCommitter()
	select {
	case <-e.committerDone:
	case <-e.failedCh:
	}
	close(e.done)
	e.cancel()
	err := e.closePebble()
	close(e.stopReadWatch)
	if e.hasFailed.Load() {
		<-e.writesAborted
		err = errors.Join(store.ErrFailed, err)
	} else if err == nil {
		e.position.syncState()
		err = e.dir.remove(unsyncedFile)
	}
	if !e.pebbleStuck.Load() { // A stuck Pebble may still write
		err = errors.Join(err, e.position.close(), e.lock.Close())
	}
	err = errors.Join(err, e.freeCaches())
	e.stopHealthChecks()
	if err != nil {
		return fmt.Errorf("closing the store: %w", err)
	}
	return nil
}

// closePebble waits for all background work and closes Pebble. It gives up if a disk read stalls.
func (e *Engine) closePebble() error {
	if e.pebbleStuck.Load() {
		return nil
	}
	closed := make(chan error, 1)
	go func() {
		<-e.committerDone
		e.background.Wait()
		e.guard.Unthrottled.Store(true)
		e.guard.CancelCompactions.Store(true)
		closed <- e.db.Close()
	}()
	select {
	case err := <-closed:
		return err
	case <-e.readStalled:
		return errReadStalled
	}
}

// fenceWriters waits for every goroutine that currently holds a shard's lock or e.mu. Afterwards,
// no goroutine is still acting on a check that it made before the call.
func (e *Engine) fenceWriters() {
	for i := range e.shards {
		e.shards[i].mu.Lock()
		e.shards[i].mu.Unlock() //nolint:staticcheck // Acquiring the lock is the barrier
	}
	e.mu.Lock()
	e.mu.Unlock() //nolint:staticcheck // As above
}

func (e *Engine) freeCaches() error {
	var err error
	for i := range e.shards {
		s := &e.shards[i]
		s.mu.Lock()
		err = errors.Join(err, s.cache.close())
		s.mu.Unlock()
	}
	return err
}
