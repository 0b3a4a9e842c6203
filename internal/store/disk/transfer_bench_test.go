package disk

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/storetest"
)

// BenchmarkCopy transfers buckets into an empty store as a joining node does. Buckets are written
// concurrently, and each waits for one message to be durable before the next. Each case runs with sorted runs
// and with single writes.
func BenchmarkCopy(b *testing.B) {
	for _, shape := range []struct{ size, buckets, records int }{{100, 512, 800}, {4000, 512, 40}, {100, 32, 8000}} {
		name := fmt.Sprintf("%dx%dx%dB", shape.buckets, shape.records, shape.size)
		b.Run(name+"/runs", func(b *testing.B) {
			benchCopy(b, store.Engine.WriteNew, shape.size, shape.buckets, shape.records)
		})
		b.Run(name+"/single", func(b *testing.B) {
			benchCopy(b, storetest.WriteEach, shape.size, shape.buckets, shape.records)
		})
	}
}

// writeNewFunc is an implementation of store.Engine.WriteNew.
type writeNewFunc func(store.Engine, kv.Bucket, []store.Entry, []int, *store.Write) []int

// transferMessageSize is the number of bytes that a joining node writes at a time.
const transferMessageSize = 256 << 10

// benchCopy runs one case.
func benchCopy(b *testing.B, writeNew writeNewFunc, size, buckets, records int) {
	value := incompressibleBytes(size + 1<<16)
	var cpuTime time.Duration
	var written, files int64
	for b.Loop() {
		b.StopTimer()
		cfg := testConfig(nil)
		cfg.Dir, cfg.CacheBytes, cfg.Buckets = b.TempDir(), 64<<20, 1024
		e := mustOpen(b, cfg)
		start := processCPUTime()
		b.StartTimer()
		var next atomic.Int64
		var wg sync.WaitGroup
		for range 48 {
			wg.Go(func() {
				for {
					bucket := next.Add(1) - 1
					if bucket >= int64(buckets) {
						return
					}
					copyBucket(b, e, writeNew, kv.Bucket(bucket), records, size, value)
				}
			})
		}
		wg.Wait()
		b.StopTimer()
		if err := e.db.Flush(); err != nil { // Include the cost of the deferred flush
			b.Fatal(err)
		}
		m := e.db.Metrics()
		mustClose(b, e) // Waits for background work
		cpuTime += processCPUTime() - start
		written += int64(m.WAL.BytesWritten)
		for i := range m.Levels {
			l := &m.Levels[i]
			written += int64(l.TableBytesFlushed + l.TableBytesCompacted)
			files += l.TablesCount
		}
		b.StartTimer()
	}
	n := float64(b.N) * float64(buckets) * float64(records)
	rec := benchRecord(1<<16, value[:size])
	bytes := n * float64(layout.RecordKeyPrefixLen+len(copyKey(0, 0))+store.EncodedLen(&rec))
	b.ReportMetric(float64(cpuTime)/n, "cpu-ns/record")
	b.ReportMetric(float64(written)/bytes, "write-amp")
	b.ReportMetric(float64(files)/float64(b.N), "tables")
	b.ReportMetric(n/b.Elapsed().Seconds(), "records/s")
}

func copyKey(bucket kv.Bucket, i uint64) []byte {
	return fmt.Appendf(nil, "key-%05d-%07d", bucket, i)
}

func copyBucket(b *testing.B, e *Engine, writeNew writeNewFunc, bucket kv.Bucket, records, size int, value []byte) {
	var entries []store.Entry
	for i := range uint64(records) {
		var en store.Entry
		en.Key = copyKey(bucket, i)
		en.Hash = testHash(string(en.Key))
		en.Record = benchRecord(1<<16, value[en.Hash%(1<<16):][:size])
		entries = append(entries, en)
	}
	slices.SortFunc(entries, func(x, y store.Entry) int {
		if isOrdered(&x, &y) {
			return -1
		}
		return 1
	})
	done := make(writeChan, 1)
	for len(entries) > 0 {
		n := min(len(entries), transferMessageSize/(size+60))
		_ = writeNew(e, bucket, entries[:n], nil, &store.Write{Callback: done}) // Ignore the few skipped entries
		if w := <-done; w.Err != nil {
			b.Error(w.Err)
		}
		entries = entries[n:]
	}
}

func processCPUTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
