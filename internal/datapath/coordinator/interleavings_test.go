package coordinator_test

import (
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/round"
	"unkai/internal/store"
	"unkai/internal/test/topologytest"
)

// A set reaches only its own replica, and another coordinator completes it. A client reads it. A flush and two
// sweepers then remove it while its round is still open.
func TestWriteDoesNotReturnAfterFlush(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.setScript(func(m message) fate {
			switch m {
			case message{0, 1, acceptCall}, message{0, 2, acceptCall}:
				return fate{requestDelay: 20 * time.Millisecond, responseDelay: 150 * time.Millisecond}
			case message{1, 2, prepareCall}:
				return fate{responseDelay: 10 * time.Millisecond}
			}
			return fate{losesRequest: m == message{1, 0, acceptCall}}
		})
		stored := c.start(0, set(key, "secret"))
		c.pass(time.Millisecond)
		c.Now.Add(1000)
		c.run(1, touch(key, 1<<42))
		c.pass(40 * time.Millisecond)
		if got := c.read(1, key); got != "ok secret" {
			t.Fatalf("before the flush: %s", got)
		}
		c.publish(c.nextFlush(), 0, 1, 2)
		c.purgeRecord(1, key)
		c.purgeRecord(2, key)
		<-stored
		if got := c.read(0, key); got != "miss" {
			t.Errorf("after the flush: %s", got)
		}
	})
}

// A flush has completed, but the coordinator of a later write has not seen it. Another node then runs an add.
func TestWriteAfterFlushIsNotLost(t *testing.T) {
	for _, newOp := range []func(string) kv.Op{incr, func(key string) kv.Op { return set(key, "new") }} {
		runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
			flush := c.nextFlush()
			c.publish(flush, 1, 2)
			c.setScript(func(m message) fate {
				switch {
				case m.from == 0 && m.to != 0 && m.kind == acceptCall:
					return fate{responseDelay: 100 * time.Millisecond}
				case m.from == 1 && m.to == 2:
					return fate{requestDelay: 10 * time.Millisecond}
				}
				return fate{}
			})
			written := c.start(0, newOp(key))
			c.pass(10 * time.Millisecond)
			c.publish(flush, 0)
			c.Now.Add(1000)
			if res := c.run(1, kv.Op{Kind: kv.Add, Key: []byte(key), Value: []byte("700")}); res.Status != kv.OK {
				t.Fatalf("add: %s", formatResult(res))
			}
			if res := <-written; res.Status == kv.OK && c.read(0, key) == "ok 700" {
				t.Error("the write was acknowledged, but never took effect")
			}
		})
	}
}

// One replica holds a set that is in doubt. The other two accept an increment, and one response is lost.
func TestChosenWriteIsNotAppliedAgain(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		holder := c.engines[1]
		holder.mu.Lock()
		leftover := kv.MakeBallot(holder.records[key].Promise.Counter()+kv.Stride, 2)
		holder.records[key] = store.Record{
			Ballot:  leftover,
			Promise: leftover.Heir(),
			Epoch:   holder.records[key].Epoch,
			Item:    kv.Item{Value: []byte("50"), CAS: uint64(leftover)},
		}
		holder.mu.Unlock()
		var hasLost atomic.Bool
		c.setScript(func(m message) fate {
			switch {
			case m == message{0, 2, acceptCall} && !hasLost.Swap(true):
				return fate{losesResponse: true, responseDelay: 50 * time.Millisecond}
			case m == message{0, 0, prepareCall}:
				return fate{responseDelay: 5 * time.Millisecond}
			}
			return fate{}
		})
		incremented := c.start(0, incr(key))
		c.pass(10 * time.Millisecond)
		if got := c.read(2, key); got != "ok 11" {
			t.Fatalf("during the increment: %s", got)
		}
		if res := <-incremented; res.Status == kv.OK && res.Number != 11 {
			t.Errorf("a client has read 11, and the same increment returned %d", res.Number)
		}
	})
}

// A key's only replica moves from node 0 to node 1, while node 0 has an increment in doubt. Node 0 is then a
// second proposer.
func TestSoleReplicaLosesNoUpdate(t *testing.T) {
	runScripted(t, 1, 1, func(t *testing.T, c *scriptedCluster) {
		joining := topologytest.Seal(c.Nodes[0].KnownTopology().Attach(2))
		leaving := topologytest.SwitchBuckets(joining)
		key := findKey(joining, 1, 2)
		c.publish(joining, 0, 1)
		c.run(0, set(key, "10"))
		var hasLost atomic.Bool
		c.setScript(func(m message) fate {
			switch {
			case m == message{0, 1, acceptCall} && !hasLost.Swap(true):
				return fate{losesRequest: true, responseDelay: 100 * time.Millisecond}
			case m == message{0, 1, acceptCall}:
				return fate{requestDelay: 100 * time.Millisecond}
			case m == message{1, 1, acceptCall}:
				return fate{requestDelay: 10 * time.Millisecond}
			}
			return fate{}
		})
		first := c.start(0, incr(key))
		c.pass(50 * time.Millisecond)
		c.publish(topologytest.ReleaseBuckets(leaving), 0, 1)
		c.pass(150 * time.Millisecond) // Node 0 has prepared again, and its second accept is about to arrive
		results := []kv.Result{c.run(1, incr(key)), <-first}
		if results[0].Status != kv.OK || results[0].Number == results[1].Number && results[1].Status == kv.OK {
			t.Errorf("two increments returned %+v", results)
		}
	})
}

// Only the reader's node learns of a flush, between the responses of a read and its result.
func TestReadIgnoresLaterFlush(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		first := c.start(0, get(key))
		time.Sleep(time.Millisecond / 2)
		c.publish(c.nextFlush(), 0)
		if first, second := formatResult(<-first), c.read(1, key); first != second {
			t.Errorf("two reads returned %q and %q", first, second)
		}
	})
}

// A round has read a key's only replica, and is then paused. A flush completes, and a get joins the round.
func TestLateOperationGetsNoEarlierRecord(t *testing.T) {
	runScripted(t, 1, 1, func(t *testing.T, c *scriptedCluster) {
		c.run(0, set("k", "text"))
		c.setScript(func(message) fate { return fate{responseDelay: 10 * time.Millisecond} })
		refused := c.start(0, incr("k"))
		c.pass(time.Millisecond)
		c.publish(c.nextFlush(), 0)
		if c.read(0, "k") == "ok text" {
			t.Error("a get returned the value after the flush had completed")
		}
		<-refused
	})
}

// A round keeps retrying, because the other replicas are late to learn of an epoch. An operation that arrives shortly
// before it gives up must get its own retries.
func TestLateOperationHasItsOwnRetries(t *testing.T) {
	runOnThreeReplicas(t, func(t *testing.T, c *scriptedCluster, key string) {
		c.run(0, kv.Op{Kind: kv.Delete, Key: []byte(key)}) // The increments then start with a prepare
		c.pass(time.Second)
		flush := c.nextFlush()
		c.publish(flush, 0)
		first := c.start(0, incr(key))
		for c.Nodes[0].Coordinator.Stats().Retried < round.MaxTries-1 {
			time.Sleep(time.Millisecond)
		}
		second := c.start(0, incr(key))
		if res := <-first; res.Status != kv.Failed {
			t.Fatalf("the first increment: %s", formatResult(res))
		}
		c.publish(flush, 1, 2)
		if res := <-second; res.Status != kv.OK {
			t.Errorf("the second increment: %s", formatResult(res))
		}
	})
}
