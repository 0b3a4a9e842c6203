package network

import (
	"sync"
	"time"

	"unkai/e2e/internal/acked"
	"unkai/e2e/internal/workload"
)

// keyProber alternately writes and reads one key through one node, and records when each operation
// succeeds. Package acked checks the reads.
type keyProber struct {
	node     int
	key      *acked.Key
	replicas []int // The key's replicas, coordinator first
	client   *workload.Client

	mu      sync.Mutex
	results []probeResult
}

// probeResult is the outcome of one operation of a keyProber.
type probeResult struct {
	start   time.Time
	latency time.Duration
	isWrite bool
	err     error
}

// probeInterval is the pause between a keyProber's operations.
const probeInterval = 200 * time.Millisecond

// run sends operations until stop is closed.
func (prober *keyProber) run(stop <-chan struct{}) {
	defer prober.client.Disconnect()
	for i := 0; ; i++ {
		begun := time.Now()
		var err error
		if i%2 == 0 {
			err = prober.client.Set(prober.key, nil)
		} else {
			err = prober.client.Get(prober.key)
		}
		prober.mu.Lock()
		prober.results = append(prober.results, probeResult{begun, time.Since(begun), i%2 == 0, err})
		prober.mu.Unlock()
		select {
		case <-stop:
			return
		case <-time.After(probeInterval):
		}
	}
}

// resultsBetween returns the results of the operations that started in [from, until).
func (prober *keyProber) resultsBetween(from, until time.Time) (out []probeResult) {
	prober.mu.Lock()
	defer prober.mu.Unlock()
	for _, r := range prober.results {
		if !r.start.Before(from) && r.start.Before(until) {
			out = append(out, r)
		}
	}
	return out
}
