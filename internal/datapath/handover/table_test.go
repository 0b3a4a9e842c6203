package handover

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/test/testenv"
	"unkai/internal/test/topologytest"
)

// In any order of messages, only one node runs rounds for a key, and every round runs. That also holds while the
// nodes disagree about the home zones.
func TestRoundsOfTwoNodesNeverOverlap(t *testing.T) {
	layouts := []*topology.View{withHomes(1), withHomes(2, "a", "b"), withHomes(3, "b", "b")}
	for seed := range testenv.BySize[uint64](120, 500, 2000) {
		c, tops := newCluster(t), [][]*topology.View{layouts[:1], layouts[1:2], layouts}[seed%3]
		c.runRandomRounds(seed, func(rng *rand.Rand, _ []*round) *round {
			node, top := kv.NodeID(1+rng.IntN(3)), tops[rng.IntN(len(tops))]
			return c.startRoundIn(node, top, strconv.Itoa(rng.IntN(2)))
		})
	}
}

// A replica's rounds can outlast the migration that removes it. The other replicas wait for them, whichever node has
// received their last permit, and also if they have restarted between that grant and the migration.
func TestRoundsNeverOverlapWithFormerReplica(t *testing.T) {
	const leaver = 1
	before := threeNodes(t, 16)
	after := withoutNode(t, before, leaver)
	for seed := range testenv.BySize[uint64](120, 500, 2000) {
		c := newClusterOf(t, before)
		c.route = before.Route(0)
		for id := range kv.NodeID(3) {
			c.restart(id + 1)
		}
		c.runRandomRounds(seed, func(rng *rand.Rand, rounds []*round) *round {
			pickReplica := func() kv.NodeID { return c.route.Members[rng.IntN(len(c.route.Members))] }
			node := pickReplica()
			hasRound := slices.ContainsFunc(rounds, func(r *round) bool { return r.node == node })
			isIdle := !hasRound && c.countMessages() == 0 && len(c.tables[node].buckets[0].deferred) == 0
			runsOnLeaver := func(r *round) bool { return r.node == leaver && r.isRunning }
			switch {
			case c.top.Epoch == after.Epoch:
			case isIdle:
				c.restart(node)
			case slices.ContainsFunc(rounds, runsOnLeaver):
				c.top, c.route = after, after.Route(0)
			}
			return c.startRound(pickReplica())
		})
	}
}

// runRandomRounds starts and ends rounds, and delivers their messages in a random order. It checks that no two nodes
// run rounds for one key, and that every round runs. startRound gets the rounds that have not ended.
func (c *cluster) runRandomRounds(seed uint64, startRound func(*rand.Rand, []*round) *round) {
	t, rng := c.t, rand.New(rand.NewPCG(seed, 0))
	var rounds []*round
	for left := 40; left > 0 || len(rounds) > 0; {
		running := slices.DeleteFunc(slices.Clone(rounds), func(r *round) bool { return !r.isRunning })
		for _, r := range running {
			competes := func(other *round) bool { return other.key == r.key && other.node != r.node }
			if slices.ContainsFunc(running, competes) || r.IsContested() {
				t.Fatalf("seed %d: two nodes run rounds, or the turn is contested", seed)
			}
		}
		switch roll := rng.IntN(8); {
		case len(running) == 0 && len(c.messages) == 0 && len(rounds) > 0, c.calls > 1000:
			t.Fatalf("seed %d: all rounds wait", seed)
		case roll == 0 && left > 0:
			left--
			rounds = append(rounds, startRound(rng, rounds))
		case roll < 3 && len(running) > 0:
			ended := running[rng.IntN(len(running))]
			ended.Release()
			rounds = slices.DeleteFunc(rounds, func(r *round) bool { return r == ended })
		case len(c.messages) > 0:
			c.deliver(rng.IntN(len(c.messages)), nil)
		}
	}
}

// Rounds start in the order in which the nodes have learned of them. A later round does not move a waiting one back.
func TestEarliestTicketGoesFirst(t *testing.T) {
	for _, order := range [][]kv.NodeID{{1, 2, 3, 1}, {1, 3, 2, 1}, {3, 2, 1, 3}, {2, 3, 1, 2}} {
		c := newCluster(t)
		var rounds []*round
		for i, id := range order {
			rounds = append(rounds, c.expectRunning(c.startRound(id), i == 0))
		}
		joined := c.expectRunning(c.startRound(order[1]), false)
		for i, r := range rounds {
			for j, other := range rounds[i:] {
				c.expectRunning(other, j == 0)
			}
			if r.Release(); i == 1 {
				c.expectRunning(joined, true).Release()
			}
		}
	}
}

func TestBusyCoordinatorHandsOverWithItsBallots(t *testing.T) {
	c := newCluster(t)
	c.expectRunning(c.startRound(1), true).Release()
	first := c.startRound(1)
	if !first.isRunning || c.calls != 2 {
		t.Fatalf("two rounds have sent %d requests, want 2", c.calls)
	}
	first.RecordBallot(kv.MakeBallot(77, 1))
	other := c.expectRunning(c.startRound(2), false)
	later := c.expectRunning(c.startRound(1), false)
	first.Release()
	c.expectRunning(other, true).Release()
	c.expectRunning(later, true)
	if got := c.tables[2].PeerCounter(0); got != 77 {
		t.Errorf("the next coordinator knows the counter %d, want 77", got)
	}
}

// A slow node takes the turn again if it has recovered, or if a router has not learned that it is slow.
func TestRoundWaitsForSlowNodeOnlyAfterItTakesTheTurn(t *testing.T) {
	for _, findsItselfSlow := range []bool{false, true} {
		c := newCluster(t)
		stuck := c.expectRunning(c.startRound(1), true)
		c.slow[2][1] = true
		c.slow[1][1] = findsItselfSlow
		r := c.expectRunning(c.startRound(2), true)
		if !r.IsContested() {
			t.Error("the turn is not contested")
		}
		r.Release()
		stuck.Release()
		later := c.expectRunning(c.startRound(1), true)
		r = c.expectRunning(c.startRound(2), false)
		later.Release()
		c.expectRunning(r, true)
	}
}

func TestRoundWaitsForSlowNodeThatItsQuorumNeeds(t *testing.T) {
	c := newCluster(t)
	first := c.expectRunning(c.startRound(1), true)
	c.slow[2][1] = true
	c.down[3] = true
	second := c.expectRunning(c.startRound(2), false)
	first.Release()
	c.expectRunning(second, true)
}

func TestRoundWaitsForSlowNodeThatIsBusy(t *testing.T) {
	c := newCluster(t)
	first := c.expectRunning(c.startRound(1), true)
	c.slow[2][1] = true
	c.busy[1] = true
	second := c.expectRunning(c.startRound(2), false)
	first.Release()
	if c.expectRunning(second, true).IsContested() {
		t.Error("the turn is contested")
	}
}

func TestRoundWaitsOnlyOnceForUnresponsiveNode(t *testing.T) {
	c := newCluster(t)
	c.down[3] = true
	first := c.startRound(1)
	if c.deliver(0, peer.ErrTimeout); c.calls != 1 {
		t.Error("the request was repeated without a new round")
	}
	if second := c.startRound(1); !first.isRunning || !second.isRunning || !second.IsContested() {
		t.Errorf("after a timeout: %+v, %+v", first, second)
	}
	c.deliver(0, &peer.RemoteError{Text: "unsupported request type"})
	if r := c.startRound(1); !r.isRunning || c.calls != 2 {
		t.Errorf("after a rejection: %+v, %d requests", r, c.calls)
	}
}

// The coordinators of two home zones neither wait for each other nor take each other's permits.
func TestHomeZonesHaveSeparateTurnsUntilTheyChange(t *testing.T) {
	c, top := newCluster(t), withHomes(1, "a", "b")
	c.expectRunning(c.startRoundIn(1, top, "1"), true).Release()
	first := c.expectRunning(c.startRoundIn(1, top, "0"), true)
	c.expectRunning(c.startRoundIn(1, top, "1"), true).Release()
	c.expectRunning(c.startRoundIn(2, top, "1"), true).Release()
	c.expectRunning(c.startRoundIn(1, top, "0"), true).Release()
	if c.calls != 6 {
		t.Errorf("got %d requests, want 2 for the first round of each node and zone", c.calls)
	}
	waiting := c.expectRunning(c.startRoundIn(3, top, "0"), false)
	c.expectRunning(c.startRoundIn(1, top, "1"), true).Release()
	rezoned := c.expectRunning(c.startRoundIn(2, withHomes(2, "a", "c"), "1"), false)
	first.Release()
	c.expectRunning(waiting, true).Release()
	c.expectRunning(rezoned, true)
}

// A node that was slow only for some time counts as any other slow node.
func TestRoundWaitsOnlyForLastSlowGrantee(t *testing.T) {
	for recipient, isAwaited := range map[kv.NodeID]bool{1: false, 3: true} {
		c := newCluster(t)
		c.slow[2][1] = true
		c.expectRunning(c.startRound(1), true).Release()
		c.slow[2][1] = false
		c.expectRunning(c.startRound(2), true).Release()
		c.expectRunning(c.startRound(recipient), true).Release()
		c.slow[2][1] = true
		r := c.startRoundIn(2, withHomes(9, "a"), "0") // It needs all permits again
		c.deliver(1, &peer.RemoteError{})
		if r.isRunning == isAwaited {
			t.Errorf("after a grant to node %d, the round runs without the permit of node 1: %t", recipient, !isAwaited)
		}
	}
}

// A waiting round starts together with a new one if the node that it waits for has become slow or is down.
func TestNewRoundResumesWaitingOnes(t *testing.T) {
	for _, isDown := range []bool{false, true} {
		c := newCluster(t)
		c.expectRunning(c.startRound(1), true)
		first := c.expectRunning(c.startRound(2), false)
		c.slow[2][1], c.down[1] = !isDown, isDown
		if second := c.startRound(2); !first.isRunning || !second.isRunning || second.IsContested() == isDown {
			t.Errorf("down: %t: got %+v and %+v", isDown, first, second)
		}
	}
}

// A node that has the turn may still run rounds after a migration has removed it.
func TestRoundWaitsForFormerReplica(t *testing.T) {
	c := newCluster(t)
	former := c.expectRunning(c.startRound(3), true)
	c.route = routeOf(1, 0, 2) // 0 is a retired seat
	r := c.expectRunning(c.startRound(1), false)
	former.Release()
	c.expectRunning(r, true).Release()
	r.Release() // It has no effect
	c.expectRunning(c.startRound(1), true).Release()
	if c.calls != 4 {
		t.Errorf("got %d requests, want 2 for the first round of each node", c.calls)
	}
	c.expectRunning(c.startRound(2), true)
}

// A round needs the permits of the newest route that its node has seen, whatever route the round has. A later route
// with the same members, as after a flush, does not release it from the former replicas.
func TestTurnFollowsNewestRoute(t *testing.T) {
	routeAt := func(epoch kv.Epoch, members ...kv.NodeID) *topology.Route {
		route := routeOf(members...)
		route.Epoch = epoch
		return route
	}
	oldest, before, after, flushed := routeAt(1, 1), routeAt(2, 1, 3), routeAt(3, 1, 2), routeAt(4, 1, 2)
	for _, routes := range [][]*topology.Route{{before, after, flushed}, {before, after, oldest}} {
		for _, rival := range []kv.NodeID{2, 3} {
			c := newCluster(t)
			c.route = routeOf(2, 3) // Node 1 grants no permit
			running := c.expectRunning(c.startRound(rival), true)
			for _, c.route = range routes {
				c.tables[1].buckets[0].observeRoute(c.route)
			}
			r := c.expectRunning(c.startRound(1), false)
			running.Release()
			c.expectRunning(r, true)
		}
	}
}

// Close waits for running and waiting rounds, unless its context ends.
func TestCloseWaitsForRounds(t *testing.T) {
	for _, closed := range []kv.NodeID{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t)
			running := c.expectRunning(c.startRound(1), true)
			waiting := c.expectRunning(c.startRound(2), false)
			checkClose := func(want time.Duration) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				start := time.Now()
				if c.tables[closed].Close(ctx); time.Since(start) != want {
					t.Errorf("node %d: Close has returned after %v, want %v", closed, time.Since(start), want)
				}
			}
			checkClose(time.Second)
			_, err := c.tables[closed].Acquire(new(Turn), &c.top.View, topology.Place{Route: c.route}, running)
			if !errors.Is(err, ErrClosed) {
				t.Errorf("got %v, want ErrClosed", err)
			}
			time.AfterFunc(3*pollInterval/2, func() {
				running.Release()
				c.deliverAll()
				waiting.Release()
			})
			checkClose(2 * pollInterval)
		})
	}
}

// threeNodes returns a sealed topology. Node 3 is in the zone "home".
func threeNodes(t *testing.T, buckets int) topology.Topology {
	t.Helper()
	return *topologytest.New(topologytest.Shape{ClusterID: 1, Buckets: buckets, Zones: []string{"", "", "home"}})
}

// withoutNode returns the topology after a job that has removed a node from all buckets.
func withoutNode(t *testing.T, top topology.Topology, id kv.NodeID) topology.Topology {
	t.Helper()
	return *topologytest.FinishMigrations(topologytest.Seal(topologytest.Detach(&top, id)))
}

// Run requests the permits of exactly the scopes that this node coordinates, at the start and after each change.
func TestRunPrefetchesPermits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOf(t, threeNodes(t, 16))
		c.top.Namespaces = withHomes(0, "home", "home").Namespaces
		want := 2 * c.top.Buckets
		for b := range kv.Bucket(c.top.Buckets) {
			if c.top.Route(b).Members[0] == 3 {
				want += 2
			}
		}
		expectRequests := func(want int) {
			t.Helper()
			time.Sleep(time.Second)
			if synctest.Wait(); c.countMessages() != want {
				t.Errorf("got %d requests, want %d", c.countMessages(), want)
			}
		}
		go c.tables[3].Run(t.Context())
		expectRequests(want)
		c.deliver(0, peer.ErrTimeout)
		c.deliverAll()
		expectRequests(0)
		c.tables[3].NotifyChange()
		expectRequests(1)
		c.deliverAll()
		if !c.startRoundIn(3, &c.top.View, "0").isRunning {
			t.Error("the first round waits")
		}
	})
}

// Run limits its requests in flight, and ends with its context even if they get no response.
func TestRunLimitsRequests(t *testing.T) {
	top := threeNodes(t, 4*maxPrefetches)
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOf(t, top)
		go c.tables[1].Run(t.Context())
		for range 2 {
			if synctest.Wait(); c.countMessages() != maxPrefetches {
				t.Fatalf("got %d requests in flight", c.countMessages())
			}
			c.deliverAll()
			time.Sleep(pollInterval)
		}
	})
}

type channelWaiter chan struct{}

func (w channelWaiter) OnTurn() { w <- struct{}{} }

// concurrentEndpoint delivers each message on its own goroutine.
type concurrentEndpoint struct {
	endpoint
	messages *sync.WaitGroup
}

func (e concurrentEndpoint) Call(to kv.NodeID, call *peer.Call) {
	respond := responderFunc(func(reply []byte, _ bool) {
		e.messages.Go(func() {
			call.Reply = reply
			call.Done.CallDone(call)
		})
	})
	e.messages.Go(func() { e.cluster.tables[to].Serve(peer.NewRequest(e.self, call.Kind, call.Body, respond)) })
}

// The turn is the only lock of a counter that all nodes increment.
func TestConcurrentRoundsExcludeEachOther(t *testing.T) {
	const rounds = 30
	c := newClusterOf(t, threeNodes(t, 16))
	var messages, nodes sync.WaitGroup
	for _, table := range c.tables[1:] {
		table.cfg.Network = concurrentEndpoint{table.cfg.Network.(endpoint), &messages}
		table.cfg.Peers = nil // Its lock would order the goroutines
	}
	count, place := 0, topology.Place{Route: c.top.Route(0)}
	for _, table := range c.tables[1:] {
		nodes.Go(func() {
			for range rounds {
				table.prefetchPermits(&table.buckets[0])
				table.buckets[0].isBusy()
				runtime.Gosched()
			}
		})
		nodes.Go(func() {
			var turn Turn
			resumed := make(channelWaiter, 1)
			for range rounds {
				if isHeld, _ := table.Acquire(&turn, &c.top.View, place, resumed); !isHeld {
					<-resumed
				}
				before := count
				runtime.Gosched()
				count = before + 1
				turn.Release()
			}
		})
	}
	nodes.Wait()
	if messages.Wait(); count != 3*rounds {
		t.Errorf("got %d increments, want %d", count, 3*rounds)
	}
}
