package eventual

import (
	"testing"
	"testing/synctest"
	"time"
)

// A node that restarts alone cannot verify its clock, and its counters may be ahead or behind.
func TestLaterWriteWinsAtNodeWithUnverifiedClock(t *testing.T) {
	for name, minCounter := range map[string]uint64{"ahead": 1 << 46, "behind": 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 1, 1)
				alone := c.nodes[0]
				alone.cfg.Now = func() int64 { return 1 }
				for b := range alone.buckets {
					alone.buckets[b].completeSince = minCounter
				}
				c.partition(alone.id)
				for last, key := range []string{"key0", "key1"} {
					c.set(t, 1-last, key, "older")
					time.Sleep(time.Second)
					c.set(t, last, key, "newer")
				}
				c.heal(t, "key0", "key1")
				for _, key := range []string{"key0", "key1"} {
					if got := c.get(t, 0, key); got != "newer" {
						t.Errorf("%s is %q", key, got)
					}
				}
			})
		})
	}
}
