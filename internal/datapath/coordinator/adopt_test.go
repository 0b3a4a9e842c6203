package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// scriptedReplica is a remote replica whose responses and delays the test sets.
type scriptedReplica struct {
	prepare, accept func(*replica.Call) time.Duration
}

func (s scriptedReplica) Read(c *replica.Call) bool {
	c.Status, c.Err = replica.Failed, errLost
	return true
}
func (s scriptedReplica) Prepare(c *replica.Call) bool { return s.respondLater(c, s.prepare) }
func (s scriptedReplica) Accept(c *replica.Call) bool  { return s.respondLater(c, s.accept) }

func (s scriptedReplica) respondLater(c *replica.Call, script func(*replica.Call) time.Duration) bool {
	after := script(cloneCall(c))
	time.AfterFunc(after, func() {
		q := cloneCall(c)
		script(q)
		c.Status, c.Err, c.Found, c.HighestBallot = q.Status, q.Err, q.Found, q.HighestBallot
		c.Done.OnCallDone(c)
	})
	return false
}

// A round waits for slow replicas after its leader has timed out. One goroutine must adopt it,
// finish it and exit.
func TestAdoptedRoundWaitsForStragglers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		onAccept := func(q *replica.Call) time.Duration {
			if string(q.Item.Value) == "x" {
				q.Status = replica.OK
				return 600 * time.Millisecond
			}
			q.Status, q.Err = replica.Unknown, errLost
			return 300 * time.Millisecond
		}
		onPrepare := func(other bool, after time.Duration) func(q *replica.Call) time.Duration {
			return func(q *replica.Call) time.Duration {
				q.Status = replica.OK
				if other { // A third coordinator's value, above the in-doubt proposal
					b := kv.MakeBallot(q.Ballot.Counter()-1, 9)
					q.Found.Record = store.Record{Ballot: b, Promise: b, Epoch: q.Epoch, Item: kv.Item{CAS: uint64(b)}}
				}
				return after
			}
		}
		peers := map[kv.NodeID]coordinator.Replica{
			2: scriptedReplica{onPrepare(true, 300*time.Millisecond), onAccept},
			3: scriptedReplica{onPrepare(false, 400*time.Millisecond), onAccept},
		}
		node := c.Nodes[0].NewCoordinator(coordinator.Config{
			Remote: func(to kv.NodeID) coordinator.Replica { return peers[to] },
		})
		results := make(chan kv.Result, 3)
		submit := func(op kv.Op) { results <- runOps(node, op)[0] }
		appendOp := kv.Op{Kind: kv.Append, Key: []byte(key), Value: []byte("y")}
		go submit(set(key, "x"))
		synctest.Wait()
		go submit(appendOp) // Leads the round of both appends and times out during it
		synctest.Wait()
		time.Sleep(500 * time.Millisecond)
		go submit(appendOp)
		for _, want := range []kv.Status{kv.OK, kv.InDoubt, kv.InDoubt} {
			if res := <-results; res.Status != want {
				t.Errorf("%v, want %v", res, want)
			}
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}
