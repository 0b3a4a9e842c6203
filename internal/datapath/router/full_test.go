package router_test

import (
	"errors"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/router"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

// fullReplica rejects every operation for lack of space.
type fullReplica struct{}

func (fullReplica) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, kv.Result{Status: kv.Failed, Err: coordinator.WrapTooFewReplicas(store.ErrFull)})
	}
}

// A fallback node rejects the write while a replica is reachable. Its error must not hide the
// cause.
func TestFullReplicaIsNotReplacedByFallback(t *testing.T) {
	base, members := threeNodes(t)
	top, err := base.Join(topology.Node{ID: 4, Weight: 1})
	if err != nil {
		t.Fatal(err)
	}
	top.Nodes[3].State = topology.Attached // It stores no bucket
	top.Namespaces = []topology.Namespace{{Prefix: []byte("k"), R: 1, W: 1}}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	key := []byte("k")
	m := peertest.New(peertest.Node{}, 4)
	rt := router.New(router.Config{
		Local: fullReplica{}, Self: members[0], Network: m, Peers: m.PeersOf(members[0]), Timeout: time.Second,
		Topology: func() *topology.View { return &top.View },
	})
	b := &kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: key}}}
	rt.Do(b)
	if !errors.Is(b.Results[0].Err, store.ErrFull) || len(m.Traffic().Called) > 0 {
		t.Errorf("the error is %v after requests to %v", b.Results[0].Err, m.Traffic().Called)
	}
}
