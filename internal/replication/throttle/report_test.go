package throttle

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/test/peertest"
)

func TestStateDescribesBusierClass(t *testing.T) {
	for _, tc := range []struct {
		ordinary, rebuild float64 // Throughput
		want              State
	}{
		{0, 0, State{}},
		{slowRate / 2, 0, State{Throughput: slowRate / 2}},
		{slowRate, 0, State{RateLimit: 3 * mib, Throughput: slowRate, LatencyRatio: 2}},
		{mib, mib, State{RateLimit: 3 * mib, Throughput: 2 * mib, LatencyRatio: 2}},
		{mib, 2 * mib, State{RateLimit: 5 * mib, Throughput: 3 * mib, LatencyRatio: 2, Rebuilding: true}},
	} {
		var p Pacer
		p.throughput, p.Rebuild.throughput = tc.ordinary, tc.rebuild
		p.controller = rateController{rate: 3 * mib, receiverRatio: 2}
		p.Rebuild.controller.rate = 5 * mib
		if got := p.State(); got != tc.want {
			t.Errorf("got %+v, want %+v", got, tc.want)
		}
	}
}

// Both classes use the same links and disks, so a slow receiver of either slows both.
func TestSlowReceiverSlowsBothClasses(t *testing.T) {
	for name, tc := range map[string]struct {
		record   func(*Pacer)
		wantSlow bool
	}{
		"timely":       {func(p *Pacer) { p.RecordResponse(slowResponseTime, false) }, false},
		"late":         {func(p *Pacer) { p.RecordResponse(slowResponseTime+1, false) }, true},
		"rejected":     {func(p *Pacer) { p.RecordResponse(0, true) }, true},
		"late rebuild": {func(p *Pacer) { p.Rebuild.RecordResponse(time.Minute, false) }, true},
	} {
		var p Pacer
		tc.record(&p)
		p.applySample(&sample{duration: time.Second}, Ratios{})
		if p.state().slowReceiver != tc.wantSlow || p.Rebuild.state().slowReceiver != tc.wantSlow {
			t.Errorf("%s: got %+v and %+v", name, p.state(), p.Rebuild.state())
		}
	}
}

func TestGatewayReadCountsAsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		p.RecordClientRead()
		p.applySample(&sample{duration: time.Second}, Ratios{})
		time.Sleep(idleAfter - 1)
		p.applySample(&sample{duration: time.Second}, Ratios{})
		if !p.HasClients() {
			t.Error("HasClients is false after a read")
		}
		if time.Sleep(time.Nanosecond); p.HasClients() {
			t.Errorf("HasClients is true %v after the last read", idleAfter)
		}
	})
}

func TestCopiedBytesIncludesBothClasses(t *testing.T) {
	p := Pacer{Migrating: func() bool { return false }}
	p.PollReceivers = func(context.Context) Ratios {
		t.Error("the receivers were polled without a migration")
		return Ratios{}
	}
	withRunningPacer(t, &p, func(t *testing.T) {
		if p.Wait(t.Context(), 100) != nil || p.Rebuild.Wait(t.Context(), 20) != nil {
			t.Error("a wait without a limit has failed")
		}
		time.Sleep(2 * maxInterval)
		if got := p.CopiedBytes(); got != 120 {
			t.Errorf("got %d bytes, want 120", got)
		}
	})
}

// Node 1 polls each node that receives one of its buckets once, and ignores those that do not respond.
func TestFetchReceiverRatios(t *testing.T) {
	top := topology.New(42, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	network := peertest.New(peertest.Node{}, 4)
	for id := kv.NodeID(2); id <= 7; id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
		if id != 4 {
			response := fmt.Appendf(nil, `{"pace":{"told":%d,"rebuild_ratio":%d}}`, uint64(id), uint64(10-id))
			network.Nodes[id] = &peertest.Node{Serve: func(r *peer.Request) { r.Respond(response) }}
		}
	}
	const lost = 8
	top.MaxSeat = lost
	copy(top.ReplicaSets, []topology.ReplicaSet{
		{Epoch: 1, Replicas: []kv.Seat{1, 5}, Joining: []kv.Seat{5, 2, 3}},
		{Epoch: 1, Replicas: []kv.Seat{5, 1}, Joining: []kv.Seat{2, 4, lost}},
		{Epoch: 1, Replicas: []kv.Seat{1}, Leaving: []kv.Seat{6}},
		{Epoch: 1, Replicas: []kv.Seat{5}, Joining: []kv.Seat{7}},
	})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	got := FetchReceiverRatios(t.Context(), rpc.NewEndpoint(1, network), &top.View, 1, nil)
	called := slices.Sorted(slices.Values(network.Traffic().Called))
	if got != (Ratios{Ordinary: 3, Rebuild: 8}) || !slices.Equal(called, []kv.NodeID{2, 3, 4}) {
		t.Errorf("got %+v from nodes %v", got, called)
	}
}

// The race detector checks each method against each other one, and against the goroutine that takes samples.
func TestPacerAllowsConcurrentCalls(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	calls := []func(*Pacer){
		func(p *Pacer) { _ = p.Wait(canceled, 1) },
		func(p *Pacer) { p.Refund(1) },
		func(p *Pacer) { p.Report() },
		func(p *Pacer) { p.HasClients() },
		func(p *Pacer) { p.Run(canceled) },
		func(p *Pacer) { p.measureThroughput(time.Second) },
		func(p *Pacer) { p.adjustRate(&sample{duration: time.Second}) },
		func(p *Pacer) { p.applySample(&sample{duration: time.Second, batches: writesAt(1, 100)}, Ratios{}) },
	}
	for i, first := range calls {
		for _, second := range calls[i:] {
			var p Pacer
			var wg sync.WaitGroup
			wg.Go(func() { first(&p) })
			wg.Go(func() { second(&p) })
			wg.Wait()
		}
	}
}
