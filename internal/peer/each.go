package peer

import (
	"context"
	"sync"
	"time"
)

// FanOut asks nodes, or whoever is at addresses, at once, for so long at most, and returns the
// answers in their order.
func FanOut[N, T any](ctx context.Context, nodes []N, limit time.Duration, ask func(context.Context, N) T) []T {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	out := make([]T, len(nodes))
	var all sync.WaitGroup
	for i, id := range nodes {
		all.Go(func() { out[i] = ask(ctx, id) })
	}
	all.Wait()
	return out
}
