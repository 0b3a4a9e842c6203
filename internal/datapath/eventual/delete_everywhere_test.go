package eventual

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestDeleteEverywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		keys := [][]byte{[]byte("cart")}
		first := c.coordinatorOf("cart", 0)
		other := c.nodes[first.id%3]
		c.partition(other.id)
		c.set(t, 1, "cart", "only copy")
		if _, err := first.DeleteEverywhere(keys); !errors.Is(err, errUnconfirmed) {
			t.Errorf("with an unreachable replica: %v", err)
		}
		c.partition()
		other.latency = time.Minute
		if _, err := first.DeleteEverywhere(keys); !errors.Is(err, errUnconfirmed) {
			t.Errorf("with a slow replica: %v", err)
		}
		other.latency = 2 * peerGrace
		c.repair(t, 0, nil) // The coordinator now trusts its own record.
		if n, err := first.DeleteEverywhere(keys); n != 1 || err != nil {
			t.Errorf("deleted %d keys: %v", n, err)
		}
		for _, n := range c.nodes {
			if got := c.siblings(t, n, "cart"); len(got) > 0 {
				t.Errorf("node %v still has %q", n.id, got)
			}
		}
	})
}
