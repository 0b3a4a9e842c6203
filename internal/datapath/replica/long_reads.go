package replica

import (
	"sync"
	"time"
)

// A long msgMany can take a while on a slow disk, so it gets a longer timeout. It also runs in
// its own goroutine, so that it does not delay the other requests and the pings on its connection.
//
// While the store is device-bound, every request runs in its own goroutine. A connection would
// otherwise have only one disk read in flight. This can reorder requests, as the network can.

const (
	// ShortBatchOps is the number of operations that the ordinary timeouts allow for.
	// It equals frontend.MaxOps, the limit of an ordinary client batch.
	ShortBatchOps = 128
	// timeoutPerRead is the allowance for each further read.
	// It allows for a disk that serves only 250 reads per second.
	timeoutPerRead = 4 * time.Millisecond
	// maxBackgroundReads limits these goroutines. Further requests block their connection.
	// AttachValue shares the limit, and fails instead of blocking.
	maxBackgroundReads = 256
)

// LongReadTimeout returns the additional timeout for reading the given number of keys.
func LongReadTimeout(keys int) time.Duration {
	return time.Duration(max(keys-ShortBatchOps, 0)) * timeoutPerRead
}

// backgroundReads tracks the goroutines that serve slow requests. The zero value is ready to use.
type backgroundReads struct {
	running sync.WaitGroup

	mu      sync.Mutex // Guards count, stopped and running.Add
	count   int
	stopped bool
}

// tryStart reports whether another goroutine may start. That goroutine must call finish.
func (b *backgroundReads) tryStart() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stopped || b.count >= maxBackgroundReads {
		return false
	}
	b.count++
	b.running.Add(1)
	return true
}

func (b *backgroundReads) finish() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.count--
	b.running.Done()
}

// StopBackgroundReads waits for the goroutines that serve slow requests, and prevents new ones. Call
// it before closing the store.
func (r *Local) StopBackgroundReads() {
	b := &r.backgroundReads
	b.mu.Lock()
	b.stopped = true
	b.mu.Unlock()
	b.running.Wait()
}
