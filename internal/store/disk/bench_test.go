package disk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// benchKey returns the i-th key, its bucket and its hash.
func benchKey(dst []byte, i uint64) ([]byte, kv.Bucket, uint64) {
	h := (i + 1) * 0x9e3779b97f4a7c15
	h ^= h >> 29
	h *= 0xbf58476d1ce4e5b9
	dst = append(dst[:0], "key:"...)
	for s := 60; s >= 16; s -= 4 {
		dst = append(dst, "0123456789abcdef"[h>>s&15])
	}
	return dst, kv.Bucket(h >> 54), h
}

func benchRecord(b kv.Ballot, value []byte) store.Record {
	r := store.Record{Ballot: b, Promise: b, Epoch: 1}
	r.Item.Value, r.Item.CAS = value, uint64(b)
	return r
}

// incompressibleBytes returns n deterministic pseudorandom bytes.
func incompressibleBytes(n int) []byte {
	b := make([]byte, n+8)
	x := uint64(88172645463325252)
	for i := 0; i < n; i += 8 {
		x ^= x << 13
		x ^= x >> 7
		x ^= x << 17
		binary.LittleEndian.PutUint64(b[i:], x)
	}
	return b[:n]
}

// openPopulated returns a store with n records of 100 bytes.
func openPopulated(b *testing.B, n int, cache int64, policy SyncPolicy) *Engine {
	e := mustOpen(b, Config{Dir: b.TempDir(), SyncedFile: filepath.Join(b.TempDir(), "synced"), CacheBytes: cache, ReserveBytes: 1, Log: discardLog, Sync: policy})
	b.Cleanup(func() { mustClose(b, e) })
	data := incompressibleBytes(1 << 16)
	var key []byte
	writes := make([]store.Write, 4096)
	for i := range writes {
		writes[i].Callback = make(doneSignal, 1)
	}
	for i := range n + len(writes) {
		w := &writes[i%len(writes)]
		if i >= len(writes) && i-len(writes) < n {
			<-w.Callback.(doneSignal)
			if w.Err != nil {
				b.Fatal(w.Err)
			}
		}
		if i < n {
			key, w.Bucket, w.Hash = benchKey(key, uint64(i))
			w.Key, w.Record = key, benchRecord(1<<16, data[i%(1<<15):][:100])
			e.Write(w)
		}
	}
	return e
}

// doneSignal is a store.WriteCallback that only signals completion.
type doneSignal chan struct{}

func (d doneSignal) WriteDone(*store.Write) { d <- struct{}{} }

// measureCPU returns a function that reports the CPU time per operation, over all threads.
func measureCPU(b *testing.B) func() {
	b.Helper()
	used := func() time.Duration {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	before := used()
	b.ResetTimer()
	return func() {
		b.StopTimer()
		b.ReportMetric(float64(used()-before)/float64(b.N)/1e3, "cpu-µs/op")
	}
}

func BenchmarkGetCached(b *testing.B) {
	const n = 100_000
	e := openPopulated(b, n, 256<<20, SyncOff)
	defer measureCPU(b)()
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		var key []byte
		dst := make([]byte, 0, 512)
		for i := uint64(0); pb.Next(); i++ {
			var bucket kv.Bucket
			var hash uint64
			key, bucket, hash = benchKey(key, i*7919%n)
			f, _, err := e.Get(bucket, hash, key, dst, 1)
			if err != nil || f.Record.Ballot == 0 {
				b.Fatal(f, err)
			}
		}
	})
}

func BenchmarkGetUncached(b *testing.B) {
	const n = 1_000_000
	e := openPopulated(b, n, 64<<20, SyncOff)
	if err := errors.Join(e.db.Flush(), e.db.Compact(b.Context(), []byte{0}, []byte{255}, false)); err != nil {
		b.Fatal(err)
	}
	defer measureCPU(b)()
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		var key []byte
		dst := make([]byte, 0, 512)
		for i := uint64(0); pb.Next(); i++ {
			var bucket kv.Bucket
			var hash uint64
			key, bucket, hash = benchKey(key, i*7919%n)
			f, _, err := e.Get(bucket, hash, key, dst, 1)
			if err != nil || f.Record.Ballot == 0 {
				b.Fatal(f, err)
			}
		}
	})
}

// BenchmarkGetAbsent reads missing keys, as the first write of a key does.
func BenchmarkGetAbsent(b *testing.B) {
	const n = 1_000_000
	e := openPopulated(b, n, 64<<20, SyncOff)
	if err := errors.Join(e.db.Flush(), e.db.Compact(b.Context(), []byte{0}, []byte{255}, false)); err != nil {
		b.Fatal(err)
	}
	defer measureCPU(b)()
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		var key []byte
		for i := uint64(n); pb.Next(); i++ {
			var bucket kv.Bucket
			var hash uint64
			key, bucket, hash = benchKey(key, i)
			f, _, err := e.Get(bucket, hash, key, nil, 1)
			if err != nil || f.Record.Ballot != 0 {
				b.Fatal(f, err)
			}
		}
	})
}

func BenchmarkSyncedWriters(b *testing.B) {
	for _, writers := range []int{1, 64, 256, 1024} {
		b.Run(fmt.Sprint(writers), func(b *testing.B) {
			benchWriters(b, openPopulated(b, 100_000, 256<<20, SyncAlways), writers, 100_000)
		})
	}
}

// benchWriters runs writers that each wait for their own write, as connections do.
func benchWriters(b *testing.B, e *Engine, writers, keys int) {
	data := incompressibleBytes(1<<16 + 100)
	ballots := make([]atomic.Uint64, keys)
	for i := range ballots {
		ballots[i].Store(1 << 16)
	}
	syncs := e.Stats().Syncs
	defer measureCPU(b)()
	b.ReportAllocs()
	runWorkers(writers, b.N, func(worker, n int) {
		done := make(doneSignal, 1)
		w := &store.Write{Callback: done}
		var key []byte
		x := uint64(worker)
		for range n {
			x = x*6364136223846793005 + 1442695040888963407
			// Each worker has its own keys.
			i := (x>>33)%uint64(keys/writers)*uint64(writers) + uint64(worker)
			key, w.Bucket, w.Hash = benchKey(key, i)
			old := ballots[i].Load()
			w.Key, w.ExpectedBallot, w.ExpectedPromise, w.Record = key, kv.Ballot(old), kv.Ballot(old), benchRecord(kv.Ballot(old+1<<16), data[x>>48:][:100])
			ballots[i].Store(old + 1<<16)
			e.Write(w)
			<-done
			if w.Err != nil {
				b.Error(w.Err)
				return
			}
		}
	})
	b.ReportMetric(float64(b.N)/float64(e.Stats().Syncs-syncs), "writes/sync")
}

// BenchmarkSyncedTerms is BenchmarkSyncedWriters with an index on a prefix of the value.
func BenchmarkSyncedTerms(b *testing.B) {
	for _, writers := range []int{1, 64, 1024} {
		for _, terms := range []int{0, 1} {
			b.Run(fmt.Sprintf("writers=%d/terms=%d", writers, terms), func(b *testing.B) {
				e := openPopulated(b, 100_000, 256<<20, SyncAlways)
				if terms > 0 {
					e.SetIndexer(byValue)
				}
				benchWriters(b, e, writers, 100_000)
			})
		}
	}
}

// BenchmarkPebbleWriters is the baseline without this package's group commit. Each writer has its
// own batch, and Pebble groups them.
func BenchmarkPebbleWriters(b *testing.B) {
	for _, writers := range []int{1, 64, 256} {
		b.Run(fmt.Sprint(writers), func(b *testing.B) {
			const keys = 100_000
			e := openPopulated(b, keys, 256<<20, SyncAlways)
			v := incompressibleBytes(100)
			defer measureCPU(b)()
			b.ReportAllocs()
			runWorkers(writers, b.N, func(worker, n int) {
				var key, pkey, rec []byte
				x := uint64(worker)
				for i := range n {
					x = x*6364136223846793005 + 1442695040888963407
					var bucket kv.Bucket
					var hash uint64
					key, bucket, hash = benchKey(key, (x>>33)%keys)
					r := benchRecord(kv.Ballot(i+2)<<16, v)
					pkey = layout.AppendRecordKey(pkey[:0], bucket, hash, key)
					rec = store.AppendRecord(rec[:0], key, &r)
					if err := e.db.Set(pkey, rec, pebble.Sync); err != nil {
						b.Error(err)
						return
					}
				}
			})
		})
	}
}

// runWorkers divides n operations among concurrent workers.
func runWorkers(workers, n int, f func(worker, n int)) {
	done := make(chan struct{})
	for i := range workers {
		share := n / workers
		if i < n%workers {
			share++
		}
		go func() {
			f(i, share)
			done <- struct{}{}
		}()
	}
	for range workers {
		<-done
	}
}

// BenchmarkLargeValues reads and writes records of 1 kB that are not in the record cache.
func BenchmarkLargeValues(b *testing.B) {
	const keys, size = 500_000, 1000
	data := incompressibleBytes(1<<20 + size)
	e := mustOpen(b, Config{
		Dir:          b.TempDir(),
		CacheBytes:   16 << 20,
		ReserveBytes: 1,
		Sync:         SyncOff,
		Log:          discardLog,
	})
	var next atomic.Uint64
	write := func(b *testing.B, count int, keepValue bool) {
		runWorkers(64, count, func(_, n int) {
			done := newWaiter()
			w := &store.Write{Callback: done, KeepValue: keepValue}
			for range n {
				w.Key, w.Bucket, w.Hash = benchKey(w.Key, next.Add(1)*7919%keys)
				old, err := e.Head(w.Bucket, w.Hash, w.Key)
				w.ExpectedBallot, w.ExpectedPromise = old.Record.Ballot, old.Record.Promise
				if w.Record = benchRecord(kv.MakeBallot(next.Load(), 1), nil); !keepValue {
					w.Record.Item.Value = data[w.Hash%(1<<20):][:size]
				}
				e.Write(w)
				if err := errors.Join(err, done.wait()); err != nil {
					b.Error(err)
				}
			}
		})
	}
	write(b, keys, false)
	b.Run("get", func(b *testing.B) {
		defer measureCPU(b)()
		var at store.Location
		dst := make([]byte, 0, 2*size)
		for range b.N {
			at.Key, at.Bucket, at.Hash = benchKey(at.Key, rand.Uint64N(keys))
			if f, _, err := e.Get(at.Bucket, at.Hash, at.Key, dst, 1); err != nil || f.ValueLen != size {
				b.Fatal(f, err)
			}
		}
	})
	for _, op := range []string{"overwrite", "touch"} {
		b.Run(op, func(b *testing.B) {
			defer measureCPU(b)()
			write(b, b.N, op == "touch")
		})
	}
	mustClose(b, e)
}
