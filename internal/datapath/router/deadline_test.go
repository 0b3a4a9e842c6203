package router

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
)

type countingCoordinator struct{ done int }

func (c *countingCoordinator) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		c.done++
		b.Results = append(b.Results, kv.Result{Status: kv.OK})
	}
}

type responseChan chan []byte

func (a responseChan) SendResponse(_ *peer.Request, reply []byte, _ bool) {
	a <- append([]byte(nil), reply...)
}

// A paused node must not start a write that may have been retried elsewhere. Its rejection carries
// a timestamp for the next request.
func TestServerRejectsExpiredRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local, responses := &countingCoordinator{}, make(responseChan, 1)
		s := NewServer(admission.New(admission.Config{}), local, func(*kv.Op) int { return 0 })
		defer s.Close()
		send := func(last timestamp, delay time.Duration) (kv.Result, timestamp) {
			t.Helper()
			op := kv.Op{Kind: kv.Set, Key: []byte("key")}
			body := appendOp([]byte{wireVersion}, &op, true, last)
			time.Sleep(delay)
			s.Serve(peer.NewRequest(1, peer.MsgOperations, body, responses))
			in := wire.NewReader((<-responses)[1:])
			var res kv.Result
			ts := readResult(in, &res)
			if in.Failed() {
				t.Fatal("malformed response")
			}
			return res, ts
		}
		res, last := send(0, 0)
		if !errors.Is(res.Err, coordinator.ErrRequestExpired) || local.done > 0 {
			t.Errorf("unknown boot ID: %+v, applied %d times", res, local.done)
		}
		if res, _ = send(last, startWindow/2); res.Status != kv.OK || local.done != 1 {
			t.Errorf("before the deadline: %+v, applied %d times", res, local.done)
		}
		if res, _ = send(last, startWindow); !errors.Is(res.Err, coordinator.ErrRequestExpired) || local.done != 1 {
			t.Errorf("after the deadline: %+v, applied %d times", res, local.done)
		}
	})
}
