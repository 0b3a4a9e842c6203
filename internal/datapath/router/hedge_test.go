package router_test

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/telemetry/activity"
	"unkai/internal/test/peertest"
)

func TestReadDoesNotWaitForSlowCoordinator(t *testing.T) {
	const timeout, detectionDelay = 2 * time.Second, 500 * time.Millisecond
	for _, test := range []struct {
		name       string
		isEventual bool
		isReplica  bool // The router runs on another replica, and not in a gateway
		isAlone    bool // The other replicas are down
		slowAfter  time.Duration
		want       time.Duration
	}{
		{name: "at a gateway", slowAfter: detectionDelay, want: detectionDelay},
		{name: "at a replica", isReplica: true, slowAfter: detectionDelay, want: detectionDelay},
		{name: "always-writable", isEventual: true, slowAfter: detectionDelay, want: detectionDelay},
		{name: "only the router knows that it is slow"},
		{name: "no other replica", isAlone: true, slowAfter: detectionDelay, want: timeout},
		{name: "late but not slow", slowAfter: time.Hour, want: timeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			top, members := threeNodes(t)
			other := &redirectingCoordinator{times: math.MaxInt, obeysNoRedirect: true}
			if test.isEventual {
				top, members = threeAlwaysWritable(t)
				other.times = 0
			}
			network := peertest.New(peertest.Node{Serve: startServer(t, other)}, members[1:]...)
			if test.isAlone {
				clear(network.Nodes)
			}
			slow := &peertest.Node{Delay: timeout, Err: peer.ErrTimeout}
			if test.want == timeout {
				slow.Err = nil
				slow.Serve = startServer(t, new(redirectingCoordinator))
			}
			network.Nodes[members[0]] = slow
			start := time.Now()
			cfg := router.Config{
				Local:    other,
				Self:     99,
				Network:  network,
				SlowLog:  new(activity.SlowLog),
				Timeout:  timeout - time.Millisecond,
				Topology: func() *topology.View { return &top.View },
				Peers: peertest.PeersWith(len(members), nodestate.Slow, func(id kv.NodeID) bool {
					return id == members[0] && time.Since(start) >= test.slowAfter
				}),
			}
			if test.isReplica {
				cfg.Self = members[1]
			}
			b := newBatch(1)
			router.New(cfg).Do(b)
			if res := b.Results[0]; res.Status != kv.OK || time.Since(start) != test.want {
				t.Errorf("%s: got %v after %v, want a result after %v", test.name, res.Err, time.Since(start), test.want)
			}
			if logged := cfg.SlowLog.Recent(); test.want > 0 && (len(logged) != 1 || logged[0].LastNode != members[0]) {
				t.Errorf("%s: the slow log has %+v, want one entry that names the coordinator", test.name, logged)
			}
			synctest.Sleep(timeout) // Lets an abandoned call end
		})
	}
}
