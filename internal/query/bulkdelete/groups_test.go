package bulkdelete

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"unkai/internal/core/command"
	"unkai/internal/core/groupcmd"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/topologytest"
)

// groupCluster stores one group of the namespace "a:", and applies operations to it as a coordinator does.
type groupCluster struct {
	Replicas
	t               *testing.T
	env             groupcmd.Env
	record          kv.Item
	operations      int
	beforeOperation func() // May be nil
	failures        int    // The number of operations that fail at first
}

const groupName = "a: {t}"

// newGroupCluster stores the given number of keys with each prefix, which must have the tag t.
func newGroupCluster(t *testing.T, keys int, prefixes ...string) *groupCluster {
	top := topologytest.New(topologytest.Shape{Buckets: 16, N: 1})
	top = topologytest.Seal(top.UpdateNamespace([]byte("a:"), topology.NamespaceUpdate{HashTags: new(true)}, 0))
	top = topologytest.Seal(top.CommitModeChange([]topology.KeyCount{{Node: 1, Epoch: top.Epoch}}))
	var group hashtag.Group
	for _, prefix := range prefixes {
		for i := range keys {
			item := kv.Item{Value: []byte("v"), CAS: 1, Expiry: 5000}
			group.Put(fmt.Appendf(nil, "%s%05d", prefix, i), item)
		}
	}
	return &groupCluster{
		t:      t,
		env:    groupcmd.Env{Env: command.Env{Now: 1000, CAS: 1, MaxValueLen: 1 << 20}, Topology: &top.View},
		record: kv.Item{Value: group.Append(nil), Flags: hashtag.Flags, CAS: 1, Expiry: group.Expiry()},
	}
}

func (c *groupCluster) members() []hashtag.Member {
	if !c.record.Exists() {
		return nil
	}
	group, err := hashtag.Decode(&c.record)
	if err != nil {
		c.t.Fatal(err)
	}
	return group.Members
}

func (c *groupCluster) apply(op kv.Op) (res kv.Result) {
	if !op.WholeGroup {
		op.Key, op.Member = []byte(groupName), string(op.Key)
	}
	c.env.CAS++
	c.env.Apply(&c.record, &op, &res, nil)
	return res
}

func (c *groupCluster) Do(b *kv.Batch) {
	if c.beforeOperation != nil {
		c.beforeOperation()
	}
	res := kv.Result{Status: kv.Failed, Err: context.DeadlineExceeded}
	if c.operations >= c.failures {
		res = c.apply(b.Ops[len(b.Results)])
	}
	b.Results = append(b.Results, res)
	c.operations++
}

func (c *groupCluster) ListPage(_ context.Context, q *kv.List) (kv.Page, error) {
	page := kv.Page{Done: true}
	for _, m := range c.members() {
		if bytes.HasPrefix(m.Key, q.Prefixes[0]) {
			page.Keys = append(page.Keys, kv.Listed{Key: m.Key, Hash: 7})
		}
	}
	return page, nil
}

func (c *groupCluster) deletePrefix(prefix string) (deleted int64) {
	d := New(Config{Cluster: c, Topology: func() *topology.View { return c.env.Topology }})
	if err := d.Delete(c.t.Context(), []byte(prefix), func(p Progress) { deleted = p.Deleted }); err != nil {
		c.t.Fatal(err)
	}
	return deleted
}

// Every operation on a member rewrites its group, so one for each key would take quadratic time.
func TestLargeGroupIsRewrittenOnce(t *testing.T) {
	const keys = 1000
	c := newGroupCluster(t, keys, "a:{t}new:", "a:{t}old:")
	for _, step := range []struct {
		prefix    string
		remaining int
	}{{"a:{t}old:", keys}, {"a:{t}", 0}} {
		c.operations = 0
		deleted := c.deletePrefix(step.prefix)
		if deleted != keys || len(c.members()) != step.remaining || c.operations != 1 {
			t.Errorf("%s: %d operations deleted %d keys and left %d",
				step.prefix, c.operations, deleted, len(c.members()))
		}
		for _, m := range c.members() {
			if !bytes.HasPrefix(m.Key, []byte("a:{t}new:")) || m.Item.CAS != 1 || m.Item.Expiry != 5000 {
				t.Fatalf("%s: %q is now %+v", step.prefix, m.Key, m.Item)
			}
		}
	}
}

// The delete loses no concurrent write to another key of the group, and such writes do not make it slower.
func TestDeleteKeepsConcurrentWritesToGroup(t *testing.T) {
	const keys = 1000
	c := newGroupCluster(t, keys, "a:{t}old:")
	c.beforeOperation = func() {
		c.apply(kv.Op{Kind: kv.Set, Key: fmt.Append(nil, "a:{t}new:", c.operations)})
	}
	deleted := c.deletePrefix("a:{t}old:")
	if deleted != keys || c.operations != 1 || len(c.members()) != c.operations {
		t.Errorf("%d operations deleted %d keys and left %d", c.operations, deleted, len(c.members()))
	}
}

func TestFailedDeleteOfGroupIsRepeatedAsWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 100
		c := newGroupCluster(t, keys, "a:{t}old:")
		c.failures = 2
		if deleted := c.deletePrefix("a:{t}old:"); deleted != keys || c.operations != c.failures+1 {
			t.Errorf("%d operations deleted %d keys", c.operations, deleted)
		}
	})
}
