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
	"time"

	"unkai"
)

type handlerFunc func(*unkai.Batch)

func (f handlerFunc) Do(b *unkai.Batch) { f(b) }

func newSessionServer(f handlerFunc, buffers int64) *Server {
	return New(Config{Handler: f, Now: func() int64 { return 1 }, Log: slog.New(slog.DiscardHandler), MaxValueLen: 8 << 20, MaxBufferBytes: buffers})
}

// Shutdown waits for a running operation and rejects new ones.
func TestShutdownWaitsForSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		s := newSessionServer(func(b *unkai.Batch) {
			<-resume
			b.Results = append(b.Results, unkai.Result{Status: unkai.OK})
		}, 0)
		ended := make(chan unkai.Status, 1)
		go func() { ended <- s.NewSession().Do(&unkai.Op{Kind: unkai.Delete}).Status }()
		synctest.Wait()
		stopped := make(chan error, 1)
		go func() { stopped <- s.Shutdown(context.Background()) }()
		synctest.Wait()
		select {
		case err := <-stopped:
			t.Fatalf("Shutdown returned during an operation: %v", err)
		default:
		}
		if res := s.NewSession().Do(&unkai.Op{}); res.Status != unkai.Failed {
			t.Errorf("an operation started during shutdown: %+v", res)
		}
		close(resume)
		if err, status := <-stopped, <-ended; err != nil || status != unkai.OK {
			t.Errorf("%v; the operation ended with %d", err, status)
		}
	})
}

// Sessions stay within the budget and release what they acquire.
func TestSessionsShareTheBuffers(t *testing.T) {
	s := newSessionServer(func(b *unkai.Batch) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Item: unkai.Item{Value: make([]byte, 3<<20), CAS: 1}})
	}, 6<<20)
	left := func() int64 { return s.cfg.MaxBufferBytes - s.Stats().BufferBytes }

	one, other := s.NewSession(), s.NewSession()
	if value, err := one.ReadValue(bytes.NewReader(make([]byte, 3<<20)), 3<<20); err != nil || len(value) != 3<<20 {
		t.Fatalf("%d bytes, %v", len(value), err)
	}
	if _, err := other.ReadValue(bytes.NewReader(make([]byte, 3<<20)), -1); !errors.Is(err, ErrNoBufferMemory) {
		t.Errorf("reading 3 MiB with 3 of 6 MiB in use: %v", err)
	}
	other.Close()
	other = s.NewSession()
	if res := other.Do(&unkai.Op{}); !errors.Is(res.Err, ErrNoBufferMemory) || res.Item.Value != nil {
		t.Errorf("a 3 MiB result with 3 of 6 MiB in use: %v", res.Err)
	}
	one.Close()
	other.Close()
	other = s.NewSession()
	if res := other.Do(&unkai.Op{}); res.Err != nil {
		t.Errorf("a 3 MiB result: %v", res.Err)
	}
	other.Close()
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

func TestReadWaitsForBufferMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		value := make([]byte, 1<<20)
		s := newSessionServer(func(b *unkai.Batch) {
			b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Item: unkai.Item{Value: value}})
		}, 4<<20)
		s.budget.maxWait = time.Minute
		s.Reserve(4 << 20)
		if res := s.NewSession().Do(new(unkai.Op)); res.Status != unkai.Failed {
			t.Errorf("without memory, a read ends as %v", res.Status)
		}
		time.AfterFunc(time.Second, func() { s.Release(4 << 20) })
		if res := s.NewSession().Do(new(unkai.Op)); len(res.Item.Value) != len(value) || s.budget.available.Load() != 3<<20 {
			t.Errorf("got %v, and %d bytes are available", res.Err, s.budget.available.Load())
		}
	})
}
