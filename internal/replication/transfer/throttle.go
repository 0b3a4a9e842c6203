package transfer

import (
	"context"
	"sync"
	"time"

	"unkai/internal/base/wait"
)

// This file throttles a sender. The throttle consists of the adaptive limit that protects client latency, and the
// rate limit that an operator sets.

// stopCheckInterval is how often a throttled sender checks whether its job has stopped.
const stopCheckInterval = 100 * time.Millisecond

// waitToSend blocks until the throttle allows bytes more. It fails early if the job is paused or
// cancelled, so that a stopped job does not delay other traffic. Callers wait before they send,
// because many buckets start migrating together and their first messages would form a burst.
func (s *sender) waitToSend(ctx context.Context, bytes int) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() {
		for range wait.Ticks(ctx.Done(), stopCheckInterval) {
			if _, err := s.rateLimit(); err != nil {
				cancel(err)
			}
		}
	})
	err := s.waitForQuota(ctx, bytes)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return err
}
