package peer

import (
	"errors"
	"net"
	"testing"
	"time"

	"unkai"
)

// Of several who need the connection for large calls while the Port is being closed, each is told
// that there is none.
func TestLargeCallsEndWithThePort(t *testing.T) {
	var ports [2]*Transport
	for i := range ports {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if ports[i], err = Open(Config{Listener: l, Self: unkai.NodeID(1 + i), ClusterID: func() uint64 { return 0 }}); err != nil {
			t.Fatal(err)
		}
		ports[i].Start()
	}
	a := ports[0]
	a.SetAddr(2, ports[1].cfg.Listener.Addr().String())
	for until := time.Now().Add(time.Minute); !a.IsAlive(2); time.Sleep(time.Millisecond) {
		if time.Now().After(until) {
			t.Fatal("they do not meet")
		}
	}
	a.mu.Lock()
	a.closed = true // as when Close has begun
	done := make(told, 8)
	for range cap(done) {
		go a.Call(2, &Call{Kind: MsgTransfer, Timeout: time.Hour, Done: done})
	}
	time.Sleep(20 * time.Millisecond) // they come to where they wait for the lock, or for each other
	a.mu.Unlock()
	for range cap(done) {
		select {
		case c := <-done:
			if !errors.Is(c.Err, ErrUnreachable) {
				t.Error(c.Err)
			}
		case <-time.After(time.Minute):
			t.Fatal("a call never ends")
		}
	}
	a.mu.Lock()
	a.closed = false
	a.mu.Unlock()
	for _, p := range ports {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}
}
