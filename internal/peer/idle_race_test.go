package peer

import (
	"net"
	"testing"
	"time"

	"unkai"
)

// No call fails because it races with the close of an idle connection.
func TestCallsRaceWithIdleClose(t *testing.T) {
	var transports [2]*Transport
	for i := range transports {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if transports[i], err = Open(Config{Listener: l, Self: unkai.NodeID(1 + i), ClusterID: func() uint64 { return 0 }}); err != nil {
			t.Fatal(err)
		}
		transports[i].Handle(MsgReplica, handlerFunc(func(req *Request) { req.Respond(nil) }))
		transports[i].Start()
		defer func() {
			if err := transports[i].Close(); err != nil {
				t.Error(err)
			}
		}()
	}
	a := transports[0]
	a.KeepConnected(nil)
	a.SetAddr(2, transports[1].cfg.Listener.Addr().String())
	to := (*a.peers.Load())[2]
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 2000 {
			if _, err := CallSync(t.Context(), a, 2, MsgReplica, nil); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	closeAttempts := 0
	for {
		select {
		case <-done:
			if closeAttempts == 0 {
				t.Error("closeIfIdle was never called")
			}
			return
		default:
		}
		if o := to.small.Load(); o != nil && o.up.Load() {
			to.closeIfIdle(o)
			closeAttempts++
		}
		time.Sleep(time.Microsecond)
	}
}
