package memcache

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"unkai"
)

type handling func(*unkai.Batch)

func (f handling) Do(b *unkai.Batch) { f(b) }

func sessions(f handling, buffers int64) *Server {
	return New(Config{Handler: f, Now: func() int64 { return 1 }, Log: slog.New(slog.DiscardHandler), MaxValueLen: 8 << 20, MaxBufferBytes: buffers})
}

// A server that stops waits for the operation that runs, and refuses the next.
func TestShutdownWaitsForSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		goOn := make(chan struct{})
		s := sessions(func(b *unkai.Batch) {
			<-goOn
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
			t.Fatalf("it stopped in the middle of an operation: %v", err)
		default:
		}
		if res := s.NewSession().Do(&unkai.Op{}); res.Status != unkai.Failed {
			t.Errorf("an operation was begun while it stops: %+v", res)
		}
		close(goOn)
		if err, status := <-stopped, <-ended; err != nil || status != unkai.OK {
			t.Errorf("%v; the operation ended with %d", err, status)
		}
	})
}

// Sessions hold no more than there is, and give it back.
func TestSessionsShareTheBuffers(t *testing.T) {
	s := sessions(func(b *unkai.Batch) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Item: unkai.Item{Value: make([]byte, 3<<20), CAS: 1}})
	}, 6<<20)
	left := func() int64 { return s.cfg.MaxBufferBytes - s.Stats().BufferBytes }

	one, other := s.NewSession(), s.NewSession()
	if value, err := one.ReadValue(bytes.NewReader(make([]byte, 3<<20)), 3<<20); err != nil || len(value) != 3<<20 {
		t.Fatalf("%d bytes, %v", len(value), err)
	}
	if _, err := other.ReadValue(bytes.NewReader(make([]byte, 3<<20)), -1); !errors.Is(err, ErrNoBufferMemory) {
		t.Errorf("3 MiB beside 3 of 6: %v", err)
	}
	other.Close()
	other = s.NewSession()
	if res := other.Do(&unkai.Op{}); !errors.Is(res.Err, ErrNoBufferMemory) || res.Item.Value != nil {
		t.Errorf("an answer of 3 MiB beside 3 of 6: %v", res.Err)
	}
	one.Close()
	other.Close()
	other = s.NewSession()
	if res := other.Do(&unkai.Op{}); res.Err != nil {
		t.Errorf("an answer of 3 MiB: %v", res.Err)
	}
	other.Close()
	if left() != 6<<20 {
		t.Errorf("%d of 6 MiB are left", left())
	}

	// What a client says it will send is no reason to set everything aside.
	one = s.NewSession()
	if _, err := one.ReadValue(io.MultiReader(bytes.NewReader(make([]byte, 9)), iotest.ErrReader(io.ErrUnexpectedEOF)), 8<<20); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("half a value: %v", err)
	}
	if left() < 5<<20-1 {
		t.Errorf("%d of 6 MiB are left beside 9 bytes", left())
	}
	one.Close()
}
