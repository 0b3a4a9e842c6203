package peer_test

import (
	"testing"
	"time"

	"unkai/internal/peer"
)

// An answer is sent though the next question, which came with its own, takes long.
func TestAnAnswerDoesNotWaitForTheNextQuestion(t *testing.T) {
	all, got := make(chan struct{}), make(chan struct{})
	a, _ := open(t, 1, nil)
	_, addr := open(t, 2, func(_ *peer.Config, p *peer.Transport) {
		if p == nil {
			return
		}
		p.Handle(peer.MsgReplica, serve(func(q *peer.Request) {
			switch string(q.Body) {
			case "first": // meanwhile the others come together
				<-all
			case "last":
				select {
				case <-got:
				case <-time.After(time.Minute):
					t.Error("the answer before this is not there")
				}
			}
			q.Respond(q.Body)
		}))
	})
	a.SetAddr(2, addr)
	if _, err := ask(a, 2, peer.MsgReplica, "connect", time.Minute); err != nil {
		t.Fatal(err)
	}
	call := func(body string) told {
		d := make(told, 1)
		a.Call(2, &peer.Call{Kind: peer.MsgReplica, Body: []byte(body), Timeout: 2 * time.Minute, Done: d})
		return d
	}
	first, quick, last := call("first"), call("quick"), call("last")
	close(all)
	for _, d := range []told{first, quick} {
		if c := <-d; c.Err != nil {
			t.Error(c.Err)
		}
	}
	close(got)
	if c := <-last; c.Err != nil {
		t.Error(c.Err)
	}
}
