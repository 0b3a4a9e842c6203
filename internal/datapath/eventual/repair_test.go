package eventual

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/register"
)

// One replica misses a watermark, so it keeps a tombstone that the others purge before a new write.
func TestRepairRemovesTombstoneThatOthersPurged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newCluster(t, 3, 1, 1), []byte("cart")
		hash := c.top.Space().Hash(key)
		b := c.top.Space().Bucket(hash)
		members := c.top.Route(b).Members
		c.set(t, 0, "cart", "old")
		c.do(t, 0, unkai.Op{Kind: unkai.Delete, Key: key})
		time.Sleep(time.Minute)
		c.partition(members[2])
		for _, id := range members[:2] {
			if err := c.nodes[id-1].cfg.Local.SetWatermark(b, unkai.Watermark{Counter: register.ClockCounter(now() - 1000), Seat: c.top.MaxSeat}); err != nil {
				t.Fatal(err)
			}
		}
		c.sweep(t)
		c.set(t, 0, "cart", "new")
		c.heal(t, "cart")
		digests := map[unkai.Ballot]bool{}
		for _, n := range c.nodes {
			f, _, err := n.cfg.Local.Get(b, hash, key, nil)
			if err != nil {
				t.Fatal(err)
			}
			digests[f.Record.Promise] = true
		}
		if len(digests) != 1 {
			t.Errorf("the replicas still differ: %v", digests)
		}
	})
}
