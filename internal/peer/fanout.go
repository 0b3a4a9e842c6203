package peer

import (
	"context"
	"time"

	"unkai/internal/base/wait"
)

// FanOut runs call concurrently for each node ID or address, with a shared timeout, and returns the
// results in the order of nodes.
// It waits for every call, so the timeout applies only if call observes its context.
func FanOut[N, T any](ctx context.Context, nodes []N, timeout time.Duration, call func(context.Context, N) T) []T {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	out := make([]T, len(nodes))
	wait.ForEach(nodes, func(i int, id N) { out[i] = call(ctx, id) })
	return out
}
