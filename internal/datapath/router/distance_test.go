package router_test

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/test/peertest"
)

const longRoundTrip = 200 * time.Millisecond

// newDistantGateway returns the router of a gateway, and the coordinator of the always-writable key
// "k". That node has the value "new", and the other replicas have "old".
func newDistantGateway(t *testing.T) (*router.Router, *peertest.Network, kv.NodeID) {
	t.Helper()
	top, members := threeAlwaysWritable(t)
	network := peertest.New(peertest.Node{Delay: longRoundTrip, RoundTrip: longRoundTrip}, members...)
	for i, value := range []string{"new", "old", "old"} {
		network.Nodes[members[i]].Serve = startServer(t, &singleKeyCoordinator{value: value})
	}
	t.Cleanup(func() {
		synctest.Sleep(network.Nodes[members[0]].Delay) // Lets an abandoned call end
	})
	return router.New(router.Config{
		Self: 99, Network: network, Timeout: 2 * time.Second, Topology: func() *topology.View { return &top.View },
	}), network, members[0]
}

// Another replica may lack the last write, so its result counts only if the coordinator is silent.
func TestEventualReadIsHedgedOnlyWhileItsCoordinatorIsSilent(t *testing.T) {
	const slowDelay, hedged = 1500 * time.Millisecond, 275*time.Millisecond + longRoundTrip
	for _, test := range []struct {
		name      string
		silentFor time.Duration
		want      string
		took      time.Duration
	}{
		{"slow", 0, "new", slowDelay},
		{"silent until the hedge is in flight", hedged - time.Millisecond, "new", slowDelay},
		{"silent", slowDelay, "old", hedged},
	} {
		synctest.Test(t, func(t *testing.T) {
			rt, network, id := newDistantGateway(t)
			start, b := time.Now(), newBatch(2)
			network.Nodes[id].Delay, network.Nodes[id].SilentUntil = slowDelay, start.Add(test.silentFor)
			rt.Do(b)
			wrong := slices.ContainsFunc(b.Results, func(res kv.Result) bool { return string(res.Item.Value) != test.want })
			if wrong || len(b.Results) != 2 || time.Since(start) != test.took {
				t.Errorf("%s: got %+v after %v, want %q after %v", test.name, b.Results, time.Since(start), test.want, test.took)
			}
		})
	}
}

func TestRareSetSendsItsValueOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt, network, _ := newDistantGateway(t)
		checkSet := func(when string, roundTrips time.Duration) {
			t.Helper()
			start, b := time.Now(), newBatch(1)
			b.Ops[0].Kind, b.Ops[0].Value = kv.Set, make([]byte, 10_000)
			before := network.Traffic().RequestBytes
			rt.Do(b)
			if sent := network.Traffic().RequestBytes - before; b.Results[0].Status != kv.OK || sent > 11_000 || time.Since(start) != roundTrips*longRoundTrip {
				t.Errorf("%s: status %d after %v and %d bytes", when, b.Results[0].Status, time.Since(start), sent)
			}
		}
		checkSet("with an unknown clock", 2)
		time.Sleep(time.Hour)
		checkSet("with an outdated clock", 2)

		ctx, cancel := context.WithCancel(t.Context())
		var background sync.WaitGroup
		background.Go(func() { rt.Run(ctx) })
		time.Sleep(time.Hour)
		checkSet("with background clock queries", 1)
		cancel()
		background.Wait()
	})
}

// fetchingCoordinator starts a batch's writes after a slow fetch, unless their deadline has passed by then.
type fetchingCoordinator struct {
	fetchTime time.Duration
	expired   int
}

func (c *fetchingCoordinator) Do(b *kv.Batch) {
	time.Sleep(c.fetchTime)
	res := kv.Result{Status: kv.OK}
	if int64(coordinator.Uptime()) > b.Ops[0].Until {
		c.expired++
		res = kv.Result{Status: kv.Failed, Err: coordinator.ErrRequestExpired}
	}
	for range b.Ops {
		b.Results = append(b.Results, res)
	}
}

// After a partition has healed, a coordinator fetches the key from distant replicas first.
func TestDeadlineOfSetAllowsForDistantFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt, network, id := newDistantGateway(t)
		node := &fetchingCoordinator{fetchTime: 750 * time.Millisecond}
		network.Nodes[id].Serve = startServer(t, node)
		b := newBatch(1)
		b.Ops[0].Kind = kv.Set
		if rt.Do(b); b.Results[0].Status != kv.OK || node.expired > 0 {
			t.Errorf("status %d after %d expired attempts", b.Results[0].Status, node.expired)
		}
	})
}

// twoDistances is a gateway of four nodes. One node is distant, so some keys have only nearby replicas.
type twoDistances struct {
	router  *router.Router
	network *peertest.Network
	// Both keys are always writable, and have the same nearby coordinator. Only farKey has a distant replica.
	nearKey, farKey string
	coordinator     *peertest.Node
}

func newTwoDistances(t *testing.T) *twoDistances {
	t.Helper()
	const coordinatorID, distantID = 1, 4
	top := *newTopology(t, 4)
	top.Namespaces = []topology.Namespace{{Prefix: []byte("k"), R: 2, W: 1}}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	c := &twoDistances{network: peertest.New(peertest.Node{}, 1, 2, 3, 4)}
	for i := range 1000 {
		key := "k" + strconv.Itoa(i)
		place := top.LocateKey([]byte(key), new(kv.Placement))
		if top.PrimaryCoordinator(place) != coordinatorID {
			continue
		}
		if slices.Contains(place.Route.Members, distantID) {
			c.farKey = key
		} else {
			c.nearKey = key
		}
	}
	if c.nearKey == "" || c.farKey == "" {
		t.Fatal("the coordinator lacks one kind of key")
	}
	for _, node := range c.network.Nodes {
		node.Serve = startServer(t, &singleKeyCoordinator{value: "old"})
	}
	c.network.Nodes[distantID].RoundTrip = longRoundTrip
	c.coordinator = c.network.Nodes[coordinatorID]
	c.router = router.New(router.Config{
		Self: 99, Network: c.network, Timeout: 2 * time.Second, Topology: func() *topology.View { return &top.View },
	})
	return c
}

// runInBothOrders runs a test on a batch with nearKey before farKey, and on one with the reverse order.
func runInBothOrders(t *testing.T, kind kv.Kind, test func(*testing.T, *twoDistances, *kv.Batch)) {
	for far, name := range []string{"distant key first", "nearby key first"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTwoDistances(t)
				b := newBatch(2)
				b.Ops[far] = kv.Op{Kind: kind, Key: []byte(c.farKey)}
				b.Ops[1-far] = kv.Op{Kind: kind, Key: []byte(c.nearKey)}
				test(t, c, b)
			})
		})
	}
}

// A router that gave up before its coordinator would also leave the batch's successful writes in doubt.
func TestTimeoutAllowsForFarthestKey(t *testing.T) {
	runInBothOrders(t, kv.Append, func(t *testing.T, c *twoDistances, b *kv.Batch) {
		c.router.Do(b)
		const want = 2*time.Second + 28*longRoundTrip // As docs/reference/LIMITS.md says
		if got := c.network.Traffic().MaxTimeout; got != want {
			t.Errorf("got timeout %v, want %v", got, want)
		}
	})
}

func TestDeadlineOfSetsAllowsForFarthestKey(t *testing.T) {
	runInBothOrders(t, kv.Set, func(t *testing.T, c *twoDistances, b *kv.Batch) {
		node := &fetchingCoordinator{fetchTime: 3 * longRoundTrip}
		c.coordinator.Serve = startServer(t, node)
		c.router.Do(b)
		if b.Results[0].Status != kv.OK || b.Results[1].Status != kv.OK || node.expired > 0 {
			t.Errorf("got %+v after %d expired attempts", b.Results, node.expired)
		}
	})
}

// A coordinator may send nothing while it fetches a key from a distant replica.
func TestHedgeAllowsForFarthestKey(t *testing.T) {
	runInBothOrders(t, kv.Get, func(t *testing.T, c *twoDistances, b *kv.Batch) {
		c.coordinator.RoundTrip = time.Millisecond
		c.coordinator.Delay = longRoundTrip
		c.coordinator.SilentUntil = time.Now().Add(longRoundTrip)
		c.router.Do(b)
		if called := c.network.Traffic().Called; len(called) != 1 || len(b.Results) != 2 {
			t.Errorf("got %d results from nodes %v, want 2 from the coordinator", len(b.Results), called)
		}
		synctest.Sleep(longRoundTrip) // Lets an abandoned call end
	})
}
