package memcache

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

// fixedValueHandler returns the same value for every operation, and pauses at the batch's limit.
type fixedValueHandler struct{ value []byte }

func (h fixedValueHandler) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		start := len(b.Values)
		if b.Ops[len(b.Results)].Kind == kv.Get {
			b.Values = append(b.Values, h.value...)
		}
		b.Results = append(b.Results, kv.Result{Status: kv.OK, Item: kv.Item{Value: b.Values[start:len(b.Values):len(b.Values)], CAS: 1}})
		if len(b.Values) >= maxBatchValueBytes {
			return
		}
	}
}

// hookedConn calls a hook before each read and write.
type hookedConn struct {
	scriptedConn
	onWrite, onRead func()
}

func (w *hookedConn) Read(b []byte) (int, error) {
	if w.onRead != nil {
		w.onRead()
	}
	return w.scriptedConn.Read(b)
}

func (w *hookedConn) Write(b []byte) (int, error) {
	w.onWrite()
	return w.scriptedConn.Write(b)
}

// No matter how much a client requests at once, the connection buffers little of it at a time and
// charges that to the budget.
func TestRepliesAreBounded(t *testing.T) {
	for _, n := range []int{100, 5_000, frontend.SmallBuffer - 1, frontend.SmallBuffer, 1 << 20} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			value := bytes.Repeat([]byte("v"), n)
			s := frontendtest.New(frontend.Config{
				Handler: fixedValueHandler{value}, Now: func() int64 { return testNow },
				Log: slog.New(slog.DiscardHandler), MaxConns: 1, MaxValueLen: 1 << 20,
			})
			w := &hookedConn{in: [][]byte{[]byte(strings.Repeat("get k\r\n", frontend.MaxOps))}}
			c := newConn(s, w)
			w.onWrite = func() {
				if len(c.Out) > flushThreshold+2*frontend.SmallBuffer {
					t.Fatalf("%d bytes of replies wait", len(c.Out))
				}
				if size := cap(c.Batch.Values); size > 2*maxBatchValueBytes+2*n {
					t.Fatalf("%d bytes of values are held", size)
				}
				minCharge := cap(c.Out) + cap(c.Batch.Values) - 2*frontend.SmallBuffer - flushThreshold
				if charged := frontendtest.ReadStats(s).BufferBytes; charged < int64(minCharge) {
					t.Fatalf("%d bytes are charged, for at least %d", charged, minCharge)
				}
			}
			c.serve()
			want := strings.Repeat(fmt.Sprintf("VALUE k 0 %d\r\n%s\r\nEND\r\n", n, value), frontend.MaxOps)
			if got := w.out.String(); got != want {
				t.Fatalf("%d bytes, want %d", len(got), len(want))
			}
			if left := frontendtest.ReadStats(s).BufferBytes; left != 0 {
				t.Errorf("%d bytes were not given back", left)
			}
		})
	}
}

func TestSmallRepliesAreOneWrite(t *testing.T) {
	s := frontendtest.New(frontend.Config{
		Handler: fixedValueHandler{[]byte("value")}, Now: func() int64 { return testNow },
		Log: slog.New(slog.DiscardHandler), MaxConns: 1,
	})
	p := &scriptedConn{in: [][]byte{[]byte(strings.Repeat("get k\r\nmg k v\r\n", frontend.MaxOps))}}
	c := newConn(s, p)
	c.serve()
	if p.writes != 1 {
		t.Errorf("%d writes", p.writes)
	}
}

func TestWriteRejectedAtBufferLimit(t *testing.T) {
	h := startServer(t, func(c *frontend.Config) { c.Memory = account.New(100_000) })
	value := strings.Repeat("v", 200_000)
	c := h.dial(t)
	c.send("cas k 0 0 200000 1\r\n" + value + "\r\nms k 200000\r\n" + value + "\r\nmn\r\n")
	c.want(noMemory + "\r\n" + noMemory + "\r\nMN\r\n")
	// A client that expects no reply is notified by closing the connection.
	for _, request := range []string{"set k 0 0 200000 noreply\r\n" + value + "\r\n", "ms k 200000 q\r\n" + value + "\r\n", "get " + strings.Repeat("k ", 100_000) + "\r\n"} {
		c := h.dial(t)
		c.send("mn\r\n" + request + "flush_all\r\nmn\r\n")
		c.wantThenEOF("MN\r\n")
	}
	n := frontendtest.ReadStats(h.Server)
	if n.NoMemory != 5 || n.FailureCloses != 3 || n.Commands["store_no_memory"] != 4 {
		t.Errorf("wrong counters: %+v", n)
	}
}

// Many connections can share a small budget if they use it one at a time.
func TestIdleConnectionsKeepLittle(t *testing.T) {
	h := startServer(t, func(c *frontend.Config) { c.Memory = account.New(1 << 20) })
	h.handler.items["k"] = kv.Item{Value: make([]byte, 200_000), CAS: 1}
	reply := fmt.Sprintf("VALUE k 0 200000\r\n%s\r\nEND\r\n", make([]byte, 200_000))
	for range 20 {
		c := h.dial(t)
		c.send("get k\r\n")
		c.want(reply)
	}
}

// An idle connection has released its workspace and large buffers, and the workspace references
// none of them.
func TestWaitingConnectionsHoldNothing(t *testing.T) {
	t.Run("plentiful memory", func(t *testing.T) { testWaitingConnection(t, 0) })
	t.Run("scarce memory", func(t *testing.T) { testWaitingConnection(t, account.DefaultSize/2+1) })
}

func testWaitingConnection(t *testing.T, otherBytes int) {
	value := strings.Repeat("v", 100_000)
	s := frontendtest.New(frontend.Config{
		Handler: fixedValueHandler{make([]byte, 600_000)}, Now: func() int64 { return testNow },
		Log: slog.New(slog.DiscardHandler), MaxConns: 1, MaxValueLen: 1 << 20,
	})
	w := &hookedConn{in: [][]byte{[]byte("set k 0 0 100000\r\n" + value), []byte("\r\n"), []byte("get k\r\nget k\r\n"),
		[]byte("mg k v\r\n")}}
	c := newConn(s, w)
	s.Config().Memory.Add(otherBytes)
	waited := 0
	used := new(frontend.Workspace)
	w.onWrite = func() { used = c.Workspace }
	w.onRead = func() {
		if c.workspace != nil {
			t.Error("the connection holds a workspace while reading")
		}
		if len(c.Input()) > 0 || c.Skip > 0 {
			return // Waiting for the rest of a request
		}
		waited++
		if n := frontendtest.ReadStats(s).BufferBytes - int64(otherBytes); n != 0 {
			t.Errorf("the idle connection holds %d bytes", n)
		}
		for _, op := range used.Batch.Ops[:cap(used.Batch.Ops)] {
			if len(op.Value) > frontend.SmallBuffer {
				t.Error("the workspace still references a value")
			}
		}
		for _, res := range used.Batch.Results[:cap(used.Batch.Results)] {
			if len(res.Item.Value) > frontend.SmallBuffer {
				t.Error("the workspace still references a result")
			}
		}
	}
	c.serve()
	if waited != 4 {
		t.Errorf("got %d idle reads, want 4", waited)
	}
}

// The client reads nothing until it has sent everything.
func TestLongPipelineNeverHangs(t *testing.T) {
	const reply = "VALUE k 0 1\r\nv\r\nEND\r\n"
	for requests, rest := range map[int]string{20_000: "", 100_000: "SERVER_ERROR not applied: " + frontend.ErrPipelineTooLong.Error() + "\r\n"} {
		synctest.Test(t, func(t *testing.T) {
			s := frontendtest.New(frontend.Config{
				Handler:  fixedValueHandler{[]byte("v")},
				Now:      func() int64 { return testNow },
				Log:      slog.New(slog.DiscardHandler),
				MaxConns: 1,
				Memory:   account.New(400_000),
			})
			client, server := net.Pipe()
			go newConn(s, server).serve()
			_, writeErr := io.WriteString(client, strings.Repeat("get k\r\n", requests)+"quit\r\n")
			out, err := io.ReadAll(client)
			served := strings.Count(string(out), reply)
			if err = errors.Join(err, writeErr); err != nil || string(out[served*len(reply):]) != rest || (served == requests) != (rest == "") {
				t.Errorf("%d of %d requests were served, and then: %q, %v", served, requests, out[served*len(reply):], err)
			}
			if synctest.Wait(); frontendtest.ReadStats(s).BufferBytes != 0 {
				t.Errorf("%d bytes were not released", frontendtest.ReadStats(s).BufferBytes)
			}
		})
	}
}
