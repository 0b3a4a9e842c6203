package memory

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// benchItems returns the item count. The full 10 million take a while to write, so they require
// UNKAI_BENCH_ITEMS=10000000.
func benchItems(b *testing.B) int {
	s := os.Getenv("UNKAI_BENCH_ITEMS")
	if s == "" {
		return 1_000_000
	}
	n, err := strconv.Atoi(s)
	if err != nil {
		b.Fatalf("UNKAI_BENCH_ITEMS: %v", err)
	}
	return n
}

const benchBuckets = kv.DefaultBuckets

// benchKey writes the i-th key of 16 bytes, and returns its hash and bucket.
func benchKey(key []byte, i int) (uint64, kv.Bucket) {
	binary.BigEndian.PutUint64(key, 0x6b65793a6b65793a)
	binary.BigEndian.PutUint64(key[8:], uint64(i))
	h := mixBits(uint64(i)*0x9e3779b97f4a7c15 + 1)
	return h, kv.Bucket(h >> 54)
}

type noopCallback struct{}

func (noopCallback) WriteDone(*store.Write) {}

// loadPromise is the typical promise in a cluster: the next ballot of the record's coordinator.
const loadPromise = 2 << 16

// loadItems writes n items with values of size bytes.
func loadItems(tb testing.TB, e *Engine, n, size int) {
	key := make([]byte, 16)
	w := store.Write{Key: key, Callback: noopCallback{}}
	w.Record = store.Record{Ballot: 1 << 16, Promise: loadPromise, Epoch: 1}
	w.Record.Item = kv.Item{Value: make([]byte, size), CAS: 1 << 16}
	for i := range n {
		w.Hash, w.Bucket = benchKey(key, i)
		if e.Write(&w); w.Err != nil {
			tb.Fatal(w.Err)
		}
	}
}

func residentBytes(tb testing.TB) int64 {
	debug.FreeOSMemory()
	b, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		tb.Skip(err)
	}
	pages, err := strconv.ParseInt(strings.Fields(string(b))[1], 10, 64)
	if err != nil {
		tb.Fatal(err)
	}
	return pages * int64(os.Getpagesize())
}

// BenchmarkOverhead reports the resident memory per item beyond its key and value.
func BenchmarkOverhead(b *testing.B) {
	n := benchItems(b)
	const size = 100
	b.Run("engine", func(b *testing.B) {
		for b.Loop() {
			before := residentBytes(b)
			e := openEngine(b, Config{Buckets: benchBuckets})
			loadItems(b, e, n, size)
			b.ReportMetric(float64(residentBytes(b)-before)/float64(n)-size-16, "overheadB/item")
			b.ReportMetric(float64(e.Stats().UsedBytes)/float64(n)-size-16, "countedB/item")
			if err := e.Close(); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("map", func(b *testing.B) {
		for b.Loop() {
			before := residentBytes(b)
			m := map[string][]byte{}
			key, value := make([]byte, 16), make([]byte, size)
			for i := range n {
				benchKey(key, i)
				m[string(key)] = bytes.Clone(value)
			}
			b.ReportMetric(float64(residentBytes(b)-before)/float64(n)-size-16, "overheadB/item")
			runtime.KeepAlive(m)
		}
	})
}

// BenchmarkCollect measures a full garbage collection with the items in memory.
func BenchmarkCollect(b *testing.B) {
	n := benchItems(b)
	b.Run("engine", func(b *testing.B) {
		e := openEngine(b, Config{Buckets: benchBuckets})
		defer func() { _ = e.Close() }()
		loadItems(b, e, n, 100)
		for b.Loop() {
			runtime.GC()
		}
	})
	b.Run("map", func(b *testing.B) {
		m := map[string][]byte{}
		key, value := make([]byte, 16), make([]byte, 100)
		for i := range n {
			benchKey(key, i)
			m[string(key)] = bytes.Clone(value)
		}
		for b.Loop() {
			runtime.GC()
		}
		runtime.KeepAlive(m)
	})
}

func BenchmarkGet(b *testing.B) {
	for _, size := range []int{100, 1000, 10_000, 100_000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			n := max(100, benchItems(b)*100/size/10)
			if size == 100 {
				n = benchItems(b)
			}
			e := openEngine(b, Config{Buckets: benchBuckets})
			defer func() { _ = e.Close() }()
			loadItems(b, e, n, size)
			b.SetBytes(int64(size))
			b.ReportAllocs()
			var seed atomic.Uint64
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				key, dst := make([]byte, 16), make([]byte, 0, size)
				for i := seed.Add(1 << 40); pb.Next(); i++ {
					h, bucket := benchKey(key, int(mixBits(i)%uint64(n)))
					f, _, err := e.Get(bucket, h, key, dst, 1)
					if err != nil || f.Record.Ballot == 0 {
						b.Errorf("get: %v, %v", f.Record.Ballot, err)
						return
					}
				}
			})
		})
	}
}

func BenchmarkWrite(b *testing.B) {
	for _, size := range []int{100, 1000, 10_000, 100_000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			n := max(100, benchItems(b)*100/size/10)
			if size == 100 {
				n = benchItems(b)
			}
			e := openEngine(b, Config{Buckets: benchBuckets})
			defer func() { _ = e.Close() }()
			loadItems(b, e, n, size)
			b.SetBytes(int64(size))
			b.ReportAllocs()
			var seed atomic.Uint64
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				key := make([]byte, 16)
				w := &store.Write{Key: key, Callback: noopCallback{}, ExpectedBallot: 1 << 16, ExpectedPromise: loadPromise}
				w.Record = store.Record{Ballot: 1 << 16, Promise: loadPromise, Epoch: 1}
				w.Record.Item = kv.Item{Value: make([]byte, size), CAS: 1 << 16}
				for i := seed.Add(1 << 40); pb.Next(); i++ {
					w.Hash, w.Bucket = benchKey(key, int(mixBits(i)%uint64(n)))
					if e.Write(w); w.Err != nil {
						b.Error(w.Err)
						return
					}
				}
			})
		})
	}
}

// BenchmarkCopy writes a bucket of 100-byte records to an empty store.
func BenchmarkCopy(b *testing.B) {
	const n = 20_000
	for b.Loop() {
		b.StopTimer()
		e := openEngine(b, Config{Buckets: benchBuckets})
		key := make([]byte, 16)
		w := store.Write{Key: key, Callback: noopCallback{}, Record: store.Record{Ballot: 1 << 16, Promise: loadPromise, Epoch: 1}}
		w.Record.Item = kv.Item{Value: make([]byte, 100), CAS: 1 << 16}
		b.StartTimer()
		for i := range n {
			w.Hash, _ = benchKey(key, i)
			if e.Write(&w); w.Err != nil {
				b.Fatal(w.Err)
			}
		}
		b.StopTimer()
		if err := e.Close(); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
	}
	b.ReportMetric(n*float64(b.N)/b.Elapsed().Seconds(), "records/s")
}

// BenchmarkGetPipelined reads batches of 16 keys with and without Prefetch.
func BenchmarkGetPipelined(b *testing.B) {
	n := benchItems(b)
	e := openEngine(b, Config{Buckets: benchBuckets})
	defer func() { _ = e.Close() }()
	loadItems(b, e, n, 100)
	for _, prefetch := range []bool{false, true} {
		b.Run(fmt.Sprintf("prefetch=%v", prefetch), func(b *testing.B) {
			const depth = 16
			var keys [depth][16]byte
			var locations [depth]store.Location
			dst := make([]byte, 0, 100)
			seed := uint64(1)
			for i := 0; i < b.N; i += depth {
				for k := range keys {
					seed++
					locations[k].Hash, locations[k].Bucket = benchKey(keys[k][:], int(mixBits(seed)%uint64(n)))
				}
				if prefetch {
					e.Prefetch(locations[:])
				}
				for k := range keys {
					if f, _, err := e.Get(locations[k].Bucket, locations[k].Hash, keys[k][:], dst, 1); err != nil || f.Record.Ballot == 0 {
						b.Fatalf("get: %v, %v", f.Record.Ballot, err)
					}
				}
			}
		})
	}
}

// BenchmarkWriteTerms writes small records with no index, an unchanged term and a changing term.
func BenchmarkWriteTerms(b *testing.B) {
	n := benchItems(b)
	for _, name := range []string{"none", "same", "other"} {
		b.Run(name, func(b *testing.B) {
			e := openEngine(b, Config{Buckets: benchBuckets})
			defer func() { _ = e.Close() }()
			if name != "none" {
				e.SetIndexer(byValue)
			}
			key := make([]byte, 16)
			value := make([]byte, 100)
			w := &store.Write{Key: key, Callback: noopCallback{}}
			w.Record = store.Record{Ballot: 1 << 16, Promise: loadPromise, Epoch: 1, Item: kv.Item{Value: value, CAS: 1 << 16}}
			write := func(i int, term uint64) {
				w.Hash, w.Bucket = benchKey(key, i)
				binary.BigEndian.PutUint64(value, term)
				if e.Write(w); w.Err != nil {
					b.Fatal(w.Err)
				}
			}
			for i := range n {
				write(i, mixBits(uint64(i)))
			}
			w.ExpectedBallot, w.ExpectedPromise = 1<<16, loadPromise
			b.ReportAllocs()
			b.ResetTimer()
			var from, to syscall.Rusage // CPU time is barely affected by other load
			_ = syscall.Getrusage(syscall.RUSAGE_SELF, &from)
			defer func() {
				_ = syscall.Getrusage(syscall.RUSAGE_SELF, &to)
				used := to.Utime.Nano() + to.Stime.Nano() - from.Utime.Nano() - from.Stime.Nano()
				b.ReportMetric(float64(used)/float64(b.N), "cpu-ns/op")
			}()
			for i := range b.N {
				k := mixBits(uint64(i)) % uint64(n)
				term := mixBits(k)
				if name == "other" {
					term += uint64(i)
				}
				write(int(k), term)
			}
		})
	}
}
