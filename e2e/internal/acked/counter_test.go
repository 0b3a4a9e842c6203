package acked

import (
	"errors"
	"testing"
)

func TestCounterLiesBetweenAcknowledgedAndSent(t *testing.T) {
	for n, want := range []error{ErrLostWrite, nil, nil, ErrNeverWritten} {
		var c Counter
		c.StartIncrement()
		c.StartIncrement()
		c.Acknowledge()
		if err := c.CheckFinal(int64(n)); !errors.Is(err, want) {
			t.Errorf("%d: got %v, want %v", n, err, want)
		}
		if err := c.CheckFinal(int64(n + 1)); !errors.Is(err, ErrNeverWritten) {
			t.Errorf("the counter rose from %d without an increment: got %v", n, err)
		}
	}
}
