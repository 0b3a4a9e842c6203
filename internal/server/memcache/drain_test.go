package memcache

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// A request sent during shutdown gets its reply, and the connection closes right after it.
func TestRequestDuringShutdownGetsReply(t *testing.T) {
	const polls = 5 * time.Millisecond // Each check for input waits briefly
	for _, c := range []struct {
		name     string
		before   string        // Sent before Shutdown
		after    []string      // Sent during Shutdown
		pause    time.Duration // Before each element of after
		want     string        // What the client reads until EOF
		duration time.Duration // Of Shutdown
	}{
		{"nothing", "", nil, 0, "", drainIdleTime + finalReadTimeout},
		{"one", "", []string{"get a\r\n"}, 50 * time.Millisecond, "END\r\n", 50*time.Millisecond + finalReadTimeout},
		{"the rest of one", "set a 0 0 3\r\nx", []string{"yz\r\n"}, 700 * time.Millisecond, "STORED\r\n", 700*time.Millisecond + finalReadTimeout},
		{"never the rest", "set a 0 0 3\r\nx", nil, 0, "", drainTimeout},
		{"several at once, and more", "", []string{"get a\r\nget b\r\n", "get c\r\nget d\r\n"}, 60 * time.Millisecond, "END\r\nEND\r\nEND\r\nEND\r\n", 120*time.Millisecond + drainIdleTime},
		{"more than a batch, and more", "", []string{strings.Repeat("get a\r\n", frontend.MaxOps), "get b\r\n"}, 60 * time.Millisecond, strings.Repeat("END\r\n", frontend.MaxOps+1), 120*time.Millisecond + drainIdleTime},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, client := newPipeServer(t, &mapHandler{items: map[string]kv.Item{}})
				if _, err := io.WriteString(client, c.before); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				start := time.Now()
				var sending sync.WaitGroup
				sending.Go(func() {
					for _, part := range c.after {
						time.Sleep(c.pause)
						if _, err := io.WriteString(client, part); err != nil {
							t.Errorf("%q was not read: %v", part, err)
						}
					}
				})
				defer sending.Wait()
				replies := make(chan string)
				go func() {
					b, _ := io.ReadAll(client) // Only the data matters
					replies <- string(b)
				}()
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if err := s.Shutdown(ctx); err != nil {
					t.Error(err)
				}
				if elapsed := time.Since(start); elapsed < c.duration || elapsed > c.duration+polls {
					t.Errorf("Shutdown took %v", elapsed)
				}
				if got := <-replies; got != c.want {
					t.Errorf("the client has read %q", got)
				}
			})
		})
	}
}

func TestDrainTimesOutForBusyClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, client := newPipeServer(t, &mapHandler{items: map[string]kv.Item{}})
		go func() { _, _ = io.Copy(io.Discard, client) }()
		var sending sync.WaitGroup
		defer sending.Wait()
		sending.Go(func() {
			for {
				if _, err := io.WriteString(client, "delete a noreply\r\n"); err != nil {
					return
				}
				time.Sleep(drainIdleTime / 2)
			}
		})
		synctest.Wait()
		start := time.Now()
		if err := s.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
		if elapsed := time.Since(start); elapsed < drainTimeout/2 || elapsed > drainTimeout+2*drainIdleTime {
			t.Errorf("Shutdown took %v", elapsed)
		}
	})
}

// Each request needs its own stage, and one batch would outlast the shutdown.
func TestDrainEndsBetweenStages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		handler := &slowHandler{latency: 900 * time.Millisecond}
		s, client := newPipeServer(t, handler)
		var requests []byte
		for i := range 50 {
			requests = fmt.Appendf(requests, "replace a%d 0 0 1\r\nv\r\nadd b%[1]d 0 0 1\r\nv\r\n", i)
		}
		if _, err := client.Write(requests); err != nil {
			t.Fatal(err)
		}
		replies := make(chan string)
		go func() {
			b, _ := io.ReadAll(client) // Only the data matters
			replies <- string(b)
		}()
		ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			t.Error(err)
		}
		if got := <-replies; got != strings.Repeat("STORED\r\n", handler.batches) {
			t.Errorf("%d writes had the replies %q", handler.batches, got)
		}
	})
}

// waitForClose reports whether the connection closes within timeout. It checks twice, because the
// first read may time out only because this process was paused.
func waitForClose(nc net.Conn, r *bufio.Reader, timeout time.Duration) bool {
	for _, d := range []time.Duration{timeout, time.Millisecond} {
		_ = nc.SetReadDeadline(time.Now().Add(d))
		if _, err := r.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
			return true
		}
	}
	_ = nc.SetReadDeadline(time.Time{})
	return false
}

func TestShutdownLosesNoReply(t *testing.T) {
	for range 5 {
		h := startServer(t, nil)
		var clients sync.WaitGroup
		var completed, lost atomic.Int64
		var closing atomic.Bool
		for i := range 32 {
			nc, err := net.Dial("tcp", h.addr)
			if err != nil {
				t.Fatal(err)
			}
			clients.Go(func() {
				defer func() { _ = nc.Close() }()
				r := bufio.NewReader(nc)
				before := time.Now()
				for {
					// On a busy machine a client may be delayed past drainIdleTime. Its request is
					// then too late and does not count as lost.
					writeStart := time.Now()
					_, err := nc.Write(fmt.Appendf(nil, "get k%d\r\n", i))
					late := time.Since(before) > drainIdleTime*3/4
					before = writeStart // The server can reply and become idle before Write returns
					if err == nil {
						var line string
						if line, err = r.ReadString('\n'); err == nil && line != "END\r\n" {
							t.Errorf("got reply %q, want END", line)
						}
					}
					if err != nil {
						if !late {
							lost.Add(1)
						}
						return
					}
					completed.Add(1)
					pause := time.Duration(20+i) * time.Millisecond
					if closing.Load() {
						pause = testTimeout // That was the last reply, so the close must follow
					}
					if waitForClose(nc, r, pause) {
						return
					}
				}
			})
		}
		for completed.Load() < 200 {
			time.Sleep(time.Millisecond)
		}
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		closing.Store(true)
		if err := h.Shutdown(ctx); err != nil {
			t.Error(err)
		}
		cancel()
		clients.Wait()
		if n := lost.Load(); n > 0 {
			t.Errorf("%d of 32 clients lost a reply", n)
		}
	}
}
