package coordinator_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/test/topologytest"
)

var session = strings.Repeat("s", 16<<10)

func touch(key string, expiry int64) kv.Op {
	return kv.Op{Kind: kv.Touch, Key: []byte(key), Expiry: expiry}
}

// newSessionCluster returns a cluster and a key of node 1 whose value is session.
func newSessionCluster(t *testing.T) (*cluster, string) {
	c := newCluster(t, 1, 0)
	c.noTimeouts = true
	key := c.keyOfFirstNode()
	c.mustRun(t, 0, set(key, session))
	return c, key
}

// mustRun runs ops on a node, and waits for the stragglers.
func (c *cluster) mustRun(t *testing.T, node int, ops ...kv.Op) []kv.Result {
	t.Helper()
	results := runOps(c.Nodes[node].Coordinator, ops...)
	synctest.Sleep(time.Second)
	for i, res := range results {
		if res.Status != kv.OK {
			t.Fatalf("%v: %s", ops[i].Kind, formatResult(res))
		}
	}
	return results
}

// takeValueBytes returns and resets the bytes of values that the stores and the network have moved.
func (c *cluster) takeValueBytes() (stored, sent int) {
	for _, e := range c.engines {
		stored += e.valueBytes
		e.valueBytes = 0
	}
	return stored, int(c.valueBytes.Swap(0))
}

func (c *cluster) wantItem(t *testing.T, node int, key, value string, expiry int64) {
	t.Helper()
	if it := c.engines[node].records[key].Item; string(it.Value) != value || it.Expiry != expiry {
		t.Errorf("node %d has %.10q until %d, want %.10q until %d", node+1, it.Value, it.Expiry, value, expiry)
	}
}

func TestUnneededValueIsNeitherReadNorSent(t *testing.T) {
	for name, tc := range map[string]struct {
		op    kv.Op
		reads int
		value string
	}{
		"touch":      {kv.Op{Kind: kv.Touch, Expiry: 1e9}, 0, session},
		"gat":        {kv.Op{Retouch: true, Expiry: 1e9}, 1, session},
		"mg T":       {kv.Op{Retouch: true, Expiry: 1e9, NoValue: true, NoSize: true}, 0, session},
		"mg u":       {kv.Op{NoBump: true, NoValue: true, NoSize: true}, 0, session},
		"invalidate": {kv.Op{Kind: kv.Delete, Invalidate: true}, 0, session},
		"drop value": {kv.Op{Kind: kv.Delete, DropValue: true}, 0, ""},
		"delete":     {kv.Op{Kind: kv.Delete}, 0, ""},
		"replace":    {kv.Op{Kind: kv.Replace}, 0, ""},
	} {
		for node := range 2 { // The second node must prepare
			synctest.Test(t, func(t *testing.T) {
				c, key := newSessionCluster(t)
				c.takeValueBytes()
				tc.op.Key = []byte(key)
				res := c.mustRun(t, node, tc.op)[0]
				want := tc.reads * len(session)
				if stored, sent := c.takeValueBytes(); stored != want || sent != 0 || len(res.Item.Value) != want {
					t.Errorf("%s on node %d: read or wrote %d bytes, sent %d and returned %d", name, node+1, stored, sent, len(res.Item.Value))
				}
				for i := range 3 {
					c.wantItem(t, i, key, tc.value, tc.op.Expiry)
				}
			})
		}
	}
}

func TestReplicaWithOldValueGetsWholeRecord(t *testing.T) {
	for _, isNeeded := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c, key := newSessionCluster(t)
			c.cut[0][2] = true
			c.mustRun(t, 0, set(key, "new"))
			c.cut[0][2], c.cut[0][1] = false, isNeeded
			c.mustRun(t, 0, touch(key, 1e9))
			c.wantItem(t, 2, key, "new", 1e9)
		})
	}
}

func TestStaleCoordinatorTouchesNewValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newSessionCluster(t)
		c.cut[1][0] = true
		c.mustRun(t, 1, set(key, "new"))
		c.mustRun(t, 0, touch(key, 1e9))
		for i := range 3 {
			c.wantItem(t, i, key, "new", 1e9)
		}
	})
}

func TestTouchSharesRoundWithTasksThatNeedValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newSessionCluster(t)
		add := kv.Op{Kind: kv.Append, Key: []byte(key), Value: []byte("+")}
		results := c.mustRun(t, 0, touch(key, 1e9), touch(key, 2e9), get(key), add, touch(key, 3e9))
		if n := len(results[2].Item.Value); n != len(session) {
			t.Errorf("the get returned %d bytes, want %d", n, len(session))
		}
		c.wantItem(t, 1, key, session+"+", 3e9)
	})
}

// A distant replica reports the missing value only after the coordinator has accepted later touches.
func TestDistantReplicaCatchesUpWithHotKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newSessionCluster(t)
		c.cut[0][2] = true
		c.mustRun(t, 0, set(key, "new"))
		c.cut[0][2], c.extraDelay[2] = false, 80*time.Millisecond
		for i := range int64(200) {
			runOps(c.Nodes[0].Coordinator, touch(key, 1e9+i))
		}
		if _, value, _ := c.engines[2].Get(0, 0, []byte(key), nil, store.NoAccess); string(value) != "new" {
			t.Errorf("the distant replica still has %.10q", value)
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}

func TestGatOmitsOnlyTheValueThatItsRouterHas(t *testing.T) {
	for node := range 2 { // The second node must prepare
		synctest.Test(t, func(t *testing.T) {
			c, key := newSessionCluster(t)
			expiry := int64(1e9)
			newGat := func() kv.Op {
				expiry++
				known := c.engines[node].records[key]
				return kv.Op{Key: []byte(key), Retouch: true, Expiry: expiry, KnownBallot: known.Ballot, KnownEpoch: known.Epoch}
			}
			wantValue := func(name, want string, ops ...kv.Op) {
				res := c.mustRun(t, node, ops...)[len(ops)-1]
				if string(res.Item.Value) != want || res.HasKnownValue != (want == "") {
					t.Errorf("%s on node %d: got %.10q (known: %v), want %.10q", name, node+1, res.Item.Value, res.HasKnownValue, want)
				}
			}
			c.takeValueBytes()
			first := newGat()
			wantValue("the same version", "", first)
			if stored, sent := c.takeValueBytes(); stored+sent != 0 {
				t.Errorf("node %d read %d bytes and sent %d, want none", node+1, stored, sent)
			}
			first.Expiry *= 2
			wantValue("an older ballot", session, first)
			gat := newGat()
			gat.KnownEpoch++
			wantValue("another epoch", session, gat)
			// The touch changes nothing. The other two operations share the round that follows it.
			sameTTL := touch(key, expiry)
			wantValue("a set in the same round", "new", sameTTL, set(key, "new"), newGat())
			c.cut[2][node] = true
			c.mustRun(t, 2, set(key, "newer"))
			c.cut[2][node] = false
			wantValue("a stale coordinator", "newer", newGat())
		})
	}
}

// Node 3 lacks the value. The coordinator attaches it to the accept, or else sends it with the key's next one.
func TestReplicaGetsMissingValue(t *testing.T) {
	for _, canAttach := range []bool{true, false} {
		for _, isNeeded := range []bool{true, false} {
			withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
				unreachable := kv.NodeID(3)
				node := c.newNode(1, func(to kv.NodeID, _ callKind, call *replica.Call) time.Duration {
					if to == unreachable {
						call.Status, call.Err = replica.Failed, errLost
					}
					return 0
				})
				runOps(node, set(key, "v"))
				if !canAttach {
					c.Nodes[0].Local.StopBackgroundReads()
				}
				unreachable = map[bool]kv.NodeID{true: 2}[isNeeded]
				for i := range int64(2) {
					if res, took := runTimed(node, touch(key, 1e9+i)); res[0].Status != kv.OK || took > 10*ms {
						t.Errorf("can attach: %t, needed: %t: got %s after %v",
							canAttach, isNeeded, formatResult(res[0]), took)
					}
				}
				c.wantItem(t, 2, key, "v", 1e9+1)
			})
		}
	}
}

// A replica that has missed an edit cannot apply the next patch, and gets the whole value.
func TestEditOfLargeValueSendsPatch(t *testing.T) {
	for _, isNeeded := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c, key := newSessionCluster(t)
			c.takeValueBytes()
			c.cut[0][2] = true
			c.mustRun(t, 0, appendOp(key, "a"))
			if _, sent := c.takeValueBytes(); sent > 100 {
				t.Errorf("an append sent %d bytes", sent)
			}
			c.wantItem(t, 1, key, session+"a", 0)
			c.cut[0][2], c.cut[0][1] = false, isNeeded
			c.mustRun(t, 0, appendOp(key, "b"))
			c.wantItem(t, 2, key, session+"ab", 0)
		})
	}
}

func TestGetOmitsOnlyTheValueThatItsCallerHas(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
		writer := c.newNode(1, noDelay)
		readers := map[string]*coordinator.Coordinator{"node": writer, "gateway": c.newNode(gateway, noDelay)}
		for name, reader := range readers {
			runOps(writer, set(key, "old"))
			first := runOps(reader, get(key))[0]
			known := kv.Op{Key: []byte(key), Quota: 100, KnownBallot: first.Ballot, KnownEpoch: first.Epoch}
			results := runOps(reader, known, getWithQuota(key, 100))
			isOmitted := results[0].HasKnownValue && len(results[0].Item.Value) == 0
			if !isOmitted || string(results[1].Item.Value) != "old" {
				t.Errorf("%s: got %+v for the known version", name, results)
			}
			runOps(writer, set(key, "new"))
			if res := runOps(reader, known)[0]; res.HasKnownValue || string(res.Item.Value) != "new" {
				t.Errorf("%s: got %+v after a write", name, res)
			}
		}
	})
}

// The coordinator's replica is migrating away, so its accept goes first to a replica that has no value to patch.
func TestEditOfLargeValueDuringMigration(t *testing.T) {
	runScripted(t, 1, 1, func(t *testing.T, c *scriptedCluster) {
		joining := topologytest.Seal(c.Nodes[0].KnownTopology().Attach(2))
		key := findKey(joining, 1, 2)
		c.run(0, set(key, session))
		c.publish(joining, 0, 1)
		if res := c.run(0, appendOp(key, "a")); res.Status != kv.OK {
			t.Fatalf("append: %s", formatResult(res))
		}
		if value := c.engines[1].records[key].Item.Value; string(value) != session+"a" {
			t.Errorf("the new replica has %d bytes, want %d", len(value), len(session)+1)
		}
	})
}
