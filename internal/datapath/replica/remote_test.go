package replica_test

import (
	"testing"

	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
	"unkai/internal/store/memory"
	"unkai/internal/test/peertest"
)

func TestGatewaysOnlyRead(t *testing.T) {
	top := topology.New(1, buckets, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	engine, err := memory.Open(memory.Config{Buckets: buckets})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = engine.Close() }()
	reads := 0
	local := replica.New(engine, 1, func() *topology.View { return &top.View })
	server := &replica.Server{Replica: local, OnGatewayRead: func(*replica.Call) { reads++ }}
	remotes := &replica.Remotes{Kind: peer.MsgReads, Network: peertest.New(peertest.Node{Serve: server.Serve}, 1)}
	for name, c := range map[string]struct {
		send func(*replica.Remote, *replica.Call) bool
		want replica.Status
	}{
		"read":    {(*replica.Remote).Read, replica.OK},
		"prepare": {(*replica.Remote).Prepare, replica.Failed}, "accept": {(*replica.Remote).Accept, replica.Failed},
		"fetch": {(*replica.Remote).Fetch, replica.Failed},
	} {
		call := &replica.Call{Epoch: top.Route(0).Epoch, Key: []byte("k"), Ballot: 1 << 30, NextBallot: 1<<30 + 1}
		if !c.send(remotes.Get(1), call) || call.Status != c.want {
			t.Errorf("%s: %v, %v", name, call.Status, call.Err)
		}
	}
	if reads != 1 {
		t.Errorf("OnGatewayRead was called %d times, want 1", reads)
	}
}
