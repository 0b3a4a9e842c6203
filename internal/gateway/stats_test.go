package gateway

import (
	"context"
	"testing"
	"testing/synctest"

	"unkai/internal/process/stats"
)

func TestStatsCacheFallsBackToPreviousValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, replies := newStatsCache(), make(chan *stats.Cluster, 1)
		go c.run(t.Context(), func(ctx context.Context) *stats.Cluster {
			select {
			case reply := <-replies:
				return reply
			case <-ctx.Done():
				return nil
			}
		})
		first, second := new(stats.Cluster), new(stats.Cluster)
		for i, step := range []struct{ fetched, want *stats.Cluster }{{nil, nil}, {first, first}, {second, second}, {nil, second}} {
			replies <- step.fetched
			if got := c.get(); got != step.want {
				t.Errorf("step %d: got %p, want %p", i, got, step.want)
			}
		}
		if c.get() != second {
			t.Error("a hanging fetch hides the previous values")
		}
	})
}
