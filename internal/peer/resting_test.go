package peer

import (
	"net"
	"testing"
	"time"

	"unkai"
)

// No call fails because its connection is being given up at that moment.
func TestCallsWhileAConnectionIsGivenUp(t *testing.T) {
	var ports [2]*Transport
	for i := range ports {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if ports[i], err = Open(Config{Listener: l, Self: unkai.NodeID(1 + i), ClusterID: func() uint64 { return 0 }}); err != nil {
			t.Fatal(err)
		}
		ports[i].Handle(MsgReplica, serve(func(q *Request) { q.Respond(nil) }))
		ports[i].Start()
		defer func() {
			if err := ports[i].Close(); err != nil {
				t.Error(err)
			}
		}()
	}
	a := ports[0]
	a.KeepConnected(nil)
	a.SetAddr(2, ports[1].cfg.Listener.Addr().String())
	to := (*a.peers.Load())[2]
	over := make(chan struct{})
	go func() {
		defer close(over)
		for range 2000 {
			if _, err := CallSync(t.Context(), a, 2, MsgReplica, nil); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	given := 0
	for {
		select {
		case <-over:
			if given == 0 {
				t.Error("it was never given up")
			}
			return
		default:
		}
		if o := to.small.Load(); o != nil && o.up.Load() {
			to.rest(o)
			given++
		}
		time.Sleep(time.Microsecond)
	}
}
