package redis

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/test/redistest"
)

// stopTimeout is the time that a process gives its shutdown.
const stopTimeout = 8 * time.Second

// startShutdown returns a function that waits for the shutdown, which must succeed.
func (s *testServer) startShutdown() (await func()) {
	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		done <- s.front.Shutdown(ctx)
	}()
	return func() {
		if err := <-done; err != nil {
			s.t.Error(err)
		}
	}
}

// delayWrites makes each write take a given time, and returns their count.
func (s *testServer) delayWrites(delay time.Duration) *atomic.Int64 {
	writes := new(atomic.Int64)
	s.setIntercept(func(op *kv.Op) *kv.Result {
		if op.Kind != kv.Get {
			time.Sleep(delay)
			writes.Add(1)
		}
		return nil
	})
	return writes
}

// readReplies reads up to n one-line replies.
func readReplies(r *bufio.Reader, n int) (results, failures int) {
	for range n {
		line, err := r.ReadString('\n')
		switch {
		case err != nil:
			return results, failures
		case strings.HasPrefix(line, "-"+codeNotApplied):
			failures++
		default:
			results++
		}
	}
	return results, failures
}

// go-redis and redis-py repeat a whole pipeline if one of its replies is missing.
func TestDrainClosesBetweenPipelines(t *testing.T) {
	for _, depth := range []int{2, 600, 3000, 200_000} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestServer(t)
			writes := s.delayWrites(70 * time.Microsecond)
			c := s.rawPipe()
			r := bufio.NewReader(c)
			var await func()
			acknowledged := 0
			for round := 0; ; round++ {
				if round == 1 {
					await = s.startShutdown()
				}
				go func() { _, _ = io.WriteString(c, strings.Repeat("SET k v\r\n", depth)) }() // The replies show a failure
				results, failures := readReplies(r, depth)
				acknowledged += results
				if results+failures == 0 {
					break
				}
				if results+failures < depth || failures > 0 && depth <= 3000 {
					t.Errorf("a pipeline of %d got %d results and %d errors", depth, results, failures)
				}
			}
			await()
			if int64(acknowledged) != writes.Load() {
				t.Errorf("%d writes had %d results", writes.Load(), acknowledged)
			}
		})
	}
}

// redis-rb writes the requests of a pipeline one at a time, and also repeats all of them.
func TestDrainWaitsForSlowPipeline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t)
		c := s.pipe()
		c.Want("PING; PING", "+PONG")
		defer s.startShutdown()()
		synctest.Wait()
		go func() {
			for range 4 {
				_, _ = io.WriteString(c, "INCR n\r\n") // The replies show a failure
				time.Sleep(30 * time.Millisecond)
			}
		}()
		if results, _ := readReplies(bufio.NewReader(c.Conn), 5); results != 4 {
			t.Errorf("4 requests had %d results", results)
		}
	})
}

// The first request of a connection's first pipeline looks like that of a client without pipelines.
func TestDrainBeginsDuringFirstPipeline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t)
		s.delayWrites(10 * time.Millisecond)
		c := s.rawPipe()
		go func() {
			for range 3 {
				_, _ = io.WriteString(c, "SET k v\r\n") // The replies show a failure
			}
		}()
		synctest.Wait()
		defer s.startShutdown()()
		if results, _ := readReplies(bufio.NewReader(c), 4); results != 3 {
			t.Errorf("3 requests had %d results", results)
		}
	})
}

// Netty closes the connection when a write fails, and Lettuce then resends the requests whose replies it has not read.
func TestDrainDoesNotResetStreamingClient(t *testing.T) {
	s := newTestServer(t, func(shared *frontend.Config, _ *Config) { shared.LingerTime = time.Minute }) // Outlasts a stall
	writes := s.delayWrites(0)
	c := s.dial()
	c.Want("CLIENT SETINFO lib-name Lettuce", "+OK")
	const window, request = 1000, "SET k v\r\n"
	mustSend(t, c, strings.Repeat(request, window))
	r := bufio.NewReader(c.Conn)
	var await func()
	acknowledged := 0
	for {
		results, failures := readReplies(r, 1)
		if results == 0 {
			if failures > 0 {
				t.Error("a request failed")
			}
			break
		}
		acknowledged++
		if acknowledged == 2*window {
			await = s.startShutdown()
		}
		if _, err := io.WriteString(c, request); err != nil {
			t.Errorf("the connection was reset: %v", err)
			break
		}
	}
	_ = c.Close()
	await()
	if int64(acknowledged) != writes.Load() {
		t.Errorf("%d writes had %d results", writes.Load(), acknowledged)
	}
}

// ioredis would send the rest of the transaction on a new connection.
func TestDrainWaitsForTransaction(t *testing.T) {
	for _, requests := range [][]string{
		{"WATCH k", "GET k", "MULTI", "SET k v", "EXEC"},
		{"MULTI", "SET k v", "DISCARD"},
		{"WATCH k", "GET k", "UNWATCH"},
	} {
		for before := range len(requests) {
			synctest.Test(t, func(t *testing.T) {
				s := newTestServer(t)
				c := s.pipe()
				for i, request := range requests {
					if i == before {
						defer s.startShutdown()()
						synctest.Wait()
					}
					if i > 0 {
						time.Sleep(700 * time.Millisecond)
					}
					if reply := c.Do(strings.Fields(request)...); reply[0] == '!' || reply[0] == '-' {
						t.Fatalf("%s after %d of %q: %s", request, before, requests, reply)
					}
				}
				expectClose(t, c)
			})
		}
	}
}

func expectClose(t *testing.T, c *redistest.Client) {
	t.Helper()
	if got := c.Receive(); got != "!EOF" {
		t.Errorf("got %s, want EOF", got)
	}
}

func TestDrainCutsPipelineOutsideTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(t)
		s.delayWrites(300 * time.Millisecond)
		c := s.rawPipe()
		go func() { // The server closes before the end
			_, _ = io.WriteString(c, "CLIENT SETINFO lib-name Lettuce\r\n"+strings.Repeat("MULTI\r\nINCR n\r\nEXEC\r\n", 100_000))
		}()
		defer s.startShutdown()()
		out, err := io.ReadAll(c)
		want := fmt.Sprintf("+OK\r\n+QUEUED\r\n*1\r\n:%s\r\n", s.items["n"].Value)
		if err != nil || !strings.HasSuffix(string(out), want) {
			t.Errorf("the replies end with %q, want %q: %v", out[max(len(out)-40, 0):], want, err)
		}
	})
}

func TestShutdownEndsInTime(t *testing.T) {
	var stages, keys strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&stages, "SET a%d v\r\nDEL b%[1]d\r\n", i)
		fmt.Fprintf(&keys, " k%d v", i)
	}
	for name, test := range map[string]struct {
		requests string
		replies  int
		delay    time.Duration
	}{
		"many stages":    {stages.String(), 2000, 900 * time.Millisecond},
		"many keys":      {"MSET" + keys.String() + "\r\n", 1, 10 * time.Millisecond},
		"abandoned":      {"WATCH k\r\nMULTI\r\n", 2, 0},
		"reads no reply": {"PING\r\n", 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newTestServer(t, allowNonAtomic)
				writes := s.delayWrites(test.delay)
				c := s.rawPipe()
				go func(c net.Conn) { _, _ = io.WriteString(c, test.requests) }(c) // The replies show a failure
				synctest.Wait()
				await := s.startShutdown()
				results, failures := readReplies(bufio.NewReader(c), test.replies)
				await()
				if results+failures != test.replies || failures > 0 && int64(results) != writes.Load() {
					t.Errorf("%d writes had %d results and %d errors", writes.Load(), results, failures)
				}
			})
		})
	}
}
