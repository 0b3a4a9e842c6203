// Package disk is the durable engine: records in a pebble, an LSM tree, behind
// a group commit and a cache of our own.
//
// A write is applied at once to memory, where every reader sees it marked as
// unsynced, and becomes durable together with all that gathered meanwhile: one
// batch, one sync. The counts of records and the floors of the buckets are
// written in the same batches, so that they are exact after a crash. Where many new
// records come together, they become tables of the LSM without that detour.
package disk

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai"
	"unkai/internal/store"
)

// FS is the file system that a store is kept on, so that tests can bring their own.
type FS = vfs.FS

// SyncPolicy says when a write counts as durable.
type SyncPolicy uint8

const (
	// SyncAlways: when the disk has it. Nothing that was acknowledged is lost.
	SyncAlways SyncPolicy = iota
	// SyncInterval: when the system has it; the disk has it within Config.Interval.
	// A power cut loses what was written during the last interval; the end of
	// the process loses nothing.
	SyncInterval
	// SyncOff: when the system has it, which writes it to the disk when it likes.
	// A power cut may lose all writes since the log was last changed; the end
	// of the process loses nothing.
	SyncOff
)

// String is the name of the policy as ParseSyncPolicy reads it.
func (s SyncPolicy) String() string { return [...]string{"always", "interval", "off"}[s] }

// ParseSyncPolicy reads "always", "interval" or "off".
func ParseSyncPolicy(name string) (SyncPolicy, error) {
	for s := SyncAlways; s <= SyncOff; s++ {
		if s.String() == name {
			return s, nil
		}
	}
	return SyncAlways, fmt.Errorf("invalid sync policy %q: must be always, interval or off", name)
}

// Errors of Open.
var (
	// ErrInUse: another process has the store open.
	ErrInUse = errors.New("the store is already open in this or another process")
	// ErrNotAStore: the directory holds something else.
	ErrNotAStore = errors.New("the directory is not empty and does not contain an Unkai store")
	// ErrNewerFormat: a newer version wrote the store.
	ErrNewerFormat = errors.New("the store was written by a newer version")
	// ErrBucketCountMismatch: the store was made for another number of buckets.
	ErrBucketCountMismatch = errors.New("the store has a different number of buckets")
)

// Config says where a store is and how it is kept. Only Dir is needed.
type Config struct {
	// Dir holds the store, and nothing else. It is made when it is not there.
	Dir string
	// FS; nil: the real one.
	FS FS
	// Buckets of the cluster, fixed when the store is made. 0: unkai.DefaultBuckets.
	Buckets int
	// Sync policy, and how often with Interval; 0: a second.
	Sync         SyncPolicy
	SyncInterval time.Duration
	// CacheBytes is how many bytes records and blocks in memory may take together.
	// 0: 256 MiB.
	CacheBytes int64
	// ReserveBytes is how many bytes of the disk are kept free: with less, growth is
	// refused. 0: a hundredth of the disk, and at least 256 MiB or, of a small
	// disk, a quarter.
	ReserveBytes int64
	// Log; nil: slog.Default.
	Log *slog.Logger
	// OnFailure is told, once and on a goroutine of its own, when the store broke:
	// the disk failed, or did not answer a read for ten seconds. Who waits for
	// that read goes on waiting.
	OnFailure func(error)
	// Now, in milliseconds since 1970; nil: the clock.
	Now func() int64
}

const (
	defaultCache    = 256 << 20
	defaultInterval = time.Second
)

func (c *Config) fill() {
	if c.Buckets == 0 {
		c.Buckets = unkai.DefaultBuckets
	}
	if c.SyncInterval <= 0 {
		c.SyncInterval = defaultInterval
	}
	if c.CacheBytes <= 0 {
		c.CacheBytes = defaultCache
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
	if c.Now == nil {
		c.Now = func() int64 { return time.Now().UnixMilli() }
	}
}

// Engine is a store on disk. It implements store.Engine.
type Engine struct {
	cfg    Config
	log    *slog.Logger
	fs     vfs.FS
	guard  *guardFS // fs as the pebble sees it
	health func()   // stops the watch over slow disks
	boot   []byte   // see bootID
	lock   *pebble.Lock
	db     *pebble.DB
	space  *space
	relief <-chan struct{} // the last flush for the sake of room; nil: none yet

	// For rewrite.
	passes    int // over all keys that remain, including the one in progress
	rewriting atomic.Bool
	rewritten []byte          // the pass has reached this key
	living    context.Context // until the store is closed
	die       func()

	mark  atomic.Uint64
	fresh bool

	shards  [shardCount]shard
	indexes [shardCount][]uint64 // where their caches have them: for Prefetch, and never read
	floors  []atomic.Uint64      // by bucket, as the next three
	marks   []atomic.Pointer[unkai.Watermark]
	gens    []atomic.Uint32 // counts drops: what is cached of an older one is void
	gates   []atomic.Pointer[gate]
	runs    runs

	terms    atomic.Pointer[store.Indexer]      // nil: none
	versions atomic.Pointer[store.TermVersions] // nil: there never were any
	hurt     atomic.Bool                        // some terms could not be read

	dirty    atomic.Uint64 // shards in which something gathers
	waiting  atomic.Int64  // weight of all writes that wait
	replaced atomic.Int64  // bytes of the records that those writes replace

	mu       sync.Mutex // for what the committer takes over
	barriers writeList
	underway *store.Write // barriers of the group under way
	jobs     []job
	awake    chan struct{}
	relaxed  relaxed
	delay    *commitDelay

	// The committer's own.
	batch     *pebble.Batch
	placed    []placed // see order
	total     counts
	countsBuf []byte
	purged    []unkai.Bucket
	tables    tables

	adjust     atomic.Pointer[counts] // at the start, and by drops
	syncs      atomic.Int64
	damaged    atomic.Int64
	warnings   limiter
	retries    retries
	scratch    sync.Pool // *[]byte
	broken     atomic.Bool
	cause      error       // why, once brokenDown is closed
	loaded     func()      // of tests: called when a record was read, before it is believed
	stuck      atomic.Bool // the pebble will not end: see Fatalf, watchReads
	patient    atomic.Bool // the flush under way began when it could wait for room
	closing    atomic.Bool
	draining   atomic.Bool
	brokenDown chan struct{} // closed when broken
	failed     chan struct{} // closed when everybody was told so
	done       chan struct{} // ends the background work
	committed  chan struct{} // closed when the committer has ended
	hung       chan struct{} // closed when the disk did not answer a read for long
	quiet      chan struct{} // closed when nothing reads any more
	background sync.WaitGroup
}

var _ store.Engine = (*Engine)(nil)

// Stats implements store.Engine.
func (e *Engine) Stats() store.Stats {
	st := store.Stats{
		UsedBytes: e.space.usage.Load(), LimitBytes: e.space.limit.Load(), Full: e.space.full.Load(),
		Corrupt: e.damaged.Load(), Syncs: e.syncs.Load(),
	}
	c := *e.adjust.Load()
	for i := range e.shards {
		s := &e.shards[i]
		s.mu.Lock()
		c.add(s.counts)
		st.Writes += s.writes
		st.CacheHits += s.hits
		st.CacheMisses += s.miss
		st.CacheBytes += int64(s.cache.used)
		s.mu.Unlock()
	}
	st.Items, st.Tombstones, st.Promises, st.Bytes = c.items, c.tombstones, c.promises, c.bytes
	return st
}

// Close implements store.Engine. Of a broken store it leaves on the disk what
// is there. When the disk does not answer, it ends without giving back files and
// lock, which somebody may be using still.
func (e *Engine) Close() error {
	if !e.closing.CompareAndSwap(false, true) {
		return fmt.Errorf("closing the store: %w", store.ErrClosed)
	}
	e.guard.waits.Store(false)
	e.fence()
	e.draining.Store(true)
	e.wake()
	select {
	case <-e.committed:
	case <-e.brokenDown:
	}
	close(e.done)
	e.die()
	err := e.closePebble()
	close(e.quiet)
	if e.broken.Load() {
		<-e.failed
		err = errors.Join(store.ErrFailed, err)
	} else if err == nil {
		err = e.unmark()
	}
	if !e.stuck.Load() { // else it may write still
		err = errors.Join(err, e.lock.Close())
	}
	err = errors.Join(err, e.release())
	e.health()
	if err != nil {
		return fmt.Errorf("closing the store: %w", err)
	}
	return nil
}

// closePebble waits for all that goes on in the background, and closes the
// pebble; but it does not wait for a disk that does not answer.
func (e *Engine) closePebble() error {
	if e.stuck.Load() {
		return nil
	}
	closed := make(chan error, 1)
	go func() {
		<-e.committed
		e.background.Wait()
		e.guard.hurry.Store(true)
		closed <- e.db.Close()
	}()
	select {
	case err := <-closed:
		return err
	case <-e.hung:
		return errHung
	}
}

// fence waits until whoever passed a check under a lock has done what it allowed.
func (e *Engine) fence() {
	for i := range e.shards {
		e.shards[i].mu.Lock()
		e.shards[i].mu.Unlock() //nolint:staticcheck // to have had it is the point
	}
	e.mu.Lock()
	e.mu.Unlock() //nolint:staticcheck // as above
}

// release gives the caches' memory back.
func (e *Engine) release() error {
	var err error
	for i := range e.shards {
		s := &e.shards[i]
		s.mu.Lock()
		err = errors.Join(err, s.cache.close())
		s.mu.Unlock()
	}
	return err
}
