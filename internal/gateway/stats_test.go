package gateway

import (
	"context"
	"testing"
	"testing/synctest"

	"unkai/internal/node/status"
)

func TestStatsCacheFallsBackToPreviousFigures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, replies := newStatsCache(), make(chan *status.ClusterStats, 1)
		go c.run(t.Context(), func(ctx context.Context) *status.ClusterStats {
			select {
			case stats := <-replies:
				return stats
			case <-ctx.Done():
				return nil
			}
		})
		first, second := new(status.ClusterStats), new(status.ClusterStats)
		for i, step := range []struct{ fetched, want *status.ClusterStats }{{nil, nil}, {first, first}, {second, second}, {nil, second}} {
			replies <- step.fetched
			if got := c.get(); got != step.want {
				t.Errorf("step %d: got %p, want %p", i, got, step.want)
			}
		}
		if c.get() != second {
			t.Error("a fetch that hangs hides the previous figures")
		}
	})
}
