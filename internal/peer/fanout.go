package peer

import (
	"context"
	"sync"
	"time"
)

// FanOut runs call concurrently for each node ID or address, with a shared timeout, and returns the
// results in the order of nodes.
// It waits for every call, so the timeout applies only if call observes its context.
func FanOut[N, T any](ctx context.Context, nodes []N, timeout time.Duration, call func(context.Context, N) T) []T {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	out := make([]T, len(nodes))
	var wg sync.WaitGroup
	for i, id := range nodes {
		wg.Go(func() { out[i] = call(ctx, id) })
	}
	wg.Wait()
	return out
}
