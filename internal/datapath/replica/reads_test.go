package replica_test

import (
	"testing"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
	"unkai/internal/store/memory"
)

// desk is a network whose other end is a handler.
type desk struct {
	peer.Network
	to peer.Handler
}

func (d desk) Call(_ unkai.NodeID, c *peer.Call) {
	d.to.Serve(peer.NewRequest(9, c.Kind, c.Body, answers{c}))
}

type answers struct{ c *peer.Call }

func (a answers) SendResponse(_ *peer.Request, reply []byte, refused bool) {
	if a.c.Reply = append(a.c.Reply[:0], reply...); refused {
		a.c.Err = &peer.RemoteError{Text: string(reply)}
	}
	a.c.Done.CallDone(a.c)
}

// Gateways may read at a replica, and nothing else.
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
	asked := 0
	local := replica.New(engine, 1, func() *topology.Topology { return &top })
	remotes := &replica.Remotes{Kind: peer.MsgReads, Network: desk{to: &replica.Server{Replica: local, OnGatewayRead: func(*replica.Call) { asked++ }}}}
	for name, c := range map[string]struct {
		ask   func(*replica.Remote, *replica.Call) bool
		trace bool
		want  replica.Status
	}{
		"read": {(*replica.Remote).Read, false, replica.OK}, "trace": {(*replica.Remote).Read, true, replica.Failed},
		"prepare": {(*replica.Remote).Prepare, false, replica.Failed}, "accept": {(*replica.Remote).Accept, false, replica.Failed},
		"fetch": {(*replica.Remote).Fetch, false, replica.Failed},
	} {
		call := &replica.Call{Epoch: top.Route(0).Epoch, Key: []byte("k"), Ballot: 1 << 30, NextBallot: 1<<30 + 1, WantLineage: c.trace}
		if !c.ask(remotes.Get(1), call) || call.Status != c.want {
			t.Errorf("%s: %v, %v", name, call.Status, call.Err)
		}
	}
	if asked != 1 {
		t.Errorf("%d questions were counted, want that which is allowed", asked)
	}
}
