package peer

import (
	"errors"
	"net"
	"testing"
	"time"

	"unkai/internal/core/kv"
)

// Every call that races to open the bulk connection during Close must complete with an error.
func TestBulkCallsFailWhileTransportCloses(t *testing.T) {
	var transports [2]*Transport
	for i := range transports {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if transports[i], err = Open(Config{Listener: l, Self: kv.NodeID(1 + i), ClusterID: func() uint64 { return 0 }}); err != nil {
			t.Fatal(err)
		}
		transports[i].Start()
	}
	a := transports[0]
	a.SetAddr(2, transports[1].cfg.Listener.Addr().String())
	for deadline := time.Now().Add(time.Minute); !a.IsAlive(2); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the nodes did not connect")
		}
	}
	a.mu.Lock()
	a.closed = true // As if Close had started
	done := make(callChan, 8)
	for range cap(done) {
		go a.Call(2, &Call{Kind: MsgBucketRPC, Timeout: time.Hour, Done: done})
	}
	time.Sleep(20 * time.Millisecond) // Let the calls block on the locks
	a.mu.Unlock()
	for range cap(done) {
		select {
		case c := <-done:
			if !errors.Is(c.Err, ErrUnreachable) {
				t.Error(c.Err)
			}
		case <-time.After(time.Minute):
			t.Fatal("a call did not complete")
		}
	}
	a.mu.Lock()
	a.closed = false
	a.mu.Unlock()
	for _, p := range transports {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}
}
