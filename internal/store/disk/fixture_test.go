package disk

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// smallConfig returns the configuration of a store that opens quickly.
func smallConfig(fs FS) Config {
	cfg := testConfig(fs)
	cfg.MemTableBytes, cfg.CacheBytes = 256<<10, 1
	return cfg
}

// smallStore is a store whose test keys are all in bucket 1. Its file system reports no usage, so a test can set the
// state of the space monitor.
type smallStore struct {
	*Engine
	t     *testing.T
	files *vfs.MemFS
}

// openSmallStore opens a store, and closes it at the end of the test. The store may have failed by then.
func openSmallStore(t *testing.T, configure ...func(*Config)) *smallStore {
	s := &smallStore{t: t, files: vfs.NewCrashableMem()}
	cfg := smallConfig(s.files)
	for _, f := range configure {
		f(&cfg)
	}
	s.Engine = mustOpen(t, cfg)
	t.Cleanup(func() {
		if err := s.Close(); err != nil && !errors.Is(err, store.ErrFailed) && !errors.Is(err, store.ErrClosed) {
			t.Error(err)
		}
	})
	return s
}

// reopen empties the caches and flushes the memtable.
func (s *smallStore) reopen(configure ...func(*Config)) {
	s.t.Helper()
	mustClose(s.t, s.Engine)
	cfg := s.cfg
	for _, f := range configure {
		f(&cfg)
	}
	s.Engine = mustOpen(s.t, cfg)
}

// newWrite returns a write that replaces old with r. Its callback is a waiter.
func newWrite(key string, old, r store.Record) *store.Write {
	return &store.Write{
		Bucket: 1, Hash: testHash(key), Key: []byte(key),
		ExpectedBallot: old.Ballot, ExpectedPromise: old.Promise, Record: r, Callback: newWaiter(),
	}
}

func (s *smallStore) startWrite(w *store.Write) waiter {
	done := w.Callback.(waiter)
	s.Write(w)
	return done
}

func (s *smallStore) write(w *store.Write) error { return s.startWrite(w).wait() }

// put replaces the record of a key.
func (s *smallStore) put(key string, r store.Record) {
	s.t.Helper()
	old, err := s.head(key)
	check(s.t, err)
	check(s.t, s.write(newWrite(key, old.Record, r)))
}

// startWriteNew writes one record with WriteNew.
func (s *smallStore) startWriteNew(key string, r store.Record) (isWritten bool, done waiter) {
	done = newWaiter()
	entries := []store.Entry{{Hash: testHash(key), Key: []byte(key), Record: r}}
	return len(s.WriteNew(1, entries, nil, &store.Write{Callback: done})) == 0, done
}

func (s *smallStore) startBarrier(w store.Write) waiter {
	done := newWaiter()
	w.Callback = done
	s.Barrier(&w)
	return done
}

func (s *smallStore) head(key string) (store.ReadResult, error) {
	return s.Head(1, testHash(key), []byte(key))
}

func (s *smallStore) get(key string) (store.Record, error) {
	result, _, err := s.Get(1, testHash(key), []byte(key), nil, store.NoAccess)
	return result.Record, err
}

// expectRecord compares the record of a key with want.
func (s *smallStore) expectRecord(key string, want store.Record) {
	s.t.Helper()
	if got, err := s.get(key); err != nil || !isSameRecord(got, want) {
		s.t.Errorf("%q has %d bytes at %v, want %d at %v: %v", key, got.Len(), got.Ballot, want.Len(), want.Ballot, err)
	}
}

// corruptRecord changes the checksum of a record in Pebble, and evicts the record from the cache.
func (s *smallStore) corruptRecord(key string) {
	s.t.Helper()
	raw, _, err := readKey(s.db, recordKeyOf(key), 0)
	check(s.t, err)
	raw[len(raw)-1] ^= 1
	check(s.t, setRawKey(s.Engine, recordKeyOf(key), raw))
	s.evict(key)
}

// withShard calls f under the lock of a key's shard.
func (s *smallStore) withShard(key string, f func(*shard, keyID)) {
	id := keyID{mixHash(1, testHash(key)), s.buckets.dropCounts[1].Load(), 1}
	shard := &s.mem.shards[shardOf(id.mixed)]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	f(shard, id)
}

func (s *smallStore) evict(key string) {
	s.withShard(key, func(shard *shard, id keyID) { shard.cache.removeRecord(id, []byte(key)) })
}

func (s *smallStore) compactAll() {
	s.t.Helper()
	check(s.t, s.db.Compact(s.t.Context(), []byte{0}, []byte{0xff}, false))
}

func recordKeyOf(key string) []byte {
	return layout.AppendRecordKey(nil, 1, testHash(key), []byte(key))
}

func bodyKeyOf(key string) []byte {
	return layout.AppendBodyKey(nil, store.Location{Bucket: 1, Hash: testHash(key), Key: []byte(key)})
}

func isSameRecord(a, b store.Record) bool {
	return string(store.AppendRecord(nil, nil, &a)) == string(store.AppendRecord(nil, nil, &b))
}

// itemAt returns an item whose value depends on the ballot's counter.
func itemAt(counter uint64, valueLen int) store.Record {
	return benchRecord(kv.MakeBallot(counter, 1), incompressibleBytes(valueLen + int(counter%251))[counter%251:])
}

func tombstoneAt(counter uint64) store.Record {
	ballot := kv.MakeBallot(counter, 1)
	return store.Record{Ballot: ballot, Promise: ballot, Tombstone: true}
}

func promiseAt(counter uint64) store.Record {
	return store.Record{Promise: kv.MakeBallot(counter, 1)}
}

// lastError returns the last error of a scan.
func lastError[T any](scan func(yield func(T, error) bool)) (last error) {
	for _, err := range scan {
		if err != nil {
			last = err
		}
	}
	return last
}

// runConcurrently calls each function several times on its own goroutine. The race detector then checks their locks.
func runConcurrently(functions ...func()) {
	var running sync.WaitGroup
	for _, f := range functions {
		running.Go(func() {
			for range 20 {
				f()
			}
		})
	}
	running.Wait()
}

// quietLogger is the logger of a Pebble that a test opens directly.
type quietLogger struct{}

func (quietLogger) Infof(string, ...any)              {}
func (quietLogger) Errorf(string, ...any)             {}
func (quietLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// waiter is a store.WriteCallback that a goroutine can block on.
type waiter chan error

func newWaiter() waiter { return make(waiter, 1) }

func (d waiter) WriteDone(w *store.Write) { d <- w.Err }

func (d waiter) wait() error { return <-d }
