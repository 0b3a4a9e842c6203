package sim

import (
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Disk is the durable state of a node's store, which survives a crash. The zero value is empty. An
// Engine opened on a Disk owns it.
type Disk struct {
	buckets    map[kv.Bucket]*bucket
	terms      termSet
	due        dueState
	checkpoint []byte // Set only between a graceful shutdown and the next start
	commit     uint64 // The number of fsyncs
	notes      map[byte][]byte
	// FakeSync makes the engine acknowledge writes that are not durable. It tests the simulation
	// itself.
	FakeSync bool
	// SkipSome makes WriteNew skip some records that it could write, as a real engine may during
	// concurrent writes.
	SkipSome bool
}

type bucket struct {
	records   map[string]storedRecord
	minBallot kv.Ballot
	watermark kv.Watermark
}

type storedRecord struct {
	hash   uint64
	record store.Record
	due    int64 // Of the record's entry in the due index
	// corrupt, if not nil, is the corrupted encoding of the record. Reads of it fail.
	corrupt   []byte
	valueOnly bool // Only the value is corrupt, so Head succeeds
}

func (d *Disk) bucket(b kv.Bucket) *bucket {
	if d.buckets == nil {
		d.buckets = map[kv.Bucket]*bucket{}
	}
	k := d.buckets[b]
	if k == nil {
		k = &bucket{records: map[string]storedRecord{}}
		d.buckets[b] = k
	}
	return k
}

// Engine is a store.Engine on a Disk. Writes are visible immediately and become durable later. A simulated
// fsync may delay the records of a WriteNew, and unrelated changes then overtake them. Crash may lose writes
// that are not yet durable.
//
// commitChange and commitBucketChange run a check under mu, apply a change, and wait until it is durable. The
// change's function runs on applied first, and on disk later. Its scope selects the delayed or lost changes
// that it must not overtake (journal.go). For example, a minimum ballot may overtake a record but not a DropBucket.
type Engine struct {
	mu                sync.Mutex
	disk              *Disk
	applied           Disk // State that reads see
	full              bool // Rejects writes that need more space
	dropped           int  // Number of non-empty buckets dropped
	access            map[bucketKey]accessInfo
	journal           []change          // Applied but not yet durable
	unsynced          map[bucketKey]int // Number of journal entries per key
	seed              uint64
	rng               *rand.Rand
	dead              bool
	closing           bool
	wake              wait.Signal
	ended             chan struct{}
	syncs             syncTimer
	stats             store.Stats
	notify            func(order []byte, done func())
	onBulkWrite       func()        // Called for each WriteNew that writes a record
	onBulkInterrupted func()        // Called when a crash interrupts a WriteNew
	openDelay         time.Duration // How long TakeCheckpoint takes
	openedAt          uint64        // Disk.commit in Open
	openedNotes       [][]byte
	observer          store.CommitObserver
	indexer           *store.Indexer
	versions          *store.TermVersions
}

type accessInfo struct {
	fetched  bool
	accessed uint32
}

var _ store.DiskEngine = (*Engine)(nil)

// Open returns an engine on d. The seed determines fsync latency and what survives a crash.
//
// If notify is not nil, it must arrange to call done, which completes a durable write. order is a
// deterministic sort key for writes that become durable together.
func Open(d *Disk, seed uint64, notify func(order []byte, done func())) *Engine {
	e := &Engine{
		disk: d, access: map[bucketKey]accessInfo{}, unsynced: map[bucketKey]int{},
		seed: seed, rng: rand.New(rand.NewPCG(seed, 0xd15c)),
		wake: wait.NewSignal(), ended: make(chan struct{}), notify: notify,
	}
	e.onBulkWrite, e.onBulkInterrupted = func() {}, func() {}
	if notify == nil {
		e.notify = func(_ []byte, done func()) { done() }
	}
	e.applied = *d.clone()
	e.openedAt, e.openedNotes = d.commit, d.listNotes()
	go e.runSyncer()
	return e
}

// clone copies d without its checkpoint, which an engine takes directly from Engine.disk.
func (d *Disk) clone() *Disk {
	c := &Disk{FakeSync: d.FakeSync, SkipSome: d.SkipSome, due: d.due, terms: maps.Clone(d.terms)}
	c.commit, c.notes = d.commit, maps.Clone(d.notes)
	for b, k := range d.buckets {
		c.bucket(b).minBallot, c.bucket(b).watermark = k.minBallot, k.watermark
		maps.Copy(c.bucket(b).records, k.records)
	}
	return c
}

// Durable returns a copy of the state that is certain to survive a crash.
func (e *Engine) Durable() *Disk {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.disk.clone()
}

type writeSignal chan struct{}

// WriteDone receives the completion of a write.
func (w writeSignal) WriteDone(*store.Write) { w <- struct{}{} }

// DropBucket implements store.Engine.
func (e *Engine) DropBucket(b kv.Bucket) error {
	return e.commitBucketChange(func(k *bucket) error {
		if len(k.records) > 0 || k.minBallot > 0 || k.watermark != (kv.Watermark{}) {
			e.dropped++
		}
		return nil
	}, b, func(d *Disk) { *d.bucket(b) = bucket{records: map[string]storedRecord{}} })
}

func (e *Engine) droppedBuckets() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.dropped
}

// MinBallot implements store.Engine.
func (e *Engine) MinBallot(b kv.Bucket) kv.Ballot {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.applied.bucket(b).minBallot
}

// RaiseMinBallot implements store.Engine.
func (e *Engine) RaiseMinBallot(b kv.Bucket, ballot kv.Ballot) error {
	return e.commitChange(func(*bucket) error { return nil }, change{bucket: b, scope: scopeMinBallot, do: func(d *Disk) {
		k := d.bucket(b)
		k.minBallot = max(k.minBallot, ballot)
	}})
}

// Watermark implements store.Engine.
func (e *Engine) Watermark(b kv.Bucket) kv.Watermark {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.applied.bucket(b).watermark
}

// SetWatermark implements store.Engine.
func (e *Engine) SetWatermark(b kv.Bucket, w kv.Watermark) error {
	return e.commitBucketChange(func(*bucket) error { return nil }, b, func(d *Disk) { d.bucket(b).watermark = w })
}

// Stats implements store.Engine.
func (e *Engine) Stats() store.Stats {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.stats
	for _, k := range e.applied.buckets {
		for key, h := range k.records {
			switch {
			case h.record.Ballot == 0:
				s.Promises++
			case h.record.Tombstone:
				s.Tombstones++
			default:
				s.Items++
				s.Bytes += int64(len(key) + h.record.Len())
			}
		}
	}
	s.UsedBytes, s.Full = s.Bytes, e.full
	return s
}

// Close implements store.Engine.
func (e *Engine) Close() error {
	e.mu.Lock()
	e.closing = true
	e.mu.Unlock()
	e.wakeSyncer()
	<-e.ended
	return nil
}
