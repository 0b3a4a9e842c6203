package memcache

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
)

// newPipeServer returns a server and an in-memory client connection, for use with synctest.
func newPipeServer(t *testing.T, h frontend.Handler) (*frontend.Server, net.Conn) {
	t.Helper()
	s := frontendtest.New(frontend.Config{
		Handler: h, Now: func() int64 { return testNow }, Log: slog.New(slog.DiscardHandler),
		Version: "test", MaxConns: 1, MaxValueLen: 64 << 20,
	})
	client, server := net.Pipe()
	t.Cleanup(func() { _ = client.Close() })
	go newConn(s, server).serve()
	return s, client
}

// A client cannot hold memory indefinitely by sending one byte at a time.
func TestSlowRequestTimesOut(t *testing.T) {
	for _, request := range []string{
		"set k 0 0 1000000\r\n" + strings.Repeat("v", 1_000_000),
		"get " + strings.Repeat("k ", 1000),
		"set k 0 0 100000000\r\n" + strings.Repeat("v", 1_000_000), // Too large, so discarded
	} {
		synctest.Test(t, func(t *testing.T) {
			_, c := newPipeServer(t, &mapHandler{items: map[string]kv.Item{}})
			go func() { _, _ = io.Copy(io.Discard, c) }()
			start := time.Now()
			sent := 0
			for ; sent < len(request); sent++ {
				if _, err := io.WriteString(c, request[sent:sent+1]); err != nil {
					break
				}
				time.Sleep(20 * time.Second)
			}
			limit := readTimeout + time.Minute
			if strings.Contains(request, "100000000") {
				limit = readTimeout + 27*time.Minute
			}
			if elapsed := time.Since(start); elapsed < readTimeout || elapsed > limit {
				t.Errorf("%.20q: connection closed after %v", request, elapsed)
			}
		})
	}
}

// A slow but steady client is served, and each request gets a new deadline.
func TestSlowLargeValueIsAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &mapHandler{items: map[string]kv.Item{}}
		_, c := newPipeServer(t, h)
		piece := strings.Repeat("v", 1<<16)
		for range 2 {
			const pieces = 300
			if _, err := fmt.Fprintf(c, "set k 0 0 %d noreply\r\n", pieces<<16); err != nil {
				t.Fatal(err)
			}
			for i := range pieces {
				time.Sleep(time.Second)
				if _, err := io.WriteString(c, piece); err != nil {
					t.Fatalf("closed after %d of %d pieces: %v", i, pieces, err)
				}
			}
			if _, err := io.WriteString(c, "\r\n"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Hour) // No deadline applies between requests
		}
		for range 10 { // Consecutive partial requests do not share a deadline
			for _, fragment := range []string{"ver", "sion\r\nver", "sion\r\n"} {
				if _, err := io.WriteString(c, fragment); err != nil {
					t.Fatal(err)
				}
				time.Sleep(readTimeout - time.Second)
				if fragment != "ver" {
					if _, err := io.ReadFull(c, make([]byte, len("VERSION 1.6.18\r\n"))); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
	})
}

// blockingHandler blocks until the channel is closed.
type blockingHandler chan struct{}

func (s blockingHandler) Do(b *kv.Batch) {
	<-s
	failAll(b)
}

func failAll(b *kv.Batch) {
	for range b.Ops {
		b.Results = append(b.Results, kv.Result{Status: kv.Failed, Err: io.EOF})
	}
}

func TestShutdownGivesUpOnHungHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := make(blockingHandler)
		s, c := newPipeServer(t, h)
		if _, err := io.WriteString(c, "get k\r\n"); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		start := time.Now()
		err := s.Shutdown(ctx)
		if err == nil || !strings.Contains(err.Error(), "1 connections did not close") {
			t.Errorf("%v", err)
		}
		if elapsed := time.Since(start); elapsed != 5*time.Second+forceCloseTimeout {
			t.Errorf("Shutdown took %v", elapsed)
		}
		close(h)
	})
}

// A large reply may be read slowly, but a client that stops reading is disconnected.
func TestSlowReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := newPipeServer(t, fixedValueHandler{make([]byte, 20<<20)})
		if _, err := io.WriteString(c, "get k\r\n"); err != nil {
			t.Fatal(err)
		}
		buf := make([]byte, 1<<16)
		for range 320 {
			time.Sleep(time.Second)
			if _, err := io.ReadFull(c, buf); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Hour)
		if n, err := io.Copy(io.Discard, c); n > 200 {
			t.Errorf("%d bytes after an hour (%v)", n, err)
		}
	})
}
