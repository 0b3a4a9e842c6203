package peer_test

import (
	"testing"
	"time"

	"unkai/internal/peer"
)

// A response is sent even if the next request from the same read is slow.
func TestResponseDoesNotWaitForNextRequest(t *testing.T) {
	allSent, got := make(chan struct{}), make(chan struct{})
	a, _ := startOnLoopback(t, 1, nil)
	_, addr := startOnLoopback(t, 2, func(_ *peer.Config, p *peer.Transport) {
		if p == nil {
			return
		}
		p.Handle(peer.MsgReplica, handlerFunc(func(req *peer.Request) {
			switch string(req.Body) {
			case "first": // Block, so that the other requests arrive in one read
				<-allSent
			case "last":
				select {
				case <-got:
				case <-time.After(time.Minute):
					t.Error("the previous response did not arrive")
				}
			}
			req.Respond(req.Body)
		}))
	})
	a.SetAddr(2, addr)
	if _, err := callSync(a, 2, peer.MsgReplica, "connect", time.Minute); err != nil {
		t.Fatal(err)
	}
	call := func(body string) callChan {
		d := make(callChan, 1)
		a.Call(2, &peer.Call{Kind: peer.MsgReplica, Body: []byte(body), Timeout: 2 * time.Minute, Done: d})
		return d
	}
	first, quick, last := call("first"), call("quick"), call("last")
	close(allSent)
	for _, d := range []callChan{first, quick} {
		if c := <-d; c.Err != nil {
			t.Error(c.Err)
		}
	}
	close(got)
	if c := <-last; c.Err != nil {
		t.Error(c.Err)
	}
}
