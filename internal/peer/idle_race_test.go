package peer

import (
	"net"
	"runtime"
	"testing"

	"unkai/internal/core/kv"
)

// No call fails because it races with the close of an idle connection. The node counts as alive
// while its connection closes and reopens.
func TestCallsRaceWithIdleClose(t *testing.T) {
	var transports [2]*Transport
	for i := range transports {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if transports[i], err = Open(Config{Listener: l, Self: kv.NodeID(1 + i), ClusterID: func() uint64 { return 0 }}); err != nil {
			t.Fatal(err)
		}
		transports[i].Handle(MsgReplica, handlerFunc(func(req *Request) { req.Respond(nil) }))
		transports[i].ExtendTimeouts()
		transports[i].Start()
		defer func() {
			if err := transports[i].Close(); err != nil {
				t.Error(err)
			}
		}()
	}
	a := transports[0]
	a.KeepConnected([]kv.NodeID{}) // Nil would keep every connection open
	a.SetAddr(2, transports[1].cfg.Listener.Addr().String())
	to := (*a.peers.Load())[2]
	call := func() {
		if _, err := CallSync(t.Context(), a, 2, MsgReplica, nil); err != nil {
			t.Error(err)
		}
	}
	call()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := 0; i < 1000 && !t.Failed(); i++ {
			call()
			for i%10 == 0 && to.small.Load() != nil { // Guarantees a close after every tenth call
				runtime.Gosched()
			}
		}
	}()
	for {
		select {
		case <-done:
			if n := a.Stats().Connects; n < 100 {
				t.Errorf("connected %d times, want at least 100", n)
			}
			return
		default:
		}
		if o := to.small.Load(); o != nil && o.up.Load() {
			to.closeIfIdle(o)
		}
		for range 100 {
			if !a.IsAlive(2) {
				t.Error("the node counts as dead")
			}
		}
		runtime.Gosched()
	}
}
