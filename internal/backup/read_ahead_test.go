package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowOutput checks that parts arrive in order, and tracks how far they are read ahead.
type slowOutput struct {
	t                  *testing.T
	partBytes          int64
	produced           atomic.Int64
	written, mostAhead int64
}

func (o *slowOutput) Write(p []byte) (int, error) {
	time.Sleep(time.Millisecond)
	if part := o.written / o.partBytes; int64(p[0]) != part {
		o.t.Errorf("got data of part %d in part %d", p[0], part)
	}
	o.written += int64(len(p))
	o.mostAhead = max(o.mostAhead, o.produced.Load()-o.written)
	return len(p), nil
}

func TestWritePartsLimitsBufferedBytes(t *testing.T) {
	for partBytes, parts := range map[int64]int{chunkBytes: 200, 4 << 20: 16, 40 << 20: 2} {
		synctest.Test(t, func(t *testing.T) {
			s, out := &Source{Parts: parts, concurrency: maxConcurrency}, &slowOutput{t: t, partBytes: partBytes}
			err := s.WriteParts(t.Context(), out, func(_ context.Context, part int, w io.Writer) error {
				time.Sleep(time.Duration(parts-part) * time.Millisecond) // later parts finish first
				chunk := bytes.Repeat([]byte{byte(part)}, chunkBytes)
				for range partBytes / chunkBytes {
					out.produced.Add(chunkBytes)
					if _, err := w.Write(chunk); err != nil {
						return err
					}
				}
				return nil
			})
			if err != nil || out.written != partBytes*int64(parts) || out.mostAhead > readAheadBytes+2*chunkBytes {
				t.Errorf("parts of %d bytes: wrote %d bytes, buffered up to %d, error %v", partBytes, out.written, out.mostAhead, err)
			}
		})
	}
}

// The failure of a part ends the output there, and stops the parts that were read ahead.
func TestWritePartsStopsAtFirstError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("no node responds")
		var out bytes.Buffer
		err := (&Source{Parts: 16, concurrency: 8}).WriteParts(t.Context(), &out, func(ctx context.Context, part int, w io.Writer) error {
			switch {
			case part == 3:
				return failure
			case part > 3:
				<-ctx.Done()
			}
			_, err := w.Write([]byte{'0' + byte(part)})
			return err
		})
		if !errors.Is(err, failure) || out.String() != "012" {
			t.Errorf("got output %q and error %v", out.String(), err)
		}
	})
}

// A part that fails or is interrupted keeps its complete writes, so an export ends with a whole line.
func TestWritePartsKeepsWritesOfUnfinishedPart(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	const lines = 100
	line := bytes.Repeat([]byte{'x'}, 1000)
	var out bytes.Buffer
	err := (&Source{Parts: 2}).WriteParts(ctx, &out, func(ctx context.Context, _ int, w io.Writer) error {
		for range lines {
			if _, err := w.Write(line); err != nil {
				return err
			}
		}
		interrupt()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) || out.Len() != lines*len(line) {
		t.Errorf("got %d bytes and error %v, want %d bytes and a cancellation", out.Len(), err, lines*len(line))
	}
}

// A failed output stops the parts that wait for a node or for buffer space, and WriteParts waits for them.
func TestWritePartsStopsWhenOutputFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int64
		writePart := func(ctx context.Context, part int, w io.Writer) (err error) {
			running.Add(1)
			defer running.Add(-1)
			if part == 0 {
				return nil
			}
			for chunk := make([]byte, chunkBytes); part == 1 && err == nil; {
				_, err = w.Write(chunk)
			}
			<-ctx.Done()
			time.Sleep(time.Second)
			return err
		}
		err := (&Source{Parts: 4, concurrency: maxConcurrency}).WriteParts(t.Context(), &fault{at: 1}, writePart)
		if synctest.Wait(); !errors.Is(err, errInjected) || running.Load() != 0 {
			t.Errorf("got %v, and %d parts are still running", err, running.Load())
		}
	})
}

func TestWritePartsRunsAtMostConcurrencyParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, start := &Source{Parts: 13, concurrency: 3}, time.Now()
		must(t, s.WriteParts(t.Context(), io.Discard, func(context.Context, int, io.Writer) error {
			time.Sleep(time.Second)
			return nil
		}))
		if took := time.Since(start); took != 5*time.Second { // The first part runs alone
			t.Errorf("13 parts of one second took %v", took)
		}
	})
}
