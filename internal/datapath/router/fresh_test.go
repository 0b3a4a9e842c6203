package router

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
)

// counting does what it is asked for.
type counting struct{ done int }

func (c *counting) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		c.done++
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK})
	}
}

// answers are those to requests.
type answers chan []byte

func (a answers) SendResponse(_ *peer.Request, reply []byte, _ bool) {
	a <- append([]byte(nil), reply...)
}

// A node that stood still does not begin what another one may have been asked for since; and who
// asks after a long silence is told the time, and asks again.
func TestWhatComesTooLateIsNotBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local, told := &counting{}, make(answers, 1)
		s := NewServer(local)
		defer s.Close()
		ask := func(last moment, later time.Duration) (unkai.Result, moment) {
			t.Helper()
			op := unkai.Op{Kind: unkai.Set, Key: []byte("key")}
			body := appendOp([]byte{wireVersion}, &op, true, last)
			time.Sleep(later)
			s.Serve(peer.NewRequest(1, peer.MsgOperations, body, told))
			in := wire.NewReader((<-told)[1:])
			var res unkai.Result
			m := readResult(in, &res)
			if in.Failed() {
				t.Fatal("no answer")
			}
			return res, m
		}
		res, last := ask(0, 0)
		if !errors.Is(res.Err, coordinator.ErrRequestExpired) || local.done > 0 {
			t.Errorf("of another run: %+v, done %d times", res, local.done)
		}
		if res, _ = ask(last, freshFor/2); res.Status != unkai.OK || local.done != 1 {
			t.Errorf("soon: %+v, done %d times", res, local.done)
		}
		if res, _ = ask(last, freshFor); !errors.Is(res.Err, coordinator.ErrRequestExpired) || local.done != 1 {
			t.Errorf("late: %+v, done %d times", res, local.done)
		}
	})
}
