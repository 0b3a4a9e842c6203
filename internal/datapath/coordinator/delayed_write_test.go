package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
)

// When a partition heals, a coordinator applies the writes it had queued. They overwrite newer
// values unless they are conditional (docs/reference/CONSISTENCY.md).
func TestDelayedWriteChecksItsCondition(t *testing.T) {
	for name, c := range map[string]struct {
		compare bool
		status  kv.Status
		value   string
	}{
		"set": {false, kv.OK, "late"},
		"cas": {true, kv.Exists, "newer"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, 0)
				key := cl.keyOfFirstNode()
				first := runOps(cl.Nodes[0].Coordinator, set(key, "first"))[0]
				if first.Status != kv.OK {
					t.Fatal(first)
				}
				cl.isolateFirstNode(true)
				before, late := set(key, "before"), set(key, "late")
				before.Compare, before.CAS = c.compare, first.Item.CAS
				late.Compare, late.CAS = c.compare, first.Item.CAS
				result := make(chan kv.Result, 1)
				go runOps(cl.Nodes[0].Coordinator, before) // The late write queues behind this one
				synctest.Wait()
				go func() { result <- runOps(cl.Nodes[0].Coordinator, late)[0] }()
				time.Sleep(250 * time.Millisecond)
				newer := set(key, "newer")
				newer.Compare, newer.CAS = c.compare, first.Item.CAS
				if res := runOps(cl.Nodes[1].Coordinator, newer)[0]; res.Status != kv.OK {
					t.Fatal(res)
				}
				cl.isolateFirstNode(false)
				if res := <-result; res.Status != c.status {
					t.Errorf("the delayed write returned %v", res)
				}
				res := runOps(cl.Nodes[1].Coordinator, kv.Op{Key: []byte(key)})[0]
				if string(res.Item.Value) != c.value {
					t.Errorf("got value %q, want %q", res.Item.Value, c.value)
				}
				time.Sleep(10 * time.Second) // Let delayed messages arrive
			})
		})
	}
}

// isolateFirstNode partitions node 1 from the others, or reconnects it.
func (c *cluster) isolateFirstNode(isolated bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := 1; i < clusterSize; i++ {
		c.cut[0][i], c.cut[i][0] = isolated, isolated
	}
}
