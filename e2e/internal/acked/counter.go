package acked

import (
	"fmt"
	"sync/atomic"
)

// Counter is the history of a key that starts at 0, and that any number of goroutines increment by 1.
type Counter struct{ sent, acked atomic.Int64 }

// StartIncrement records an increment before it is sent.
func (c *Counter) StartIncrement() { c.sent.Add(1) }

// Acknowledge records that the server has applied an increment.
func (c *Counter) Acknowledge() { c.acked.Add(1) }

// CheckFinal returns an error unless n lies between the acknowledged and the sent increments. Call it
// when no earlier increment can still take effect. The history then continues from n.
func (c *Counter) CheckFinal(n int64) error {
	acked, sent := c.acked.Swap(n), c.sent.Swap(n)
	switch {
	case n < acked:
		return fmt.Errorf("%w: got %d after %d acknowledged increments", ErrLostWrite, n, acked)
	case n > sent:
		return fmt.Errorf("%w: got %d after %d sent increments", ErrNeverWritten, n, sent)
	}
	return nil
}
