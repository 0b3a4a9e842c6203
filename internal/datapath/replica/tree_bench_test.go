package replica

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/disk"
	"unkai/internal/store/memory"
)

const benchBuckets = 1024

// BenchmarkTreeWrites alternates writes between a replica that maintains Merkle trees and one that
// does not. It reports the CPU time per write of each, and the relative throughput with trees: by
// the median round's wall time, and by total CPU time.
func BenchmarkTreeWrites(b *testing.B) {
	for name, engine := range map[string]func() (store.Engine, error){
		"memory": func() (store.Engine, error) { return memory.Open(memory.Config{Buckets: benchBuckets}) },
		"disk": func() (store.Engine, error) {
			return disk.Open(disk.Config{Dir: b.TempDir() + "/store", Buckets: benchBuckets, Sync: disk.SyncAlways, CacheBytes: 64 << 20, Log: slog.New(slog.DiscardHandler)})
		},
	} {
		b.Run(name, func(b *testing.B) {
			without, with := benchReplica(b, engine), benchReplica(b, engine)
			const batchSize = 40_000
			counter := uint64(1)
			write := func(r *Local) timeUsage {
				start := readTimeUsage()
				acceptMany(b, r, batchSize, &counter)
				return readTimeUsage().since(start)
			}
			write(without)
			write(with)
			for k := range kv.Bucket(benchBuckets) {
				if err := with.Trees.RebuildTree(b.Context(), k); err != nil {
					b.Fatal(err)
				}
			}
			var ratios []float64
			var cpuWithout, cpuWith time.Duration
			for b.Loop() {
				// Alternate the order to avoid bias.
				x, y := write(without), write(with)
				y2, x2 := write(with), write(without)
				ratios = append(ratios, float64(x.wall+x2.wall)/float64(y.wall+y2.wall))
				cpuWithout, cpuWith = cpuWithout+x.cpu+x2.cpu, cpuWith+y.cpu+y2.cpu
			}
			slices.Sort(ratios)
			b.ReportMetric(ratios[len(ratios)/2], "of-without")
			b.ReportMetric(float64(cpuWithout)/float64(cpuWith), "of-without-cpu")
			b.ReportMetric(float64(cpuWithout.Nanoseconds())/float64(2*batchSize*b.N), "without-cpu-ns/write")
			b.ReportMetric(float64(cpuWith.Nanoseconds())/float64(2*batchSize*b.N), "with-cpu-ns/write")
		})
	}
}

type timeUsage struct{ wall, cpu time.Duration }

var origin = time.Now()

func readTimeUsage() timeUsage {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return timeUsage{time.Since(origin), time.Duration(u.Utime.Nano() + u.Stime.Nano())}
}

func (s timeUsage) since(o timeUsage) timeUsage { return timeUsage{s.wall - o.wall, s.cpu - o.cpu} }

func benchReplica(b *testing.B, open func() (store.Engine, error)) *Local {
	b.Helper()
	e, err := open()
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = e.Close() })
	top := topology.New(7, benchBuckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		b.Fatal(err)
	}
	return New(e, 1, func() *topology.View { return &top.View })
}

// window is the number of in-flight writes in each of two goroutines.
const window = 256

// callPool collects completed calls for reuse.
type callPool chan *Call

func (g callPool) OnCallDone(c *Call) { g <- c }

// acceptMany accepts n values of 100 bytes. Every call uses the same keys.
func acceptMany(b *testing.B, r *Local, n int, counter *uint64) {
	b.Helper()
	space := r.topology().Space()
	from := *counter
	*counter += uint64(n)
	var both sync.WaitGroup
	var failed atomic.Pointer[Call]
	for half := range 2 {
		both.Go(func() {
			free := make(callPool, window)
			for range window {
				free <- &Call{Key: make([]byte, 12), Done: free}
			}
			value := make([]byte, 100)
			for i := half; i < n; i += 2 {
				c := <-free
				if c.Status != Pending && c.Status != OK {
					failed.Store(c)
				}
				copy(c.Key, "key:")
				binary.BigEndian.PutUint64(c.Key[4:], uint64(i))
				c.Hash = space.Hash(c.Key)
				c.Bucket = space.Bucket(c.Hash)
				c.Epoch = r.topology().Route(c.Bucket).Epoch
				c.Ballot = kv.MakeBallot((from+uint64(i))*kv.Stride, 1)
				c.Item = kv.Item{Value: value, CAS: uint64(c.Ballot)}
				if r.Accept(c) {
					free <- c
				}
			}
			for range window {
				<-free
			}
		})
	}
	both.Wait()
	if c := failed.Load(); c != nil {
		b.Fatalf("%v %v", c.Status, c.Err)
	}
}

// A tree fills whole cache lines, and a write touches only one.
func TestTreeIsLaidOutForWrites(t *testing.T) {
	const line = 64
	if unsafe.Sizeof(uintptr(0)) != 8 {
		t.Skip("requires 64-bit pointers")
	}
	if got := unsafe.Sizeof(tree{}); got%line != 0 {
		t.Errorf("a tree has %d bytes", got)
	}
	if got := unsafe.Offsetof(tree{}.digests) + unsafe.Sizeof(merkle.Tree{}); got > line {
		t.Errorf("the fields that a write touches end at offset %d", got)
	}
}

// BenchmarkTreeChange measures the Merkle tree update of a write in isolation.
func BenchmarkTreeChange(b *testing.B) {
	r := benchReplica(b, func() (store.Engine, error) { return memory.Open(memory.Config{Buckets: benchBuckets}) })
	for k := range r.Trees.buckets {
		r.Trees.buckets[k].digests, r.Trees.buckets[k].built = *merkle.New(r.Trees.bucketBits(), merkle.DepthFor(1000)), true
	}
	hash := uint64(1)
	key := []byte("key")
	old, next := store.ReadResult{Record: store.Record{Ballot: 1 << 20}}, store.Record{Ballot: 2 << 20}
	b.ReportAllocs()
	for b.Loop() {
		hash = hash*6364136223846793005 + 1442695040888963407
		r.Trees.buckets[hash>>54].applyWrite(hash, key, &old, &next, 0)
	}
}

// BenchmarkTreeMemory measures the heap size of a node's 1024 Merkle trees for several record
// counts.
func BenchmarkTreeMemory(b *testing.B) {
	for _, records := range []int{1_000_000, 1 << 20, 10_000_000, 10 << 20} {
		b.Run(fmt.Sprint(records), func(b *testing.B) {
			for b.Loop() {
				before := heapBytes()
				trees := make([]tree, benchBuckets)
				depth := merkle.DepthFor(int64(records / benchBuckets))
				for k := range trees {
					trees[k].digests = *merkle.New(10, depth)
				}
				hash := uint64(1)
				for range records {
					hash = hash*6364136223846793005 + 1442695040888963407
					mixed := (hash ^ hash>>32) * 0x94d049bb133111eb
					trees[mixed>>54].digests.Update(mixed, 0, kv.Ballot(hash|1))
				}
				outgrown := 0
				for k := range trees { // Resize as the next rebuild would
					if target := trees[k].digests.TargetDepth(); target > trees[k].digests.Depth() {
						trees[k].digests = *merkle.New(10, target)
						outgrown++
					} else if target < trees[k].digests.Depth() {
						trees[k].digests.Shrink(target)
					}
				}
				b.ReportMetric(float64(heapBytes()-before)/float64(records), "B/record")
				b.ReportMetric(float64(outgrown), "recounted")
				runtime.KeepAlive(trees)
			}
		})
	}
}

func heapBytes() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
