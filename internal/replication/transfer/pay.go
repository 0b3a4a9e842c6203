package transfer

import (
	"context"
	"sync"
	"time"
)

// payLooks is how often who waits looks whether the bucket is still to be sent.
const payLooks = 100 * time.Millisecond

// pay waits until bytes may be sent, but no longer than the bucket is to be sent: a job that was
// paused or cancelled meanwhile must not keep others waiting. It is before they are sent, since many
// buckets set out at once: their first messages would go out together.
func (c *sender) pay(ctx context.Context, bytes int) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var looking sync.WaitGroup
	defer looking.Wait()
	done := make(chan struct{})
	defer close(done)
	looking.Go(func() {
		for {
			if _, err := c.allowed(); err != nil {
				cancel(err)
				return
			}
			select {
			case <-done:
				return
			case <-time.After(payLooks):
			}
		}
	})
	err := c.spend(ctx, bytes)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return err
}

// answered tells how a receiver took what it was sent.
func (m *Migrator) answered(took time.Duration, refused bool) {
	if m.Throttle != nil {
		m.Throttle.RecordResponse(took, refused)
	}
}
