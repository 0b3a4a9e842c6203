package frontend

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
)

type handlerFunc func(*kv.Batch)

func (f handlerFunc) Do(b *kv.Batch) { f(b) }

func newSessionServer(f handlerFunc, buffers int64) *Server {
	return newServer(Config{
		Handler: f, Now: func() int64 { return 1 }, Log: slog.New(slog.DiscardHandler),
		MaxValueLen: 8 << 20, Memory: account.New(buffers),
	})
}

// Shutdown waits for a running operation and rejects new ones.
func TestShutdownWaitsForSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		s := newSessionServer(func(b *kv.Batch) {
			<-resume
			b.Results = append(b.Results, kv.Result{Status: kv.OK})
		}, 0)
		ended := make(chan kv.Status, 1)
		go func() { ended <- s.NewSession().Do(&kv.Op{Kind: kv.Delete}).Status }()
		synctest.Wait()
		stopped := make(chan error, 1)
		go func() { stopped <- s.Shutdown(context.Background()) }()
		synctest.Wait()
		select {
		case err := <-stopped:
			t.Fatalf("Shutdown returned during an operation: %v", err)
		default:
		}
		if res := s.NewSession().Do(&kv.Op{}); res.Status != kv.Failed {
			t.Errorf("an operation started during shutdown: %+v", res)
		}
		close(resume)
		if err, status := <-stopped, <-ended; err != nil || status != kv.OK {
			t.Errorf("%v; the operation ended with %d", err, status)
		}
	})
}

// Sessions stay within the budget and release what they acquire.
func TestSessionsShareTheBuffers(t *testing.T) {
	s := newSessionServer(nil, 6<<20)
	left := func() int64 { return s.cfg.Memory.Size() - s.cfg.Memory.Used() }

	one, other := s.NewSession(), s.NewSession()
	if value, err := one.ReadValue(bytes.NewReader(make([]byte, 3<<20)), 3<<20); err != nil || len(value) != 3<<20 {
		t.Fatalf("%d bytes, %v", len(value), err)
	}
	if _, err := other.ReadValue(bytes.NewReader(make([]byte, 3<<20)), -1); !errors.Is(err, ErrNoBufferMemory) {
		t.Errorf("reading 3 MiB with 3 of 6 MiB in use: %v", err)
	}
	other.Close()
	one.Close()
	if left() != 6<<20 {
		t.Errorf("%d of 6 MiB are left", left())
	}

	// A declared length alone must not reserve the whole budget.
	one = s.NewSession()
	if _, err := one.ReadValue(io.MultiReader(bytes.NewReader(make([]byte, 9)), iotest.ErrReader(io.ErrUnexpectedEOF)), 8<<20); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("half a value: %v", err)
	}
	if left() < 5<<20-1 {
		t.Errorf("%d bytes of 6 MiB are left after reading 9 bytes", left())
	}
	one.Close()
}
