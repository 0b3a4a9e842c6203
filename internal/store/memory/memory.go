package memory

import (
	"fmt"
	"hash/crc32"
	"math/bits"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file creates the Engine and maps a key to its place.

// MinLimit is the smallest allowed memory limit.
// It equals one page for each size class of a single shard.
const MinLimit = 4 << 20

const (
	maxBuckets = 1 << 16 // the range of kv.Bucket
	// Each shard has one lock.
	maxShards = 256
	// A shard needs pages for many size classes, so a lower limit per shard reduces the shard
	// count.
	limitPerShard = 16 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// These errors are preallocated, because they are frequent or occur when memory is short.
var (
	errConflict = fmt.Errorf("memory: conditional write: %w", store.ErrConflict)
	errFull     = error(fullError{})
)

// fullError wraps store.ErrFull and gives clients memcached's error text.
type fullError struct{}

func (fullError) Error() string { return "memory: write: " + store.ErrFull.Error() }

func (fullError) Unwrap() error { return store.ErrFull }

// MemcacheText returns memcached's text for this error.
func (fullError) MemcacheText() string { return "out of memory storing object" }

// Config configures an Engine.
type Config struct {
	Buckets    int   // a power of two, at most 65,536
	LimitBytes int64 // limit for records and indexes together; 0 means unlimited
	// Now returns the Unix time in milliseconds, for last access times. Nil means the system clock.
	Now func() int64
}

// Engine is an in-memory store.Engine.
type Engine struct {
	now        func() int64
	pool       *pagePool
	shards     []shard
	partitions []partition // bucket by bucket; partition i belongs to shard i modulo len(shards)
	// partitionsPerBucket is a power of two.
	partitionsPerBucket int
	minBallots          []atomic.Uint64                // indexed by bucket, so its length is the bucket count
	watermarks          []atomic.Pointer[kv.Watermark] // nil if unset
	indexer             atomic.Pointer[store.Indexer]  // nil if there are no secondary indexes

	rejected atomic.Int64 // writes that failed with errFull
	closed   atomic.Bool
}

var _ store.Engine = (*Engine)(nil)

// Open returns an empty engine.
func Open(cfg Config) (*Engine, error) {
	if cfg.Buckets < 1 || cfg.Buckets > maxBuckets || bits.OnesCount(uint(cfg.Buckets)) != 1 {
		return nil, fmt.Errorf("memory: invalid bucket count %d: must be a power of two, at most %d",
			cfg.Buckets, maxBuckets)
	}
	if cfg.LimitBytes != 0 && cfg.LimitBytes < MinLimit {
		return nil, fmt.Errorf("memory: invalid limit of %d bytes: must be at least %d, or 0 for no limit",
			cfg.LimitBytes, MinLimit)
	}
	shards := maxShards
	for cfg.LimitBytes != 0 && shards > 1 && cfg.LimitBytes/int64(shards) < limitPerShard {
		shards /= 2
	}
	e := &Engine{
		now:                 cfg.Now,
		pool:                newPool(cfg.LimitBytes),
		shards:              make([]shard, shards),
		partitions:          make([]partition, max(shards, cfg.Buckets)),
		partitionsPerBucket: max(1, shards/cfg.Buckets),
		minBallots:          make([]atomic.Uint64, cfg.Buckets),
		watermarks:          make([]atomic.Pointer[kv.Watermark], cfg.Buckets),
	}
	if e.now == nil {
		e.now = func() int64 { return time.Now().UnixMilli() }
	}
	for i := range e.shards {
		e.shards[i].init(e.pool)
	}
	return e, nil
}

// splitHash returns a hash's partition within its bucket, and its tag. A hash consists of the
// bucket bits (see core/ring), the partition bits and then the tag, so both preserve hash order.
func (e *Engine) splitHash(hash uint64) (part int, tag uint32) {
	m := bits.RotateLeft64(hash, bits.TrailingZeros(uint(len(e.minBallots))))
	partitionBits := bits.TrailingZeros(uint(e.partitionsPerBucket))
	return int(m >> (64 - partitionBits)), uint32(m << partitionBits >> (64 - tagBits))
}

// locateKey returns a key's partition, shard and tag.
func (e *Engine) locateKey(b kv.Bucket, hash uint64) (*partition, *shard, uint32) {
	n, tag := e.splitHash(hash)
	i := int(b)*e.partitionsPerBucket + n
	return &e.partitions[i], &e.shards[i&(len(e.shards)-1)], tag
}

// bucketPartitions returns a bucket's partitions and the index of the first.
func (e *Engine) bucketPartitions(b kv.Bucket) ([]partition, int) {
	first := int(b) * e.partitionsPerBucket
	return e.partitions[first : first+e.partitionsPerBucket], first
}

// shardOf returns the shard of partition i. The partitions of a bucket have distinct shards in
// ascending order, which is the lock order.
func (e *Engine) shardOf(i int) *shard { return &e.shards[i&(len(e.shards)-1)] }

func (e *Engine) lockBucket(b kv.Bucket) {
	parts, first := e.bucketPartitions(b)
	for i := range parts {
		e.shardOf(first + i).mu.Lock()
	}
}

func (e *Engine) unlockBucket(b kv.Bucket) {
	parts, first := e.bucketPartitions(b)
	for i := range parts {
		e.shardOf(first + i).mu.Unlock()
	}
}

// MinBallot implements store.Engine.
func (e *Engine) MinBallot(b kv.Bucket) kv.Ballot { return kv.Ballot(e.minBallots[b].Load()) }

// Watermark implements store.Engine.
func (e *Engine) Watermark(b kv.Bucket) kv.Watermark {
	if w := e.watermarks[b].Load(); w != nil {
		return *w
	}
	return kv.Watermark{}
}

// SetWatermark implements store.Engine.
func (e *Engine) SetWatermark(b kv.Bucket, w kv.Watermark) error {
	e.watermarks[b].Store(&w)
	return nil
}

// Barrier implements store.Engine. It completes immediately, because there is nothing to sync.
func (e *Engine) Barrier(w *store.Write) {
	w.Err = nil
	w.Callback.WriteDone(w)
}

// Stats implements store.Engine.
func (e *Engine) Stats() store.Stats {
	var st store.Stats
	for i := range e.shards {
		s := &e.shards[i]
		s.mu.Lock()
		st.Add(s.counts)
		st.Writes += s.writes
		st.Corrupt += s.corruptions
		s.mu.Unlock()
	}
	st.UsedBytes, st.Full = e.pool.usage()
	st.LimitBytes = e.pool.limit
	st.ReusesSpace = true
	st.Rejected = e.rejected.Load()
	return st
}

// Close implements store.Engine. It discards all records.
func (e *Engine) Close() error {
	if e.closed.Swap(true) {
		return fmt.Errorf("memory: close: %w", store.ErrClosed)
	}
	return e.pool.close()
}

func corruptError(key []byte, reason string) error {
	return fmt.Errorf("memory: key %q: %w: %s", key, store.ErrCorrupt, reason)
}
