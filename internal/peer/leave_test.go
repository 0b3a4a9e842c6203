package peer_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/peer"
)

// Who was told that a node ends asks it nothing more, gets the answers to what it has asked,
// and closes its connections: then nothing can get lost.
func TestWhoIsToldHangsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipes()
		a := openAt(t, n.place("a"), 1, nil)
		late := serve(func(q *peer.Request) { time.AfterFunc(200*time.Millisecond, func() { q.Respond(q.Body) }) })
		b := openAt(t, n.place("b"), 2, map[peer.Kind]peer.Handler{peer.MsgOperations: late, peer.MsgRepair: late})
		a.SetAddr(2, "b")
		if _, err := ask(a, 2, peer.MsgTransfer, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		calls := make(told, 20)
		for i := range cap(calls) {
			a.Call(2, &peer.Call{Kind: []peer.Kind{peer.MsgOperations, peer.MsgRepair}[i%2], Timeout: time.Minute, Done: calls})
		}
		synctest.Wait()
		a.MarkStopping(2, a.BootID(2)+1) // which is another run
		if !a.IsAlive(2) {
			t.Error("the wrong run was given up")
		}
		a.MarkStopping(2, a.BootID(2))
		if a.IsAlive(2) {
			t.Error("a node that ends counts as alive")
		}
		began := time.Now()
		time.Sleep(20 * time.Millisecond)
		if _, err := ask(a, 2, peer.MsgReplica, "x", time.Second); !errors.Is(err, peer.ErrUnreachable) {
			t.Errorf("a node that ends was asked: %v", err)
		}
		b.WaitForDisconnects(t.Context())
		if d := time.Since(began); d < 200*time.Millisecond || d > 250*time.Millisecond {
			t.Errorf("the others had hung up after %v", d)
		}
		for range cap(calls) {
			if c := <-calls; c.Err != nil {
				t.Error(c.Err)
			}
		}
		if err := b.Close(); err != nil {
			t.Error(err)
		}
		// Its next run is another one.
		openAt(t, n.place("b"), 2, nil)
		time.Sleep(2 * time.Second)
		if _, err := ask(a, 2, peer.MsgReplica, "x", time.Second); err != nil || !a.IsAlive(2) {
			t.Errorf("the next run: %v", err)
		}
	})
}

// Who was not told is waited for no longer than is allowed, and gets its answers all the same.
func TestWhatHasArrivedIsAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipes()
		a := openAt(t, n.place("a"), 1, nil)
		b := openAt(t, n.place("b"), 2, map[peer.Kind]peer.Handler{peer.MsgOperations: serve(func(q *peer.Request) {
			time.AfterFunc(time.Duration(len(q.Body))*time.Millisecond, func() { q.Respond(q.Body) })
		})})
		a.SetAddr(2, "b")
		calls := make(told, 500)
		for i := range cap(calls) {
			a.Call(2, &peer.Call{Kind: peer.MsgOperations, Body: make([]byte, i), Timeout: time.Minute, Done: calls})
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		began := time.Now()
		b.WaitForDisconnects(ctx)
		if d := time.Since(began); d != 100*time.Millisecond {
			t.Errorf("it waited for %v", d)
		}
		if err := b.Close(); err != nil {
			t.Error(err)
		}
		for range cap(calls) {
			if c := <-calls; c.Err != nil {
				t.Fatal(c.Err)
			}
		}
	})
}
