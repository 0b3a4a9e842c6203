package peer

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
)

// The first name server drops packets, so each lookup outlasts a dial.
func TestSlowLookupsDelayOnlyTheFirstDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 5 * time.Second
		var failure atomic.Pointer[net.DNSError]
		r := newResolver(t.Context(), func(context.Context, string) ([]string, error) {
			time.Sleep(delay)
			if err := failure.Load(); err != nil {
				return nil, err
			}
			return []string{"192.0.2.1"}, nil
		})
		resolveAndSettle := func() error {
			defer time.Sleep(delay)
			ctx, cancel := context.WithTimeout(t.Context(), dialTimeout)
			defer cancel()
			_, err := r.resolve(ctx, "db1")
			return err
		}
		if err := resolveAndSettle(); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the first dial: %v", err)
		}
		if err := resolveAndSettle(); err != nil || r.lastError("db1:1") != nil {
			t.Errorf("the second dial: %v", err)
		}
		if slow, ok := (&Transport{resolver: r}).SlowLookup(); !ok || slow != (SlowLookup{"db1", delay}) {
			t.Errorf("got %+v", slow)
		}

		failure.Store(&net.DNSError{IsTimeout: true})
		if err := errors.Join(resolveAndSettle(), resolveAndSettle()); err != nil || r.lastError("db1:1") == nil {
			t.Errorf("without a name server, dials return %v and probes %v", err, r.lastError("db1:1"))
		}
		failure.Store(&net.DNSError{IsNotFound: true})
		if resolveAndSettle() != nil || resolveAndSettle() == nil {
			t.Error("a name that no longer exists keeps its address")
		}
	})
}

// Each of 256 nodes probes as many nodes as it is probed by.
func TestProbesAreBoundedAndEven(t *testing.T) {
	var nodes []kv.NodeID
	for i := range 256 {
		nodes = append(nodes, kv.NodeID(1000-3*i))
	}
	probed := map[kv.NodeID]int{}
	for _, self := range nodes {
		for _, id := range selectSuccessors(self, nodes) {
			probed[id]++
		}
	}
	for _, id := range nodes {
		if probed[id] != MaxProbedNodes {
			t.Fatalf("node %v is probed %d times", id, probed[id])
		}
	}
	if got := selectSuccessors(2, []kv.NodeID{3, 1, 2}); !slices.Equal(got, []kv.NodeID{3, 1}) {
		t.Errorf("a small cluster: %v", got)
	}
}
