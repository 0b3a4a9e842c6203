package eventual

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// Nodes learn of a new home zone at different times, and writes replicate with a delay. A read at
// either coordinator must still return the other's last write.
func TestReadsAreFreshWhileTheHomeChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newCluster(t, 3, 1, 1), []byte("key")
		b := c.top.Space().Bucket(c.top.Space().Hash(key))
		route := c.top.Route(b)
		previous, home := c.nodes[route.Members[0]-1], c.nodes[route.Members[2]-1]
		c.top.Nodes[home.id-1].Zone = "home"
		next, err := c.top.UpdateNamespace([]byte("k"), topology.NamespaceUpdate{Home: new("home")}, now())
		if err == nil {
			err = next.Seal()
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range c.nodes {
			n.latency = 30 * time.Millisecond
			n.OnBucketEqual(b, route.Epoch, n.Timestamp(), true)
		}
		checkFresh := func(value string, writer, reader *node) (writeTime time.Duration) {
			t.Helper()
			start := time.Now()
			writer.Do(&unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: key, Value: []byte(value)}}})
			writeTime = time.Since(start)
			get := unkai.Batch{Ops: []unkai.Op{{Key: key}}}
			if reader.Do(&get); string(get.Results[0].Item.Value) != value {
				t.Errorf("read %q after a write of %q", get.Results[0].Item.Value, value)
			}
			time.Sleep(time.Second)
			return writeTime
		}
		useNext := func(n *node) {
			n.cfg.Topology = func() *topology.View { return &next.View }
			n.observeOrder(&next.View)
		}
		useNext(home)
		checkFresh("at the new coordinator", home, previous)
		checkFresh("at the previous coordinator", previous, home)

		useNext(previous)
		time.Sleep(orderTransition)
		for _, n := range []*node{previous, home} {
			if n.endTransitionIfDue(); n.NeedsComparison(b) != (n == home) {
				t.Errorf("node %v: NeedsComparison is %t", n.id, n != home)
			}
			n.OnBucketEqual(b, route.Epoch, n.Timestamp(), true)
		}
		if d := checkFresh("after the transition", home, previous); d != 0 {
			t.Errorf("a write in the home zone took %v", d)
		}
		checkFresh("from a router with the old topology", previous, home)
	})
}
