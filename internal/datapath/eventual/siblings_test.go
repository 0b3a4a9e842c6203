package eventual

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/test/testenv"
)

// replicasOf returns a key's replicas and one other node.
func (c *cluster) replicasOf(key string) (replicas []kv.NodeID, other kv.NodeID) {
	replicas = c.top.Route(c.top.Space().Bucket(c.top.Space().Hash([]byte(key)))).Members
	for other = 1; slices.Contains(replicas, other); other++ {
	}
	return replicas, other
}

// Only a write that the client means to overwrite the key replaces what the node has handed off.
func TestSuccessiveWritesOfAStandIn(t *testing.T) {
	set := func(value string) kv.Op { return kv.Op{Kind: kv.Set, Value: []byte(value)} }
	add := func(value string) kv.Op { return kv.Op{Kind: kv.Add, Value: []byte(value)} }
	incr, del := kv.Op{Kind: kv.Increment, Delta: 5}, kv.Op{Kind: kv.Delete}
	for name, test := range map[string]struct {
		partitions [][]kv.Op
		want       []string
	}{
		"sets":              {[][]kv.Op{{set("a")}, {set("b")}, {set("c")}}, []string{"c"}},
		"adds":              {[][]kv.Op{{add("a")}, {add("b")}}, []string{"a", "b"}},
		"a set after adds":  {[][]kv.Op{{add("a")}, {add("b")}, {set("c")}}, []string{"c"}},
		"a delete":          {[][]kv.Op{{set("a")}, {add("b"), del}}, nil},
		"only a delete":     {[][]kv.Op{{set("a")}, {del}}, nil},
		"counters":          {[][]kv.Op{{set("0"), incr}, {set("0"), incr}}, []string{"10"}},
		"counters from one": {[][]kv.Op{{add("1"), incr}, {add("1"), incr}}, []string{"11"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 4, 1, 1)
				_, standIn := c.replicasOf("k")
				for _, ops := range test.partitions {
					c.partition(standIn)
					for _, op := range ops {
						op.Key = []byte("k")
						c.do(t, 1, op)
					}
					c.heal(t, "k")
				}
				if got := c.siblings(t, c.coordinatorOf("k", 0), "k"); !slices.Equal(got, test.want) {
					t.Errorf("got siblings %q, want %q", got, test.want)
				}
			})
		})
	}
}

func TestStandInKeepsWritesThatItHasNotSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 1, 1)
		_, standIn := c.replicasOf("k")
		for _, value := range []string{"first", "second"} {
			c.partition(standIn)
			c.set(t, 1, "k", value)
			if value == "first" {
				c.set(t, 0, "k", "unseen")
			}
			c.heal(t, "k")
		}
		if got := c.siblings(t, c.coordinatorOf("k", 0), "k"); !slices.Equal(got, []string{"second", "unseen"}) {
			t.Errorf("got siblings %q", got)
		}
	})
}

// Each replica in turn collects siblings while it reaches only one stand-in. The replicas can still merge
// them all. The hint that does not fit waits until the key is overwritten.
func TestSiblingsStayWithinTheLimit(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, valueSize := range map[string]int{"small": 10, "large": MaxValue} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testSiblingLimit(t, valueSize) })
		})
	}
}

func testSiblingLimit(t *testing.T, valueSize int) {
	c := newCluster(t, 6, 1, 1)
	replicas, _ := c.replicasOf("k")
	others := slices.DeleteFunc(c.top.NodeIDs(), func(id kv.NodeID) bool { return slices.Contains(replicas, id) })
	c.heal(t) // Each node finds that it has no hints
	written := 0
	for i, id := range replicas {
		standIn, holder := c.nodes[others[i]-1], c.nodes[id-1]
		for !standIn.HasUnsentWrites() {
			if written++; written > 1000 {
				t.Fatal("the replica accepts any number of siblings")
			}
			c.partition(others[i])
			c.do(t, 1, kv.Op{Kind: kv.Add, Key: []byte("k"), Value: fmt.Appendf(bytes.Repeat([]byte("v"), valueSize-4), "%4d", written)})
			c.partition(others[i], id)
			c.do(t, 1, kv.Op{Key: []byte("k")}) // A read must not let the hint in either
			standIn.HandOffHints(t.Context())
		}
		if keys := holder.cfg.Local.CrowdedKeys(); len(keys) != 1 || keys[0].Key != "k" || !keys[0].RejectsMerges {
			t.Errorf("the crowded keys are %+v", keys)
		}
	}
	c.heal(t, "k")
	coordinator := c.coordinatorOf("k", 0)
	stored := len(c.siblings(t, coordinator, "k"))
	if stored != written-len(others) || stored > kv.MaxBeside+1 || stored*valueSize > replica.MaxCausalBytes {
		t.Errorf("the replicas have %d of %d siblings", stored, written)
	}
	c.set(t, 0, "k", "merged")
	c.heal(t, "k")
	if !slices.ContainsFunc(c.nodes, (*node).HasUnsentWrites) {
		t.Error("a rejected hint was sent again at once")
	}
	time.Sleep(rejectedHintDelay)
	c.heal(t, "k")
	if got := len(c.siblings(t, coordinator, "k")); got > 1+len(others) || slices.ContainsFunc(c.nodes, (*node).HasUnsentWrites) {
		t.Errorf("after a set there are %d siblings, or hints are left", got)
	}
	if keys := coordinator.cfg.Local.CrowdedKeys(); len(keys) > 0 {
		t.Errorf("the crowded keys are %+v", keys)
	}
}

// A later merge would inherit the arguments of a pooled request, such as the limit for hints.
func TestPooledRequestKeepsNoArguments(t *testing.T) {
	req := new(request)
	req.args = replica.CausalArgs{Reason: causal.MergeHandoff, Relaxed: true, MergesHints: true, ReplaceCorrupt: true}
	req.clearForReuse()
	if !reflect.ValueOf(req.args).IsZero() {
		t.Errorf("the request keeps %+v", req.args)
	}
}
