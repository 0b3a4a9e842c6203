package memcache

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

// A panic while parsing a request or formatting a reply affects only its connection.
func TestAPanicClosesOneConnection(t *testing.T) {
	var broken atomic.Bool
	h := startServer(t, func(c *frontend.Config) {
		c.Now = func() int64 {
			if broken.Load() {
				panic("there is no time")
			}
			return testNow
		}
	})
	other := h.dial(t)
	for i, request := range []string{"touch k 1\r\n", "set k 0 1 1\r\nx\r\n", "mg k t\r\n"} {
		broken.Store(true)
		c := h.dial(t)
		c.send(request)
		c.wantThenEOF("")
		broken.Store(false)
		other.send("get k\r\n")
		other.want("END\r\n")
		if n := frontendtest.ReadStats(h.Server).Panics; n != int64(i+1) {
			t.Errorf("%d panics", n)
		}
	}
}

// A panic in the handler may leave work unfinished, so the process must exit.
func TestHandlerPanicIsNotRecovered(t *testing.T) {
	for _, request := range []string{"get k\r\n", "flush_all\r\n", "stats\r\n"} {
		s := frontendtest.New(frontend.Config{
			Handler: &mapHandler{panic: true}, Now: func() int64 { return testNow }, Log: slog.New(slog.DiscardHandler), MaxConns: 1,
			Flush: func(context.Context, bulkdelete.FlushRequest) error { panic("no flush") },
			Stats: func(string) ([]frontend.Stat, bool) { panic("no stats") },
		})
		c := newConn(s, &scriptedConn{in: [][]byte{[]byte(request)}})
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%q: the panic was recovered", request)
				}
			}()
			c.serve()
		}()
	}
}

func TestPanicAfterHandlerIsRecovered(t *testing.T) {
	s := frontendtest.New(frontend.Config{
		Handler: nilErrorHandler{}, Now: func() int64 { return testNow },
		Log: slog.New(slog.DiscardHandler), MaxConns: 1,
	})
	c := newConn(s, &scriptedConn{in: [][]byte{[]byte("delete k\r\n")}})
	c.serve()
	if n := frontendtest.ReadStats(s).Panics; n != 1 {
		t.Errorf("%d panics", n)
	}
}

// nilErrorHandler returns an error whose Error method panics.
type nilErrorHandler struct{}

func (nilErrorHandler) Do(b *kv.Batch) {
	b.Results = append(b.Results, kv.Result{Status: kv.Failed, Err: (*pointerError)(nil)})
}

type pointerError struct{ text string }

func (e *pointerError) Error() string { return e.text }
