package peer_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/peer"
)

// Of many who ask at the same moment all are answered, some at a time; too many, and who comes after
// the end, are refused.
func TestManyAskAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running, most atomic.Int64
		slow := peer.NewLimitedHandler(func(_ unkai.NodeID, q []byte) ([]byte, error) {
			most.Store(max(most.Load(), running.Add(1)))
			defer running.Add(-1)
			time.Sleep(10 * time.Millisecond)
			return q, nil
		})
		n := newPipes()
		a := openAt(t, n.place("a"), 1, nil)
		openAt(t, n.place("b"), 2, map[peer.Kind]peer.Handler{peer.MsgControl: slow})
		a.SetAddr(2, "b")
		ask := func(many, size int) (answered, refused int) {
			done := make(told, many)
			for range many {
				a.Call(2, &peer.Call{Kind: peer.MsgControl, Body: make([]byte, size), Timeout: time.Minute, Done: done})
			}
			for range many {
				var no *peer.RemoteError
				switch c := <-done; {
				case c.Err == nil:
					answered++
				case errors.As(c.Err, &no):
					refused++
				default:
					t.Fatal(c.Err)
				}
			}
			return answered, refused
		}
		if answered, _ := ask(1000, 1); answered != 1000 || most.Load() != peer.MaxConcurrent {
			t.Errorf("%d of 1000 were answered, %d at once", answered, most.Load())
		}
		if _, refused := ask(200, 100<<10); refused < 50 {
			t.Errorf("%d of 200 long ones were refused, and all others are kept", refused)
		}
		slow.Close()
		if answered, _ := ask(100, 1); answered != 0 {
			t.Errorf("%d were answered after the end", answered)
		}
	})
}

// Who has waited so long that the asker may have given up is refused: to have a node begin anew, say,
// must not happen after that has gone on otherwise.
func TestNothingIsDoneTooLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var begun atomic.Int64
		slow := peer.NewLimitedHandler(func(unkai.NodeID, []byte) ([]byte, error) {
			begun.Add(1)
			time.Sleep(6 * time.Second)
			return nil, nil
		})
		n := newPipes()
		a := openAt(t, n.place("a"), 1, nil)
		openAt(t, n.place("b"), 2, map[peer.Kind]peer.Handler{peer.MsgControl: slow})
		a.SetAddr(2, "b")
		const late = 10
		done := make(told, peer.MaxConcurrent+late)
		for range peer.MaxConcurrent + late {
			a.Call(2, &peer.Call{Kind: peer.MsgControl, Timeout: peer.DefaultCallTimeout, Done: done})
		}
		for range peer.MaxConcurrent + late {
			<-done
		}
		time.Sleep(time.Minute)
		if n := begun.Load(); n != peer.MaxConcurrent {
			t.Errorf("%d were begun, of whom %d had given up", n, n-peer.MaxConcurrent)
		}
	})
}
