package peer_test

import (
	"sync"
	"testing"
	"time"

	"unkai/internal/peer"
)

// waiter is a caller that blocks until its call completes, as a client connection does.
type waiter struct {
	call peer.Call
	done chan struct{}
}

func (w *waiter) CallDone(*peer.Call) { w.done <- struct{}{} }

func newWaiter(size int) *waiter {
	w := &waiter{done: make(chan struct{}, 1)}
	w.call = peer.Call{Kind: peer.MsgReplica, Body: make([]byte, size), Timeout: time.Minute, Done: w}
	return w
}

func (w *waiter) callAndWait(tb testing.TB, p *peer.Transport) {
	p.Call(2, &w.call)
	<-w.done
	if w.call.Err != nil {
		tb.Error(w.call.Err)
	}
}

func benchmarkCall(b *testing.B, callers int) {
	a, _ := startOnLoopback(b, 1, nil)
	_, addr := startOnLoopback(b, 2, nil)
	a.SetAddr(2, addr)
	newWaiter(200).callAndWait(b, a)
	b.ReportAllocs()
	work := make(chan int)
	var wg sync.WaitGroup
	for range callers {
		w := newWaiter(200)
		wg.Go(func() {
			for n := range work {
				for range n {
					w.callAndWait(b, a)
				}
			}
		})
	}
	n := 0
	for b.Loop() {
		if n++; n == 64 {
			work <- n
			n = 0
		}
	}
	close(work)
	wg.Wait()
}

// Both ends run in this process, so the time per call is roughly the CPU time of both.
func BenchmarkCall64(b *testing.B) { benchmarkCall(b, 64) }
func BenchmarkCall1(b *testing.B)  { benchmarkCall(b, 1) }
