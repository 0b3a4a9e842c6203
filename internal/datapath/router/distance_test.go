package router_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/test/peertest"
)

const longRoundTrip = 200 * time.Millisecond

// newDistantGateway returns the router of a gateway, and the coordinator of the always-writable key
// "k". That node has the value "new", and the other replicas have "old".
func newDistantGateway(t *testing.T) (*router.Router, *peertest.Network, unkai.NodeID) {
	t.Helper()
	top, members := threeAlwaysWritable(t)
	network := peertest.New(peertest.Node{Delay: longRoundTrip, RoundTrip: longRoundTrip}, members...)
	for i, value := range []string{"new", "old", "old"} {
		network.Nodes[members[i]].Serve = startServer(t, &singleKeyCoordinator{value: value})
	}
	t.Cleanup(func() {
		time.Sleep(network.Nodes[members[0]].Delay) // Lets an abandoned call end
		synctest.Wait()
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
			wrong := slices.ContainsFunc(b.Results, func(res unkai.Result) bool { return string(res.Item.Value) != test.want })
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
			b.Ops[0].Kind, b.Ops[0].Value = unkai.Set, make([]byte, 10_000)
			before := network.Traffic().RequestBytes
			rt.Do(b)
			if sent := network.Traffic().RequestBytes - before; b.Results[0].Status != unkai.OK || sent > 11_000 || time.Since(start) != roundTrips*longRoundTrip {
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
		checkSet("with background probes", 1)
		cancel()
		background.Wait()
	})
}

// fetchingCoordinator starts each write after a slow fetch, unless its deadline has passed by then.
type fetchingCoordinator struct{ expired int }

func (c *fetchingCoordinator) Do(b *unkai.Batch) {
	time.Sleep(750 * time.Millisecond)
	res := unkai.Result{Status: unkai.OK}
	if int64(coordinator.Uptime()) > b.Ops[0].Until {
		c.expired++
		res = unkai.Result{Status: unkai.Failed, Err: coordinator.ErrRequestExpired}
	}
	b.Results = append(b.Results, res)
}

// After a partition has healed, a coordinator fetches the key from distant replicas first.
func TestDeadlineOfSetAllowsForDistantFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rt, network, id := newDistantGateway(t)
		node := new(fetchingCoordinator)
		network.Nodes[id].Serve = startServer(t, node)
		b := newBatch(1)
		b.Ops[0].Kind = unkai.Set
		if rt.Do(b); b.Results[0].Status != unkai.OK || node.expired > 0 {
			t.Errorf("status %d after %d expired attempts", b.Results[0].Status, node.expired)
		}
	})
}
