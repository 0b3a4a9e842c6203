package eventual

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// A corrupt record may be replaced once the intact copies overlap every write quorum, or once no other copy is left.
func TestCorruptRecordNeedsCoveringPeers(t *testing.T) {
	for _, retired := range [][]kv.NodeID{nil, {3}, {2, 3}} {
		c := newCluster(t, 3, 1, 1)
		top := c.top
		if retired != nil {
			next, err := top.StartNewIncarnation(retired...)
			if err := errors.Join(err, next.Seal()); err != nil {
				t.Fatal(err)
			}
			top = &next
		}
		others := 2 - len(retired)
		for intact := range uint(1) << others {
			o := opState{batch: &batch{coord: c.nodes[0].Coordinator, top: &top.View}, route: top.Route(0)}
			for i := range others {
				req := &request{to: kv.NodeID(i + 2)}
				req.Status = []replica.Status{replica.Failed, replica.OK}[intact>>i&1]
				o.fetchResponses = append(o.fetchResponses, req)
			}
			if got := o.isCoveredByPeers(); got != (bits.OnesCount(intact) == others) {
				t.Errorf("retired nodes %v, intact peers %02b: got %t", retired, intact, got)
			}
		}
	}
}

// A batch that abandons its requests is about to be reused, so no response may start another request.
func TestDrainingBatchSendsNothing(t *testing.T) {
	c := newCluster(t, 3, 2, 2)
	n := c.nodes[0]
	n.cfg.Remote = func(kv.NodeID) Peer {
		t.Fatal("the batch has sent a request")
		return nil
	}
	for _, status := range []replica.Status{replica.OK, replica.Rejected, replica.Fenced, replica.Failed,
		replica.Unknown} {
		o := opState{
			batch: &batch{coord: n.Coordinator, top: &c.top.View, draining: true}, op: new(kv.Op),
			route:    c.top.Route(0),
			localReq: new(request), local: localDurable, written: true, mergesSent: true, pendingMerges: 1,
			writeQuorum: 3, readQuorum: 3, skipped: []kv.NodeID{3},
		}
		req := &request{to: 2}
		req.Status, req.Optional, req.args.Reason = status, true, causal.MergeWrite
		o.handleMergeResponse(req)
		o.fetchSkippedIfNeeded()
	}
}

// A node distrusts its records after its store has rejected a write, but only until repair has had time.
func TestMissedWriteIsForgottenAfterRecoveryTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		n := c.coordinatorOf("key", 0)
		n.cfg.Local = replica.New(fullEngine{n.store}, n.id, func() *topology.View { return &c.top.View })
		go n.WatchPeers(t.Context())
		for range 2 {
			n.Do(&kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte("key"), Value: []byte("v")}}})
			time.Sleep(missedWritesRecovery - time.Second)
			isWary := n.hasRecentlyMissedWrites()
			time.Sleep(2 * time.Second)
			if !isWary || n.hasRecentlyMissedWrites() {
				t.Errorf("missed writes: %t before the recovery time, and %t after it", isWary,
					n.hasRecentlyMissedWrites())
			}
		}
	})
}

// fixedPromises is a WatermarkClient whose nodes give fixed responses. A node without one is unreachable.
type fixedPromises struct {
	*cluster
	granted map[kv.NodeID][]bool
}

func (p fixedPromises) RequestPromise(
	_ context.Context, to kv.NodeID, _ *WatermarkRequest,
) (PromiseResponse, error) {
	if p.granted[to] == nil {
		return PromiseResponse{}, errPartitioned
	}
	return PromiseResponse{Granted: p.granted[to]}, nil
}

func TestBucketNeedsPromiseOfEveryMember(t *testing.T) {
	c := newCluster(t, 3, 1, 1)
	top := c.top.View
	top.Nodes = top.Nodes[1:] // The other members
	req := &WatermarkRequest{Buckets: make([]kv.Bucket, 2)}
	for _, test := range []struct{ response, want []bool }{
		{[]bool{true, true}, []bool{true, true}},
		{[]bool{false, true}, []bool{false, true}},
		{nil, []bool{false, false}},
		{[]bool{true}, []bool{false, false}},
		{[]bool{true, true, true}, []bool{false, false}},
	} {
		for _, node := range []kv.NodeID{2, 3} {
			client := fixedPromises{c, map[kv.NodeID][]bool{2: {true, true}, 3: {true, true}}}
			client.granted[node] = test.response
			if got, _ := c.nodes[0].collectPromises(t.Context(), &top, req, client); !slices.Equal(got, test.want) {
				t.Errorf("node %v responds with %v: got %v, want %v", node, test.response, got, test.want)
			}
		}
	}
}

// Another replica may have the value that a failed compare-and-swap expects.
func TestEachFailedComparisonAsksOtherReplicas(t *testing.T) {
	for status, isMismatch := range map[kv.Status]bool{kv.OK: false, kv.Exists: true, kv.Miss: true} {
		for flags := range 8 {
			o := opState{batch: new(batch), op: &kv.Op{Compare: flags&1 != 0}, fetched: flags&2 != 0,
				isLocal: flags&4 != 0}
			o.outcome.Result.Status = status
			if got := o.needsFetchForCAS(); got != (isMismatch && flags == 1) {
				t.Errorf("status %d, flags %03b: got %t", status, flags, got)
			}
		}
	}
}

func TestEachWayToReadHidesRemovedValues(t *testing.T) {
	for name, remove := range map[string]func(*testing.T, *cluster){
		"delete": func(t *testing.T, c *cluster) { c.do(t, 0, kv.Op{Kind: kv.Delete, Key: []byte("key")}) },
		"expiry": func(*testing.T, *cluster) { time.Sleep(time.Minute) },
		"flush": func(t *testing.T, c *cluster) {
			next := c.top.Flush()
			if err := next.Seal(); err != nil {
				t.Fatal(err)
			}
			c.top = &next
		},
	} {
		for _, isLocal := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 1, 1)
				c.do(t, 0, kv.Op{Kind: kv.Set, Key: []byte("key"), Value: []byte("v"), Expiry: now() + 1000})
				remove(t, c)
				if n := c.coordinatorOf("key", 0); isLocal {
					place := c.top.Locate(&kv.Op{Key: []byte("key")})
					n.OnBucketEqual(place.Bucket, place.Route.Epoch, n.Timestamp(), true)
				}
				if res := c.do(t, 0, kv.Op{Key: []byte("key")}); res.Status != kv.Miss {
					t.Errorf("%s, from the local record alone: %t: got %+v", name, isLocal, res)
				}
			})
		}
	}
}

// A watermark is valid only for the replicas of the epoch in which it was promised.
func TestWatermarkNeedsCurrentEpochAndReplica(t *testing.T) {
	c := newCluster(t, 4, 1, 1)
	route := c.top.Route(0)
	for _, n := range c.nodes {
		for _, epoch := range []kv.Epoch{route.Epoch - 1, route.Epoch + 1, route.Epoch} {
			req := &WatermarkRequest{Buckets: []kv.Bucket{1000, 0}, Epochs: []kv.Epoch{epoch, epoch}, Counter: 9,
				Seat: 4}
			err := n.HandleWatermark(req)
			want := epoch == route.Epoch && slices.Contains(route.Members, n.id)
			if got := n.store.Watermark(0); err != nil || (got.Counter == 9) != want {
				t.Errorf("node %v, epoch %d: got %+v, %v", n.id, epoch, got, err)
			}
		}
	}
}
