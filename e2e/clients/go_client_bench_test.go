package clients

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/client"
	"unkai/e2e/internal/harness"
)

// BenchmarkGoClient compares package client with gomemcache on five nodes. Both get all addresses.
// The libraries take turns, so that a change in the machine's speed affects them equally. One
// iteration is one turn of each: run it with -benchtime 5x.
func BenchmarkGoClient(b *testing.B) {
	const keyCount, opsPerTurn = 1000, 1000
	c := &harness.Cluster{T: b}
	c.GrowTo(5)
	native, err := client.Dial(b.Context(), c.Endpoints(), client.Options{})
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = native.Close() }()
	generic := memcache.New(c.Endpoints()...)
	generic.Timeout, generic.MaxIdleConns = 10*time.Second, 64
	defer func() { _ = generic.Close() }()

	value, keys := make([]byte, 100), make([]string, keyCount)
	for i := range keys {
		keys[i] = fmt.Sprint("key:", i)
	}
	type operation func(key string) error
	libraries := []string{"client", "gomemcache"}
	for _, workload := range []struct {
		name string
		ops  []operation // For each library
	}{
		{"set", []operation{
			func(key string) error { return native.Set(b.Context(), client.Item{Key: key, Value: value}) },
			func(key string) error { return generic.Set(&memcache.Item{Key: key, Value: value}) },
		}},
		{"get", []operation{
			func(key string) error { _, err := native.Get(b.Context(), key); return err },
			func(key string) error { _, err := generic.Get(key); return err },
		}},
	} {
		for _, key := range keys {
			if err := generic.Set(&memcache.Item{Key: key, Value: value}); err != nil {
				b.Fatal(err)
			}
		}
		for _, goroutines := range []int{1, 16} {
			b.Run(fmt.Sprintf("%s/goroutines=%d", workload.name, goroutines), func(b *testing.B) {
				latencies, cpu := make([][]time.Duration, len(libraries)), make([]float64, len(libraries))
				for b.Loop() {
					for i, op := range workload.ops {
						before := sumServerCPU(b, c)
						latencies[i] = append(latencies[i], measureLatencies(b, goroutines, opsPerTurn, keys, op)...)
						cpu[i] += sumServerCPU(b, c) - before
					}
				}
				b.ReportMetric(0, "ns/op")
				for i, name := range libraries {
					slices.Sort(latencies[i])
					b.ReportMetric(latencies[i][len(latencies[i])/2].Seconds()*1e6, name+"-median-µs")
					b.ReportMetric(cpu[i]*1e6/float64(len(latencies[i])), name+"-server-cpu-µs/op")
				}
			})
		}
	}
}

// measureLatencies runs op count times on random keys.
func measureLatencies(b *testing.B, goroutines, count int, keys []string, op func(key string) error) []time.Duration {
	latencies := make([]time.Duration, count)
	var wg sync.WaitGroup
	for first := range goroutines {
		wg.Go(func() {
			for i := first; i < count; i += goroutines {
				start := time.Now()
				if err := op(keys[rand.IntN(len(keys))]); err != nil {
					b.Error(err)
					return
				}
				latencies[i] = time.Since(start)
			}
		})
	}
	wg.Wait()
	return latencies
}

// sumServerCPU returns the CPU time that all nodes have used, in seconds.
func sumServerCPU(b *testing.B, c *harness.Cluster) (total float64) {
	for _, m := range c.Members {
		conn := harness.Connect(b, m.Process)
		for _, name := range []string{"rusage_user", "rusage_system"} {
			seconds, err := strconv.ParseFloat(conn.ReadStat(b, name), 64)
			if err != nil {
				b.Fatal(err)
			}
			total += seconds
		}
	}
	return total
}
