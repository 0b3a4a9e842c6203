package disk

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/base/wait"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefs"
)

const (
	maxMemTables = 4 // Pebble stops writes while this many await a flush
	// A point read loads a whole block, so a block is about one page, as in Pebble's default.
	blockSize       = 4 << 10  // Of SSTables and blob files
	indexBlockSize  = 64 << 10 // An SSTable with a larger index gets a two-level index
	bloomBitsPerKey = 10       // About 1% false positives
)

// database is Pebble with its files, settings and event handlers. It reads committed records. It also decides which
// of Pebble's background errors stop the store.
type database struct {
	*pebble.DB
	cfg    *Config
	health *health
	space  *spaceMonitor

	fs               vfs.FS           // The file system with disk health checks; it hides no errors
	guard            *pebblefs.Guard  // Wraps fs for Pebble
	blobFiles        *pebblefs.BlobFS // Wraps guard; Pebble calls this one
	lock             *pebble.Lock
	stopHealthChecks func()
	readStalled      chan struct{} // Closed when a disk read has stalled
	stopReadWatch    chan struct{} // Closed when no more reads can happen

	sizes        sizes
	blobs        blobPolicy
	rewrites     blobRewriter
	backoff      compactionBackoff
	backlog      compactionBacklog
	flushMayWait atomic.Bool // The current flush started while waiting for space was allowed
	statsLoaded  atomic.Bool // Pebble has loaded the statistics of the SSTables
	isReclaiming atomic.Bool // The reclaimer is running a compaction or an evacuation

	readerOptions  sstable.ReaderOptions // For SSTables that checkNeighbors opens
	memFilter      memTableFilter
	iterators      tableIterators
	filtersFit     atomic.Bool // See canCacheFilters
	device         deviceReads // Scores how often recent lookups waited for the device
	bodies         bodyBudget  // Limits the bytes of large values that lookups load at a time
	testHookLoaded func()      // Called after a Pebble lookup, before its result is validated
}

// chooseSizes sets d.sizes and reports whether the disk is too small for the default memtables.
func (d *database) chooseSizes() (isSmallDisk bool) {
	d.sizes = sizesForDir(d.fs, d.cfg.Dir)
	isSmallDisk = d.sizes.memTable < defaultSizes.memTable
	if d.cfg.MemTableBytes > 0 {
		d.sizes.memTable = min(d.sizes.memTable, uint64(d.cfg.MemTableBytes))
	}
	d.bodies = newBodyBudget(int64(d.sizes.memTable))
	return isSmallDisk
}

// blockCacheSize returns the capacity of Pebble's block cache. Pebble charges the memtables to it,
// so without extra space for them it would cache no blocks.
// The record cache gets the other three quarters of CacheBytes.
func (d *database) blockCacheSize() int64 {
	return d.cfg.CacheBytes/4 + maxMemTables*int64(d.sizes.memTable)
}

// canCacheFilters reports whether the Bloom filters for a number of keys fit into half of the
// block cache. Usually half of the memtables are allocated.
func (d *database) canCacheFilters(keys int64) bool {
	return keys*bloomBitsPerKey/8 <= (d.blockCacheSize()-maxMemTables/2*int64(d.sizes.memTable))/2
}

func (d *database) newPebbleOptions(fs *pebblefs.BlobFS, blockCache *pebble.Cache) *pebble.Options {
	o := &pebble.Options{
		FS:                          fs,
		Lock:                        d.lock,
		Cache:                       blockCache,
		FormatMajorVersion:          pebble.FormatValueSeparation, // A newer one would prevent a rollback
		Logger:                      pebbleLogger{d.health},
		EventListener:               d.newEventListener(),
		MaxOpenFiles:                d.cfg.MaxOpenFiles,
		MemTableSize:                d.sizes.memTable,
		MemTableStopWritesThreshold: maxMemTables,
		L0StopWritesThreshold:       1000, // A stall would hang; paceCommit slows writes long before
		LBaseMaxBytes:               d.sizes.baseLevel,
		MaxManifestFileSize:         d.sizes.manifest,
		CompactionConcurrencyRange:  d.compactionConcurrency,
		FlushDelayDeleteRange:       10 * time.Second, // Frees a dropped bucket's space even if no more writes arrive
	}
	o.Experimental.ValueSeparationPolicy = d.valueSeparationPolicy
	o.Experimental.SpanPolicyFunc = splitAtKeySpaces
	o.Experimental.ReadSamplingMultiplier = -1 // Keys are hashed, so no range is read more than another
	for i := range o.Levels {
		o.TargetFileSizes[i] = d.sizes.targetFileSize(i)
		o.Levels[i].BlockSize = blockSize
		o.Levels[i].IndexBlockSize = indexBlockSize
		// Pebble passes every key to the filter, so the filter can throttle the writer of an SSTable.
		o.Levels[i].FilterPolicy = d.guard.ThrottleTables(bloom.FilterPolicy(bloomBitsPerKey))
	}
	return o
}

// splitAtKeySpaces ends each SSTable where its key space ends. Every commit writes metadata, and many write the due
// index. An SSTable with those keys would overlap all records, even if its own are in a narrow range, as in a
// restore. Each compaction would then rewrite the earlier records, and each lookup would search every such SSTable.
func splitAtKeySpaces(first []byte) (_ pebble.SpanPolicy, end []byte, _ error) {
	if len(first) == 0 {
		return pebble.SpanPolicy{}, []byte{layout.MetaSpace}, nil
	}
	return pebble.SpanPolicy{}, layout.PrefixEnd(first[:1]), nil
}

// compactionConcurrency limits concurrent compactions. Each one needs extra disk space until it
// finishes. A step of a rewrite pass is long, so it must leave a slot for level 0.
func (d *database) compactionConcurrency() (lower, upper int) {
	switch {
	case d.space.full.Load():
		return 1, 1
	case d.isReclaiming.Load():
		return 1, max(2, runtime.GOMAXPROCS(0)/2)
	}
	return 1, max(1, runtime.GOMAXPROCS(0)/2)
}

// openPebble opens or creates the Pebble database, which replays the WAL.
func (d *database) openPebble() (*pebble.DB, error) {
	isSmallDisk := d.chooseSizes()
	// A WAL preallocates in steps, because a flush may end it long before it reaches the size of a memtable.
	d.guard.WALs.PreallocSize = int64(d.sizes.memTable / 8)
	d.memFilter.init(d.sizes.memTable)
	d.rewrites.db = d
	d.backoff.done = d.health.done
	// Until the first space sample, a ratio of 1 disables blob file rewrites, and the maximum depth makes
	// compactions copy values to new blob files rarely (blob_policy.go).
	d.blobs.setGarbageRatio(1)
	d.blobs.maxDepth.Store(maxBlobDepth)
	blockCache := pebble.NewCache(d.blockCacheSize())
	defer blockCache.Unref()
	o := d.newPebbleOptions(d.blobFiles, blockCache)
	if isSmallDisk {
		o.Cleaner = pebblefs.NoRecycleCleaner{} // Pebble would otherwise keep five obsolete WALs for reuse
	}
	o.EnsureDefaults()
	// Open flushes the replayed WAL, and would then wait for the compaction that the flush starts.
	d.guard.CancelCompactions.Store(true)
	db, err := pebble.Open(d.cfg.Dir, o)
	d.guard.CancelCompactions.Store(false)
	if err == nil {
		d.readerOptions = o.MakeReaderOptions()
		if db.Metrics().MemTable.Count == 1 { // Open has flushed the WAL that it replayed
			d.memFilter.markEmpty()
		}
	}
	if err == nil && d.health.hasFailed.Load() {
		err = errors.Join(store.ErrFailed, db.Close())
		db = nil
	}
	return db, err
}

func (d *database) newEventListener() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: d.onBackgroundError,
		FlushBegin:      func(pebble.FlushInfo) { d.flushMayWait.Store(d.guard.WaitForSpace.Load()) },
		FlushEnd:        d.onFlushEnd,
		CompactionBegin: d.backoff.onCompactionBegin,
		CompactionEnd:   d.backoff.onCompactionEnd,
		TableCreated:    func(info pebble.TableCreateInfo) { d.backoff.onTableCreated(info.JobID) },
		WALCreated: func(info pebble.WALCreateInfo) {
			if info.Err == nil {
				d.guard.WALs.Newest.Store(uint64(info.FileNum))
			}
		},
		TableStatsLoaded:     func(pebble.TableStatsInfo) { d.statsLoaded.Store(true) },
		BlobFileRewriteBegin: d.rewrites.onBegin,
		BlobFileRewriteEnd:   d.rewrites.onEnd,
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			details, _, _ := strings.Cut(info.String(), "\n") // Drop the stack trace
			d.health.logWarning("found a corrupt block; its keys are restored from other replicas when read",
				"hint", corruptBlockHint,
				"details", details)
		},
		WriteStallBegin: func(pebble.WriteStallBeginInfo) { d.backlog.stalls.Add(1) },
		DiskSlow:        d.health.onSlowDisk,
	}
}

// onBackgroundError handles a failed flush or compaction. A full disk and a corrupt block are
// recoverable. Any other error stops the store.
func (d *database) onBackgroundError(err error) {
	switch {
	case errors.Is(err, pebble.ErrCancelledCompaction):
	case pebblefs.IsCorruption(err):
		// Pebble retries; see compactionBackoff.
		d.health.logWarning("a flush or compaction found a corrupt block", "err", err, "hint", corruptBlockHint)
	case pebblefs.IsDiskFull(err):
		d.health.logWarning("a flush or compaction ran out of disk space", "err", err, "hint", "free some disk space")
		d.space.requestSample()
		time.Sleep(backgroundRetryDelay) // Pebble retries immediately
	default:
		d.health.fail(fmt.Errorf("flush or compaction: %w", err))
		time.Sleep(backgroundRetryDelay)
	}
}

// onFlushEnd updates the memtable filter and handles a flush that ran out of space. Pebble retries
// such a flush forever, which would block Open or Close. During those, the store fails instead, but
// only for a flush that started after waiting was disabled.
func (d *database) onFlushEnd(info pebble.FlushInfo) {
	// memFilter lets a lookup skip the memtables and read the SSTables through d.iterators.
	d.iterators.invalidate() // Before the filter sends lookups of the flushed keys to the SSTables
	d.memFilter.onFlushEnd(&info)
	if !pebblefs.IsDiskFull(info.Err) || d.guard.WaitForSpace.Load() || d.flushMayWait.Load() {
		return
	}
	select {
	case <-d.health.committerDone: // No commit waits for the flush, and its data is safe in the WAL
	default:
		d.health.fail(fmt.Errorf("writing an SSTable: %w", info.Err))
	}
}

// onOutOfSpace is called while a write to a critical file, such as the WAL, waits for free space.
func (d *database) onOutOfSpace() {
	d.health.logWarning("the disk is full and the space reserved for deletes is used up",
		"hint", "free some disk space; writes wait until then")
	d.space.requestSample()
}

// backgroundRetryDelay is short because onBackgroundError runs under Pebble's lock.
const backgroundRetryDelay = 20 * time.Millisecond

var errReadStalled = errors.New("a disk read is stalled")

// watchReads fails the store if a disk read stalls, and decays the score of deviceReads. It runs
// until done is closed.
func (d *database) watchReads(done <-chan struct{}) {
	for range wait.Ticks(done, pebblefs.StallCheckInterval) {
		d.device.decayScore()
		if d.guard.CheckStalledReads() {
			d.health.pebbleStuck.Store(true)
			d.health.fail(fmt.Errorf("%w for %v", errReadStalled, pebblefs.ReadStallTimeout))
			close(d.readStalled)
			return
		}
	}
}
