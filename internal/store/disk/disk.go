package disk

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefs"
	"unkai/internal/store/disk/salvage"
	"unkai/internal/telemetry/latency"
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

// Config configures a store. Only Dir is required.
type Config struct {
	// Dir holds the store and nothing else. Open creates it if necessary.
	Dir string
	// MinGeneration is the last generation that the caller has stored, or 0 for a new node. A store with a lower
	// one is damaged, unless it lost power under a weak sync policy. Open then raises the generation.
	MinGeneration uint64
	// SyncedFile is a path outside Dir at which the store records its last acknowledged commit, so
	// that Open detects lost writes. An empty path disables that.
	SyncedFile string
	// DropUnreadable makes Salvage and Rebuild omit the keys whose values are lost.
	DropUnreadable bool
	// FS defaults to the operating system's file system.
	FS FS
	// Buckets is the cluster's bucket count, fixed when the store is created. The default is
	// kv.DefaultBuckets.
	Buckets int
	// Sync is the sync policy. SyncInterval applies to the policy of that name and defaults to one
	// second.
	Sync         SyncPolicy
	SyncInterval time.Duration
	// CacheBytes is the combined size of the record cache and the block cache. The default is 256
	// MiB.
	CacheBytes int64
	// MemTableBytes, if not zero, limits the size of each memtable. The default is 32 MiB, or less on
	// a small disk. The write buffers that the store keeps between commits shrink in proportion.
	// The committer splits a backlog above this size into several commit groups.
	MemTableBytes int64
	// MaxPendingBytes, if not zero, lowers the limit on the writes that wait for the disk. A replica that
	// falls behind reaches this limit, because the other replicas form the write quorum.
	MaxPendingBytes int64
	// MaxOpenFiles limits the files that the store keeps open. Reads are much slower if the store has
	// more files. The default is a quarter of the process's limit, from MinOpenFiles to MaxOpenFiles.
	MaxOpenFiles int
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

	// minBlobBytes defaults to minSeparatedBytes. Tests raise it to get large values in SSTables, as in an old store.
	minBlobBytes int

	testBootID    []byte // The boot ID if FS is set
	testBlobDepth int64  // Overrides blobDepthFor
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
	c.minBlobBytes = cmp.Or(c.minBlobBytes, minSeparatedBytes)
	c.MaxOpenFiles = cmp.Or(c.MaxOpenFiles, int(min(max(readFileLimit()/4, MinOpenFiles), MaxOpenFiles)))
	c.Buckets = cmp.Or(c.Buckets, kv.DefaultBuckets)
	if c.SyncInterval <= 0 {
		c.SyncInterval = defaultSyncInterval
	}
	if c.CacheBytes <= 0 {
		c.CacheBytes = defaultCacheBytes
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
	if c.Now == nil {
		c.Now = func() int64 { return time.Now().UnixMilli() }
	}
}

// Files returns the store's files, for the functions of package salvage.
func (c Config) Files() salvage.Files {
	f := salvage.Files{Dir: layout.Directory{FS: c.FS, Path: c.Dir}, MinGeneration: c.MinGeneration, Buckets: c.Buckets,
		BootID: c.testBootID}
	if c.FS == nil {
		f.Dir.FS = pebblefs.PrivateFS{FS: vfs.Default}
		f.BootID = readBootID()
	}
	if c.SyncedFile != "" {
		fsys := f.Dir.FS
		f.Synced = layout.SyncedFile{
			Dir: layout.Directory{FS: fsys, Path: fsys.PathDir(c.SyncedFile)}, Name: fsys.PathBase(c.SyncedFile),
		}
	}
	return f
}

// readBootID returns the ID of this boot of the operating system, or nil if it is unknown.
func readBootID() []byte {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil
	}
	return id
}

// Engine implements store.Engine on top of Pebble. The package comment describes its parts.
type Engine struct {
	storage
	dueIndex
	termIndex
	mem     *memoryTier // Pending writes, including the sorted runs of bulk copies, and the record cache
	buckets *bucketTable
	commits *committer
	reclaim *reclaimer

	cfg        Config
	dir        layout.Directory
	isNew      bool // Open has created the store
	opened     opened
	scratch    sync.Pool      // Of *[]byte, for records that are read but not returned
	background sync.WaitGroup // The goroutines and drops that must end before Pebble closes
}

// storage holds the lowest parts of an engine, which the other parts share.
type storage struct {
	health *health
	space  *spaceMonitor
	db     *database
}

// newEngine connects the parts of an engine. It opens no file.
func newEngine(cfg Config) *Engine {
	e := &Engine{cfg: cfg, mem: new(memoryTier), buckets: newBucketTable(cfg.Buckets)}
	e.scratch.New = func() any { return new([]byte) }
	e.mem.sortedRuns.byBucket = make([]atomic.Pointer[[]*sortedRun], cfg.Buckets)
	e.mem.baseCounts.Store(new(store.Counts))
	e.health = &health{
		log:           cfg.Log.With("store", cfg.Dir),
		failedCh:      make(chan struct{}),
		done:          make(chan struct{}),
		committerDone: make(chan struct{}),
		onFailure: func(cause error) {
			e.commits.abortWrites(cause)
			if cfg.OnFailure != nil {
				cfg.OnFailure(cause) // May call Close
			}
		},
	}
	e.space = &spaceMonitor{
		dir:        cfg.Dir,
		warn:       e.health.log.Warn,
		maxPending: min(cmp.Or(cfg.MaxPendingBytes, maxPendingBytes), maxPendingBytes),
		wakeup:     wait.NewSignal(),
	}
	e.db = &database{
		cfg:           &e.cfg,
		health:        e.health,
		space:         e.space,
		readStalled:   make(chan struct{}),
		stopReadWatch: make(chan struct{}),
	}
	e.commits = newCommitter(e.storage, e.mem, e.buckets)
	e.dueIndex = dueIndex{storage: e.storage, commits: e.commits, scanStored: e.scanStored, now: cfg.Now}
	e.termIndex = termIndex{storage: e.storage, commits: e.commits, scanRanges: e.ScanRanges}
	e.reclaim = &reclaimer{storage: e.storage, commits: e.commits, readStats: e.Stats}
	e.space.samplePebble = e.reclaim.samplePebble
	return e
}

var _ store.DiskEngine = (*Engine)(nil)

// SyncDurations returns the latency of the WAL's fsyncs.
func (e *Engine) SyncDurations() (s latency.Snapshot) {
	s.Add(&e.db.guard.SyncDurations)
	return s
}

// Stats implements store.Engine.
func (e *Engine) Stats() store.Stats {
	st := store.Stats{
		UsedBytes:    e.space.usage.Load(),
		LimitBytes:   e.space.limit.Load(),
		Full:         e.space.full.Load(),
		Corrupt:      e.health.corruptRecords.Load(),
		Syncs:        e.db.guard.Syncs.Load(),
		MissingFiles: int64(e.db.blobFiles.CountLostFiles()),
	}
	st.CompactionDebt = e.db.backlog.debt.Load()
	st.Level0Depth = e.db.backlog.sublevels.Load()
	st.WriteStalls = e.db.backlog.stalls.Load()
	st.WriteDelay = time.Duration(e.db.backlog.delayed.Load())
	st.IsDiskBound = st.Level0Depth >= pacedSublevels || e.IsDeviceBound() || e.commits.timer.isSteadilySlow()
	st.Counts = *e.mem.baseCounts.Load()
	for i := range e.mem.shards {
		s := &e.mem.shards[i]
		s.mu.Lock()
		st.Add(s.counts)
		st.Writes += s.writes
		st.CacheHits += s.hits
		st.CacheMisses += s.misses
		st.CacheBytes += int64(s.cache.used)
		s.mu.Unlock()
	}
	return st
}

// Close implements store.Engine. It leaves the files of a failed store unchanged. If the disk is
// stalled, it returns without releasing the files and the directory lock, which may still be in
// use.
func (e *Engine) Close() error {
	if !e.health.closing.CompareAndSwap(false, true) {
		return fmt.Errorf("closing the store: %w", store.ErrClosed)
	}
	e.db.guard.WaitForSpace.Store(false) // Writes to a full disk now fail instead of blocking Close
	e.commits.fenceWriters()
	e.commits.draining.Store(true)
	e.commits.wakeCommitter()
	select {
	case <-e.health.committerDone:
	case <-e.health.failedCh:
	}
	close(e.health.done)
	e.reclaim.cancel()
	err := e.closePebble()
	close(e.db.stopReadWatch)
	if e.health.hasFailed.Load() {
		<-e.commits.writesAborted
		err = errors.Join(store.ErrFailed, err)
	} else if err == nil {
		e.commits.position.syncState()
		// This file marks a WAL that is written without fsyncs. If Open finds it after a reboot, it assumes a
		// power failure.
		err = e.dir.Remove(layout.UnsyncedFile)
	}
	if !e.health.pebbleStuck.Load() { // A stuck Pebble may still write
		err = errors.Join(err, e.commits.position.close(), e.db.lock.Close())
	}
	err = errors.Join(err, e.mem.freeCaches())
	e.db.stopHealthChecks()
	if err != nil {
		return fmt.Errorf("closing the store: %w", err)
	}
	return nil
}

// closePebble waits for all background work and closes Pebble. It gives up if a disk read stalls.
func (e *Engine) closePebble() error {
	if e.health.pebbleStuck.Load() {
		return nil
	}
	closed := make(chan error, 1)
	go func() {
		<-e.health.committerDone
		e.background.Wait()
		e.reclaim.jobs.Wait()
		e.db.bodies.drain() // Waits for the lookups that are loading large values
		e.db.guard.Unthrottled.Store(true)
		e.db.guard.CancelCompactions.Store(true)
		closed <- e.db.Close()
	}()
	select {
	case err := <-closed:
		return err
	case <-e.db.readStalled: // watchReads has set pebbleStuck, so Close keeps the directory lock
		return errReadStalled
	}
}

// readFileLimit returns the process's limit on open files, or 0 if it is unknown.
func readFileLimit() uint64 {
	var l unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &l) != nil {
		return 0
	}
	return uint64(l.Cur) //nolint:unconvert // The field is signed on FreeBSD
}
