package disk

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"unkai/e2e/internal/acked"
	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/workload"
)

// randomLoad sets, deletes and reads random keys through all nodes of a cluster. Each key belongs to
// one worker, and package acked checks every read.
type randomLoad struct {
	cluster   *harness.Cluster
	keys      [][]*acked.Key // Indexed by worker
	succeeded atomic.Int64   // Operations
	latency   harness.LatencyMonitor

	mu        sync.Mutex
	violation error // An impossible read
	lastErr   error
}

const (
	numWorkers    = 6
	keysPerWorker = 60
)

func newRandomLoad(c *harness.Cluster) *randomLoad {
	l := &randomLoad{cluster: c}
	for i := range numWorkers {
		var keys []*acked.Key
		for j := range keysPerWorker {
			keys = append(keys, acked.NewKey(fmt.Sprintf("kept%d-%d", i, j)))
		}
		l.keys = append(l.keys, keys)
	}
	return l
}

// runDuring runs the load against the cluster's current nodes until f returns.
func (l *randomLoad) runDuring(seed uint64, f func()) {
	t, addrs := l.cluster.T, l.cluster.Endpoints()
	t.Helper()
	stop := make(chan struct{})
	var workers sync.WaitGroup
	for i, keys := range l.keys {
		workers.Go(func() { l.runWorker(harness.NewRand(seed, i), addrs, keys, stop) })
	}
	defer func() {
		close(stop)
		workers.Wait()
		if l.violation != nil {
			t.Fatal(l.violation)
		}
		l.latency.CheckMaxLatency(t)
	}()
	f()
}

// awaitAcks waits until n more operations have succeeded.
func (l *randomLoad) awaitAcks(n int64) {
	l.cluster.T.Helper()
	target := l.succeeded.Load() + n
	harness.Eventually(l.cluster.T, "operations are acknowledged", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.violation != nil {
			l.cluster.T.Fatal(l.violation)
		}
		if got := l.succeeded.Load(); got < target {
			return fmt.Errorf("%d are missing; last error: %w", target-got, l.lastErr)
		}
		return nil
	})
}

// runWorker sends operations on keys to random nodes until stop is closed.
func (l *randomLoad) runWorker(r *rand.Rand, addrs []string, keys []*acked.Key, stop <-chan struct{}) {
	var clients []*workload.Client
	for _, addr := range addrs {
		client := workload.NewClient(addr)
		defer client.Disconnect()
		clients = append(clients, client)
	}
	for {
		select {
		case <-stop:
			return
		default:
		}
		client, key := clients[r.IntN(len(clients))], keys[r.IntN(len(keys))]
		startTime := time.Now()
		err := sendRandomOp(r, client, key)
		l.latency.RecordOp(key.Name(), startTime)
		if err == nil {
			l.succeeded.Add(1)
			continue
		}
		l.recordFailure(key, err)
		harness.Pause(5 * time.Millisecond) // Back off while a node is down
	}
}

func sendRandomOp(r *rand.Rand, client *workload.Client, key *acked.Key) error {
	switch r.IntN(6) {
	case 0, 1, 2:
		return client.Set(key, bytes.Repeat([]byte("x"), r.IntN(400)))
	case 3, 4:
		return client.Delete(key)
	default:
		return client.Get(key)
	}
}

func (l *randomLoad) recordFailure(key *acked.Key, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastErr = err
	if l.violation == nil {
		l.violation = key.Violation()
	}
}
