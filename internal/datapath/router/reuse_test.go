package router_test

import (
	"strconv"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
)

// echo completes one operation per call, and returns its key as the value.
type echo struct{}

func (echo) Do(b *kv.Batch) {
	key := b.Ops[len(b.Results)].Key
	b.Results = append(b.Results, kv.Result{Status: kv.OK, Item: kv.Item{Value: b.Keep(key), CAS: 1}})
}

// Later batches reuse message buffers, which must not change earlier results.
func TestResultsSurviveBufferReuse(t *testing.T) {
	top, members := threeNodes(t)
	network := peertest.New(peertest.Node{Serve: startServer(t, echo{})}, members...)
	rt := router.New(router.Config{
		Self: 99, Network: network, Timeout: time.Hour,
		Topology: func() *topology.View { return &top.View },
	})
	batches := make([]kv.Batch, 50)
	for n := range batches {
		for i := range 1 + n%7 {
			batches[n].Add().Key = []byte(strconv.Itoa(10*n + i))
		}
		rt.Do(&batches[n])
	}
	for _, b := range batches {
		for i, op := range b.Ops {
			if res := b.Results[i]; string(res.Item.Value) != string(op.Key) {
				t.Fatalf("%s: got %q, %v", op.Key, res.Item.Value, res.Err)
			}
		}
	}
}

// startServer returns the handler of a node whose operations run on c.
func startServer(t testing.TB, c router.Coordinator) func(*peer.Request) {
	storedSize := func(*kv.Op) int { return 0 }
	if m, ok := c.(*mapCoordinator); ok {
		storedSize = m.storedSize
	}
	s := router.NewServer(admission.New(admission.Config{}), c, storedSize)
	t.Cleanup(s.Close)
	return s.Serve
}
