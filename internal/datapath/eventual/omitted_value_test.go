package eventual

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
)

func TestTouchSendsValueOnlyWhereItIsMissing(t *testing.T) {
	const key, value = "cart", "three apples"
	missWrite := func(t *testing.T, c *cluster, last *node) {
		c.partition(last.id)
		c.set(t, 0, key, value)
		c.partition()
	}
	for _, tc := range []struct {
		name        string
		prepare     func(t *testing.T, c *cluster, last *node)
		wantSent    int // Copies of the value
		wantWritten int
	}{
		{"all replicas have the value", func(*testing.T, *cluster, *node) {}, 0, 0},
		{"one replica has missed the write", missWrite, 1, 1},
		{"that replica responds after the touch has ended", func(t *testing.T, c *cluster, last *node) {
			missWrite(t, c, last)
			last.latency = 10 * time.Second
		}, 1, 1},
		{"the replicas are preferred during a transition", func(_ *testing.T, c *cluster, _ *node) {
			c.coordinatorOf(key, 0).order.inTransition.Store(true)
		}, 2, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 1, 2)
				hash := c.top.Space().Hash([]byte(key))
				bucket := c.top.Space().Bucket(hash)
				c.set(t, 0, key, value)
				tc.prepare(t, c, c.nodes[c.top.Route(bucket).Members[2]-1])
				for _, n := range c.nodes {
					n.receivedBytes.Store(0)
					n.writtenBytes.Store(0)
				}
				expiry := now() + time.Hour.Milliseconds()
				c.do(t, 0, kv.Op{Kind: kv.Touch, Key: []byte(key), Expiry: expiry})
				time.Sleep(time.Minute)
				sent, written := 0, 0
				for _, n := range c.nodes {
					sent += int(n.receivedBytes.Load())
					written += int(n.writtenBytes.Load())
					f, err := n.store.Head(bucket, hash, []byte(key))
					if got := c.siblings(t, n, key); err != nil || f.Record.Item.Expiry != expiry || !slices.Equal(got, []string{value}) {
						t.Errorf("node %v has %q until %d, want until %d; error %v", n.id, got, f.Record.Item.Expiry, expiry, err)
					}
				}
				if sent != tc.wantSent*len(value) || written != tc.wantWritten*len(value) {
					t.Errorf("the touch sent %d bytes and wrote %d, want %d and %d copies of the value", sent, written, tc.wantSent, tc.wantWritten)
				}
			})
		})
	}
}
