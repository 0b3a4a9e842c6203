package peer_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/peer"
	"unkai/internal/test/testenv"
)

// breakingConn is a connection that breaks in the middle of a write.
type breakingConn struct {
	net.Conn
	left atomic.Int64
}

var errBroken = errors.New("broken by the test")

func (b *breakingConn) Write(p []byte) (int, error) {
	if left := b.left.Add(-int64(len(p))); left < 0 {
		n, _ := b.Conn.Write(p[:max(0, len(p)+int(left))])
		_ = b.Close()
		return n, errBroken
	}
	return b.Conn.Write(p)
}

// serialCaller makes one call at a time and checks that each completes exactly once.
type serialCaller struct {
	t     *testing.T
	call  peer.Call
	armed atomic.Int32
	done  chan struct{}
}

func (l *serialCaller) CallDone(c *peer.Call) {
	if c != &l.call || l.armed.Add(-1) != 0 {
		l.t.Error("a call completed more than once")
	}
	l.done <- struct{}{}
}

func (l *serialCaller) run(p *peer.Transport, addrs [2]string, r *rand.Rand, stop <-chan struct{}, outcomes *[4]atomic.Int64) {
	for n := uint64(0); ; n++ {
		select {
		case <-stop:
			return
		default:
		}
		l.call.Kind = peer.MsgOperations
		switch r.IntN(20) {
		case 0:
			l.call.Kind = peer.MsgBucketRPC
		case 1, 2, 3, 4, 5, 6, 7, 8, 9:
			l.call.Kind = peer.MsgReplica
		}
		l.call.Body = binary.LittleEndian.AppendUint64(l.call.Body[:0], r.Uint64())
		l.call.Body = append(l.call.Body, make([]byte, r.IntN(2000))...)
		l.call.Timeout = time.Duration(1+r.IntN(60)) * time.Millisecond
		l.armed.Store(1)
		p.Call(2, &l.call)
		<-l.done
		switch err := l.call.Err; {
		case err == nil:
			outcomes[0].Add(1)
			if !bytes.Equal(l.call.Reply, l.call.Body) {
				l.t.Error("a call got another call's response")
			}
		case errors.Is(err, peer.ErrTimeout):
			outcomes[1].Add(1)
		case errors.Is(err, peer.ErrConnLost):
			outcomes[2].Add(1)
		case errors.Is(err, peer.ErrUnreachable):
			outcomes[3].Add(1)
			p.SetAddr(2, addrs[n%2]) // A changed address cuts the redial backoff short
			select {                 // Wait for the reconnect
			case <-stop:
			case <-time.After(time.Millisecond):
			}
		default:
			l.t.Errorf("a call ended as %v", err)
		}
	}
}

// Responses, timeouts, broken connections and Close race to complete the same calls.
func TestEveryCallCompletesOnce(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	t.Run("many at once, broken in a write", func(t *testing.T) {
		checkCallsCompleteOnce(t, 32, func(c net.Conn) net.Conn {
			b := &breakingConn{Conn: c}
			b.left.Store(rand.Int64N(1 << 20))
			return b
		})
	})
	t.Run("few at once, closed at any moment", func(t *testing.T) { // Exercises direct writes
		checkCallsCompleteOnce(t, 3, func(c net.Conn) net.Conn {
			time.AfterFunc(time.Duration(rand.IntN(20))*time.Millisecond, func() { _ = c.Close() })
			return c
		})
	})
}

func checkCallsCompleteOnce(t *testing.T, callers int, wrapConn func(net.Conn) net.Conn) {
	var d net.Dialer
	a, _ := startOnLoopback(t, 1, func(cfg *peer.Config, _ *peer.Transport) {
		cfg.Log = nil
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			c, err := d.DialContext(ctx, "tcp", addr)
			if err != nil {
				return nil, err
			}
			return wrapConn(c), nil
		}
	})
	var mu sync.Mutex
	var delayed []*peer.Request
	handler := handlerFunc(func(req *peer.Request) {
		switch rand.IntN(10) {
		case 0: // Respond later, after other requests
			mu.Lock()
			delayed = append(delayed, req)
			var old []*peer.Request
			if len(delayed) > 40 {
				old, delayed = delayed, nil
			}
			mu.Unlock()
			for _, req := range old {
				req.Respond(req.Body)
			}
		case 1:
			go req.Respond(req.Body)
		default:
			req.Respond(req.Body)
		}
	})
	_, addr := startOnLoopback(t, 2, func(cfg *peer.Config, p *peer.Transport) {
		cfg.Log = nil
		if p != nil {
			p.Handle(peer.MsgOperations, handler)
			p.Handle(peer.MsgReplica, handler)
			p.Handle(peer.MsgBucketRPC, handler)
		}
	})
	a.SetAddr(2, addr)
	_, port, _ := net.SplitHostPort(addr)
	addrs := [2]string{addr, "[::ffff:127.0.0.1]:" + port}
	stop := make(chan struct{})
	var outcomes [4]atomic.Int64
	var wg sync.WaitGroup
	for i := range callers {
		l := &serialCaller{t: t, done: make(chan struct{}, 1)}
		l.call.Done = l
		wg.Go(func() { l.run(a, addrs, rand.New(rand.NewPCG(1, uint64(i))), stop, &outcomes) })
	}
	// Run until each outcome has occurred many times.
	for timeout := time.After(testTimeout); ; {
		if outcomes[0].Load() > 5000 && min(outcomes[1].Load(), outcomes[2].Load()) > int64(3*callers) && a.Stats().Connects > 10 {
			break
		}
		select {
		case <-timeout:
			t.Errorf("%d responses, %d timeouts, %d lost, %d unreachable; %+v",
				outcomes[0].Load(), outcomes[1].Load(), outcomes[2].Load(), outcomes[3].Load(), a.Stats())
		case <-time.After(time.Millisecond):
			continue
		}
		break
	}
	if err := a.Close(); err != nil {
		t.Error(err)
	}
	close(stop)
	wg.Wait()
	mu.Lock()
	defer mu.Unlock()
	for _, req := range delayed {
		req.Respond(req.Body) // The connections are closed by now
	}
}

func TestCallsAllocateNothing(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	a, _ := startOnLoopback(t, 1, nil)
	_, addr := startOnLoopback(t, 2, nil)
	a.SetAddr(2, addr)
	w := newWaiter(200)
	for range 100 {
		w.callAndWait(t, a)
	}
	if n := testing.AllocsPerRun(2000, func() { w.callAndWait(t, a) }); n > 0.1 {
		t.Errorf("%v allocations per call, want 0", n)
	}
}
