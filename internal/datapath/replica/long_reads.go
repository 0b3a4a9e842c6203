package replica

import (
	"context"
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

// StopBackgroundReads waits for the goroutines that serve slow requests, and prevents new ones. Call
// it before closing the store.
func (r *Local) StopBackgroundReads() {
	r.stopReads.Do(func() {
		_ = r.backgroundReads.Acquire(context.Background(), maxBackgroundReads) // Only its context can make it fail
	})
}
