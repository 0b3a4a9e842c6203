package coordinator_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/tools/lincheck"
)

func (e *fakeEngine) setFull(full, reserve bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.full, e.reserve = full, reserve
}

// withFullCluster runs a test in which the key has the value "old" on all three replicas.
func withFullCluster(t *testing.T, test func(t *testing.T, c *cluster, key string)) {
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, seed, 0)
			c.noTimeouts = true
			key := c.keyOfFirstNode()
			c.expectResult(t, 0, set(key, "old"), "ok")
			test(t, c, key)
		})
	}
}

// expectResult runs an operation at a node and waits until all its messages have arrived.
func (c *cluster) expectResult(t *testing.T, node int, op kv.Op, want string) {
	t.Helper()
	if got := formatResult(runOps(c.Nodes[node].Coordinator, op)[0]); got != want {
		t.Errorf("operation %d at node %d: %s, want %s", op.Kind, node, got, want)
	}
	time.Sleep(time.Second)
}

func (c *cluster) expectReadAndDelete(t *testing.T, key, want string) {
	t.Helper()
	c.expectResult(t, 0, get(key), want)
	c.expectResult(t, 1, kv.Op{Kind: kv.Delete, Key: []byte(key)}, "ok")
	c.expectResult(t, 0, get(key), "miss")
}

func TestFullQuorumRejectsWritesEarly(t *testing.T) {
	for _, value := range []string{"a longer value", "new"} {
		for _, full := range [][]int{{1, 2}, {0, 1}} {
			withFullCluster(t, func(t *testing.T, c *cluster, key string) {
				for _, i := range full {
					c.engines[i].setFull(true, true)
					c.reportedFull[i].Store(true)
				}
				c.Now.Add(1000)
				res := runOps(c.Nodes[0].Coordinator, set(key, value))[0]
				if res.Status != kv.Failed || !errors.Is(res.Err, store.ErrFull) {
					t.Errorf("set: %s", formatResult(res))
				}
				c.expectReadAndDelete(t, key, "ok old")
			})
		}
	}
}

func TestFullQuorumFinishesAnInDoubtWrite(t *testing.T) {
	withFullCluster(t, func(t *testing.T, c *cluster, key string) {
		c.engines[1].setFull(true, true)
		c.engines[2].setFull(true, true)
		c.expectResult(t, 0, set(key, "new"), "ok")
		c.expectReadAndDelete(t, key, "ok new")
	})
}

func TestFullQuorumWithoutReserveServesReads(t *testing.T) {
	withFullCluster(t, func(t *testing.T, c *cluster, key string) {
		c.engines[1].setFull(true, false)
		c.engines[2].setFull(true, false)
		if res := runOps(c.Nodes[0].Coordinator, set(key, "new"))[0]; res.Status != kv.InDoubt {
			t.Errorf("set: %s", formatResult(res))
		}
		for range 3 {
			c.expectResult(t, 0, get(key), "ok old")
		}
	})
}

// The disks fill one at a time, so no two replicas hold the same version.
func TestFullQuorumWithThreeVersionsServesReads(t *testing.T) {
	withFullCluster(t, func(t *testing.T, c *cluster, key string) {
		c.engines[2].setFull(true, false)
		c.expectResult(t, 0, set(key, "acknowledged"), "ok")
		c.engines[1].setFull(true, false)
		if res := runOps(c.Nodes[0].Coordinator, set(key, "in doubt"))[0]; res.Status != kv.InDoubt {
			t.Errorf("set: %s", formatResult(res))
		}
		time.Sleep(time.Second)
		c.engines[1].setFull(true, true)
		c.engines[2].setFull(true, true)
		got := formatResult(runOps(c.Nodes[0].Coordinator, get(key))[0])
		if got != "ok acknowledged" && got != "ok in doubt" {
			t.Errorf("get: %s", got)
		}
		time.Sleep(time.Second)
		c.expectReadAndDelete(t, key, got)
	})
}

func TestOneFullReplicaKeepsItsReserve(t *testing.T) {
	withFullCluster(t, func(t *testing.T, c *cluster, key string) {
		c.engines[0].setFull(true, true)
		c.reportedFull[0].Store(true)
		c.Now.Add(1000)
		c.expectResult(t, 0, set(key, "a longer value"), "ok")
		c.expectResult(t, 0, get(key), "ok a longer value")
		if got := c.engines[0].records[key].Item.Value; string(got) != "old" {
			t.Errorf("the full replica holds %q", got)
		}
	})
}

func TestFullDisksAreLinearizable(t *testing.T) {
	for i := range uint64(4) {
		s := firstSeed() + i
		t.Run(fmt.Sprint(s), func(t *testing.T) {
			var history lincheck.History
			synctest.Test(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(s, 9))
				runRandomWorkload(t, s, &history, func(c *cluster) {
					c.Now.Add(100)
					for i, e := range c.engines {
						full := r.IntN(3) == 0
						e.setFull(full, r.IntN(2) == 0)
						c.reportedFull[i].Store(full && r.IntN(2) == 0)
					}
				})
			})
			if v := history.Check(10 * time.Minute); !v.Linearizable {
				t.Errorf("%d operations are not linearizable (undecided: %v)", history.Len(), v.TimedOut)
			}
		})
	}
}

// Applications refresh a session whenever they read it.
func TestFullQuorumServesTouches(t *testing.T) {
	for _, full := range [][]int{{1, 2}, {0, 1, 2}} {
		withFullCluster(t, func(t *testing.T, c *cluster, key string) {
			for _, i := range full {
				c.engines[i].setFull(true, true)
				c.reportedFull[i].Store(true)
			}
			c.Now.Add(1000)
			c.expectResult(t, 0, kv.Op{Key: []byte(key), Retouch: true, Expiry: 1e9}, "ok old")
		})
	}
	h := newSingleNode(time.Minute)
	h.runOps(set("k", "old"))
	h.engine.setFull(true, true)
	res := h.runOps(touch("k", 1e9), set("k", "new"))
	if res[0].Status != kv.OK || res[1].Status != kv.Failed {
		t.Errorf("single node: touch: %s; set: %s", formatResult(res[0]), formatResult(res[1]))
	}
}

// enableHashTags creates a namespace with hash tags.
func (h *singleNode) enableHashTags(t *testing.T, prefix string) {
	adopt := func(next topology.Topology, err error) *topology.Topology {
		if err := errors.Join(err, next.Seal()); err != nil {
			t.Fatal(err)
		}
		h.top.Store(&next)
		return &next
	}
	top := adopt(h.top.Load().UpdateNamespace([]byte(prefix), topology.NamespaceUpdate{HashTags: new(true)}, 0))
	adopt(top.CommitModeChange([]topology.KeyCount{{Node: self, Epoch: top.Epoch}}))
}

// Applications save unchanged sessions repeatedly, which must not use up the space that deletes need.
func TestOverwritesDoNotUseReserve(t *testing.T) {
	for _, key := range []string{"k", "a:{t}k"} {
		h := newSingleNode(time.Minute)
		h.enableHashTags(t, "a:")
		run := func(op kv.Op) kv.Result {
			if group := h.top.Load().GroupOf(op.Key); len(group) > 0 {
				op.Member = string(op.Key)
				op.Key = group
			}
			return h.runOps(op)[0]
		}
		run(set("a:{t}other", "v"))
		cas := run(set(key, "old")).Item.CAS
		h.engine.setFull(true, true)

		for _, value := range []string{"old", "o"} {
			for name, op := range map[string]kv.Op{
				"set":          {Kind: kv.Set},
				"set with TTL": {Kind: kv.Set, Expiry: 1e9},
				"replace":      {Kind: kv.Replace},
				"cas":          {Kind: kv.Set, Compare: true, CAS: cas},
			} {
				op.Key, op.Value = []byte(key), []byte(value)
				if res := run(op); !errors.Is(res.Err, store.ErrFull) {
					t.Errorf("%s of %s to %q: %s", name, key, value, formatResult(res))
				}
			}
		}
		for _, op := range []kv.Op{touch(key, 2e9), {Kind: kv.Delete, Key: []byte(key)}} {
			if res := run(op); res.Status != kv.OK {
				t.Errorf("operation %d on %s: %s", op.Kind, key, formatResult(res))
			}
		}
	}
}
