package coordinator_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/test/topologytest"
)

// runOnCache is runOnThreeReplicas for a key in a cache namespace.
func runOnCache(t *testing.T, test func(t *testing.T, c *scriptedCluster, key string)) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		top := c.Nodes[0].KnownTopology().Flush()
		settings := topology.NamespaceSettings{Evict: true, MaxBytes: 1 << 30}
		top.Namespaces = []topology.Namespace{{Prefix: []byte(key), R: 2, W: 2, NamespaceSettings: settings}}
		c.publish(topologytest.Seal(top, nil), 0, 1, 2)
		c.run(0, set(key, "10"))
		c.pass(time.Second)
		test(t, c, key)
	})
}

// holdKey occupies a key on node 0 for a duration, so that the operations that arrive in that time share a round.
func (c *scriptedCluster) holdKey(key string, d time.Duration) {
	c.setScript(func(m message) fate {
		if m.kind == acceptCall {
			return fate{responseDelay: d}
		}
		return fate{}
	})
	c.start(0, set(key, "10"))
	c.pass(10 * time.Millisecond)
}

// loseAcceptResponses lets the next accept of node 0 reach all replicas. The node stops waiting for the remote
// responses after a duration.
func (c *scriptedCluster) loseAcceptResponses(d time.Duration) {
	c.setScript(func(m message) fate {
		if m.kind == acceptCall && m.from == 0 && m.to != 0 {
			return fate{losesResponse: true, responseDelay: d}
		}
		return fate{}
	})
}

// readThenFlush reads a key on node 1, and then flushes it.
func (c *scriptedCluster) readThenFlush(key string) kv.Result {
	res := c.run(1, get(key))
	c.publish(c.nextFlush(), 0, 1, 2)
	return res
}

// A client reads the value of a round with a set, another set and an increment. The second set then times out.
func TestEvictedRoundKeepsEffectOfAbandonedWrite(t *testing.T) {
	runOnCache(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.holdKey(key, 500*time.Millisecond)
		c.loseAcceptResponses(540 * time.Millisecond)
		first := c.start(0, set(key, "10"+strings.Repeat(" ", 1<<19))) // Its size extends its timeout
		c.pass(time.Millisecond)
		second := c.start(0, set(key, "20"))
		c.pass(400 * time.Millisecond)
		incremented := c.start(0, incr(key))
		c.pass(200 * time.Millisecond)
		if got := formatResult(c.readThenFlush(key)); got != "ok 21" {
			t.Fatalf("before the flush: %s", got)
		}
		if first, second := <-first, <-second; first.Status != kv.OK || second.Status != kv.InDoubt {
			t.Fatalf("the sets returned %s and %s", formatResult(first), formatResult(second))
		}
		if res := <-incremented; res.Status != kv.OK || res.Number != 21 {
			t.Errorf("a client has read 21, and the increment returned %v and %d", res.Status, res.Number)
		}
	})
}

func TestEvictedSetReturnsUniqueThatClientsHaveRead(t *testing.T) {
	runOnCache(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.loseAcceptResponses(100 * time.Millisecond)
		stored := c.start(0, set(key, "new"))
		c.pass(50 * time.Millisecond)
		read := c.readThenFlush(key)
		if got := formatResult(read); got != "ok new" {
			t.Fatalf("before the flush: %s", got)
		}
		if res := <-stored; res.Status != kv.OK || res.Item.CAS != read.Item.CAS {
			t.Errorf("a client has read the unique %d, and the set returned %+v", read.Item.CAS, res)
		}
	})
}

// cacheLimits rejects growth until hasSpace is set.
type cacheLimits struct {
	fullNamespace
	hasSpace atomic.Bool
}

func (l *cacheLimits) AdmitGrowth([]byte, int) error {
	if l.hasSpace.Load() {
		return nil
	}
	return store.ErrFull
}

// A full cache refuses a set, so the increment in the same round depends on the old value. The flush frees space.
func TestIncrementAfterRefusedSetIsNotEvicted(t *testing.T) {
	runOnCache(t, func(t *testing.T, c *scriptedCluster, key string) {
		limits := new(cacheLimits)
		larger := set(key, "500")
		larger.Limits = limits
		c.holdKey(key, 50*time.Millisecond)
		c.loseAcceptResponses(200 * time.Millisecond)
		c.start(0, larger)
		c.pass(time.Millisecond)
		incremented := c.start(0, incr(key))
		c.pass(100 * time.Millisecond)
		if got := formatResult(c.readThenFlush(key)); got != "ok 11" {
			t.Fatalf("before the flush: %s", got)
		}
		limits.hasSpace.Store(true)
		if res := <-incremented; res.Status != kv.InDoubt {
			t.Errorf("a client has read 11, and the increment returned %v and %d", res.Status, res.Number)
		}
	})
}
