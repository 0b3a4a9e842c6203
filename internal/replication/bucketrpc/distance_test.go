package bucketrpc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/test/peertest"
)

// newDistantClient returns a client of a cluster in which node 4 is down.
func newDistantClient() *Client {
	roundTrips := []time.Duration{time.Hour, time.Millisecond, 25 * time.Millisecond, time.Second, time.Second}
	return &Client{
		RoundTrip: func(id kv.NodeID) time.Duration { return roundTrips[id] },
		Peers:     peertest.PeersWith(4, nodestate.Down, func(id kv.NodeID) bool { return id == 4 }),
	}
}

func TestDistanceFactorFollowsFarthestReachableNode(t *testing.T) {
	c := newDistantClient()
	for _, tc := range []struct {
		nodes []kv.NodeID
		want  int
	}{
		{nil, 1},
		{[]kv.NodeID{1, 2}, 3},
		{[]kv.NodeID{2, 1}, 3},
		{[]kv.NodeID{0, 1, 4}, 1},
		{[]kv.NodeID{3}, MaxDistanceFactor},
	} {
		if got := c.DistanceFactor(tc.nodes); got != tc.want {
			t.Errorf("nodes %v: got factor %d, want %d", tc.nodes, got, tc.want)
		}
	}
	if lost, unknown := c.RoundTripTo(0), new(Client).RoundTripTo(3); lost != 0 || unknown != 0 {
		t.Errorf("got a round trip of %v to a lost replica, and of %v without measurements", lost, unknown)
	}
}

// Neither distance nor an unreachable node makes a receiver slow.
func TestRecordResponseSubtractsDistance(t *testing.T) {
	c, throttle := newDistantClient(), new(recordingThrottle)
	c.RecordResponse(2, time.Minute, false) // A client need not have a throttle
	c.Throttle = throttle
	for id := kv.NodeID(2); id <= 4; id++ {
		c.RecordResponse(id, 5*time.Second, false)
	}
	if want := []time.Duration{4800 * time.Millisecond, 2 * time.Second}; !slices.Equal(throttle.latencies, want) {
		t.Errorf("recorded %v, want %v", throttle.latencies, want)
	}
}

func TestSendersShareReceiverWindow(t *testing.T) {
	for _, tc := range []struct{ nodes, bytes, wantInFlight int }{
		{nodes: 2, bytes: 256 << 10, wantInFlight: 64},
		{nodes: 5, bytes: 256 << 10, wantInFlight: 16},
		{nodes: 5, bytes: 32 << 10, wantInFlight: 32},
		{nodes: 5, bytes: 64 << 20, wantInFlight: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			top := new(topology.Topology)
			top.Nodes = make([]topology.Node, tc.nodes)
			c := &Client{Topology: func() *topology.Topology { return top }}
			reserve := func(to kv.NodeID) (func(), error) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				return c.ReserveWindow(ctx, to, tc.bytes)
			}
			releases, errs := make([]func(), tc.wantInFlight), make([]error, tc.wantInFlight)
			var wg sync.WaitGroup
			for i := range releases {
				wg.Go(func() { releases[i], errs[i] = reserve(2) })
			}
			wg.Wait()
			if err := errors.Join(errs...); err != nil {
				t.Fatalf("%+v: %v", tc, err)
			}
			if _, err := reserve(2); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%+v: a request beyond the window got error %v", tc, err)
			}
			if _, err := reserve(3); err != nil {
				t.Errorf("%+v: a request to another node: %v", tc, err)
			}
			releases[0]()
			if _, err := reserve(2); err != nil {
				t.Errorf("%+v: a request after a response: %v", tc, err)
			}
		})
	}
}
