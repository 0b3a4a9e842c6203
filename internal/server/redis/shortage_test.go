package redis

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

func withMemory(size int64) func(*frontend.Config, *Config) {
	return func(shared *frontend.Config, _ *Config) {
		shared.Memory = account.New(size)
		shared.MaxBufferWait = 30 * time.Second
	}
}

func mustSend(t *testing.T, c io.Writer, requests string) {
	t.Helper()
	if _, err := io.WriteString(c, requests); err != nil {
		t.Fatal(err)
	}
}

// rawPipe connects without buffers, so each side blocks until the other one reads.
func (s *testServer) rawPipe() net.Conn {
	client, server := net.Pipe()
	c := frontendtest.Admit(s.front, server)
	go c.Serve(s.server.NewConn(c))
	s.t.Cleanup(func() { _ = client.Close() })
	return client
}

// The client reads nothing until it has sent everything. Each request gets one reply, and a request has
// taken effect unless that is an error.
func TestLongPipelineNeverHangs(t *testing.T) {
	const request = "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n"
	for requests, fits := range map[int]bool{5000: true, 30_000: false} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer(t, withMemory(400_000))
			c := s.rawPipe()
			mustSend(t, c, strings.Repeat(request, requests)+"QUIT\r\n")
			out, err := io.ReadAll(c)
			replies := strings.Split(string(out), "\r\n")
			if err != nil || len(replies) != requests+2 {
				t.Fatalf("%d lines for %d requests: %v", len(replies), requests, err)
			}
			served := 0
			for replies[served] == fmt.Sprint(":", served+1) {
				served++
			}
			for _, reply := range replies[served:requests] {
				if reply != "-"+string(notApplied(frontend.ErrPipelineTooLong).Bytes) {
					t.Fatalf("got %q after %d results", reply, served)
				}
			}
			s.pipe().Want("INCR n", fmt.Sprint(":", served+1))
			evicted := frontendtest.ReadStats(s.front).Evictions["pipeline"]
			if fits != (served == requests) || fits != (evicted == 0) {
				t.Errorf("%d of %d requests were served, with %d evictions", served, requests, evicted)
			}
		})
	}
}

func TestStalledClientsLoseTheirMemory(t *testing.T) {
	value := strings.Repeat("v", 200_000)
	set := fmt.Sprintf("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%s\r\n", len(value), value)
	for name, stall := range map[string]func(*testServer){
		"reader": func(s *testServer) { _, _ = io.WriteString(s.rawPipe(), "GET k\r\n") },
		"writer": func(s *testServer) { _, _ = io.WriteString(s.rawPipe(), set[:150_000]) },
		"trickle": func(s *testServer) {
			c := s.rawPipe()
			for _, err := io.WriteString(c, set[:150_000]); err == nil && wait.Sleep(s.t.Context(), 100*time.Millisecond) == nil; {
				_, err = io.WriteString(c, "v")
			}
		},
		"transaction": func(s *testServer) {
			c := s.rawPipe()
			go func() { _, _ = io.Copy(io.Discard, c) }()
			_, _ = io.WriteString(c, "MULTI\r\n"+set)
		},
		"HTTP": func(s *testServer) {
			session, body := s.front.NewSession(), s.rawPipe()
			defer session.Close()
			session.AllowEviction("web1", func() { _ = body.Close() })
			_, _ = session.ReadValue(body, int64(len(value)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newTestServer(t, withMemory(1<<20))
				t.Cleanup(synctest.Wait)
				c := s.pipe()
				c.Want("SET k "+value, "+OK")
				go stall(s)
				time.Sleep(10 * time.Second)
				if c.Want("SET k "+value, "+OK"); frontendtest.ReadStats(s.front).Evictions["stalled"] > 0 {
					t.Fatal("a client was evicted without a shortage")
				}
				for range 6 {
					go stall(s)
					synctest.Wait()
				}
				_, _ = io.WriteString(s.rawPipe(), set[:frontend.SmallBuffer]) // It takes the overdraft, if that is free
				synctest.Wait()
				start := time.Now()
				c.Want("SET k "+value, "+OK")
				took, stats := time.Since(start), frontendtest.ReadStats(s.front)
				if took > 3*time.Second || stats.Evictions["stalled"] == 0 {
					t.Errorf("the write took %v, with the evictions %v", took, stats.Evictions)
				}
			})
		})
	}
}

func TestClosedConnectionLosesItsSlot(t *testing.T) {
	s := newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.MaxConns = 1 })
	running, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	s.setIntercept(func(*kv.Op) *kv.Result {
		close(running)
		<-release
		return nil
	})
	c := s.dial()
	mustSend(t, c, "GET k\r\n")
	<-running
	mustSend(t, c, "PING\r\n") // Unread input must not hide the close
	tcp := c.Conn.(*net.TCPConn)
	if err := tcp.CloseWrite(); err != nil { // It may still read
		t.Fatal(err)
	}
	if out, err := io.ReadAll(s.dial().Conn); err != nil || string(out) != limitNotice || len(s.front.ListFindings()) != 1 {
		t.Errorf("got %q, %v and the warnings %v", out, err, s.front.ListFindings())
	}
	if err := errors.Join(tcp.SetLinger(0), c.Close()); err != nil {
		t.Fatal(err)
	}
	if s.dial().Want("PING", "+PONG"); frontendtest.ReadStats(s.front).Evictions["closed"] != 1 {
		t.Errorf("the evictions are %v", frontendtest.ReadStats(s.front).Evictions)
	}
}

func TestMultiGetMayExceedAccount(t *testing.T) {
	s := newTestServer(t, withMemory(200_000))
	value := strings.Repeat("v", 10_000)
	s.pipe().Want("SET k "+value, "+OK")
	s.setIntercept(func(op *kv.Op) *kv.Result {
		if string(op.Key) == "lost" {
			return &kv.Result{Status: kv.Failed, Err: errors.New("no quorum")}
		}
		return nil
	})
	elements := strings.Repeat("$-1\r\n$10000\r\n"+value+"\r\n", 100)
	for last, want := range map[string]string{"a": "$-1\r\n+OK\r\n", "lost": ""} { // A failure is never a miss
		c := s.rawPipe()
		mustSend(t, c, "MGET"+strings.Repeat(" a k", 100)+" "+last+"\r\nQUIT\r\n")
		if out, err := io.ReadAll(c); err != nil || string(out) != "*201\r\n"+elements+want {
			t.Errorf("%s: got %d bytes and %v", last, len(out), err)
		}
	}
}

func TestLockOutlivesSkippedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t, withMemory(5<<20))
		s.pipe().Want("SET lock 1; SET a "+strings.Repeat("v", 50_000), "+OK")
		s.front.Config().Memory.Add(3 << 20) // The connection then sends PONG before it runs the write
		defer s.front.Config().Memory.Add(-3 << 20)
		c := s.rawPipe()
		mustSend(t, c, "MGET x a\r\nPING\r\nSET data 1\r\nDEL lock\r\n")
		_, err := io.ReadFull(c, make([]byte, len("*2\r\n$-1\r\n$50000\r\n\r\n")+50_000))
		if err = errors.Join(err, c.Close()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		s.pipe().Want("EXISTS data lock", ":1")
	})
}

func TestPipelineBesideShortage(t *testing.T) {
	text := strings.Repeat("some text\n", 300_000)
	for _, c := range []struct {
		requests string
		lines    int
		errors   int
	}{
		{strings.Repeat("PING\r\n", 10_000), 10_001, 0},
		{fmt.Sprintf("PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%s\r\n", len(text), text), 3, 2}, // Its lines are no requests
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer(t, withMemory(4<<20))
			s.front.Config().Memory.Add(3 << 20)
			defer s.front.Config().Memory.Add(-3 << 20)
			conn := s.rawPipe()
			mustSend(t, conn, c.requests+"QUIT\r\n")
			out, err := io.ReadAll(conn)
			if lines, failed := bytes.Count(out, []byte("\n")), bytes.Count(out, []byte(codeNotApplied)); err != nil || lines != c.lines || failed != c.errors {
				t.Errorf("%d replies with %d errors: %v", lines, failed, err)
			}
		})
	}
}

func TestSteadyUploaderKeepsItsSlot(t *testing.T) {
	value := strings.Repeat("v", 200_000)
	set := fmt.Sprintf("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n%s\r\n", len(value), value)
	for name, test := range map[string]struct {
		chunk     int
		interval  time.Duration
		isEvicted bool
	}{
		"50 kB/s": {5000, 100 * time.Millisecond, false},
		"1 kB/s":  {100, 100 * time.Millisecond, false},
		"bursts":  {50_000, 1500 * time.Millisecond, false},
		"stalled": {50_000, 3 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.MaxConns = 1 })
				t.Cleanup(synctest.Wait)
				uploader := s.rawPipe()
				for chunk := range slices.Chunk([]byte(set[:min(len(set)-1, 500*test.chunk)]), test.chunk) {
					_, _ = uploader.Write(chunk) // The count of evictions shows a failure
					time.Sleep(test.interval)
					client, server := net.Pipe()
					if c := frontendtest.Admit(s.front, server); c != nil {
						go c.Serve(s.server.NewConn(c))
					}
					_ = client.Close()
				}
				evictions := frontendtest.ReadStats(s.front).Evictions
				if test.isEvicted != (evictions["stalled"] > 0) {
					t.Errorf("the evictions are %v", evictions)
				}
			})
		})
	}
}
