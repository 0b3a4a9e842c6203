package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
)

// A stream or an export must write the parts of the cluster's keys in order. Fetching one part at a time would wait
// for a round trip before each, so this file fetches later parts concurrently into bounded buffers. The fetch of a
// part blocks while its buffer is full.

const (
	// readAheadBytes is the buffer space that the parts in flight share in WriteParts.
	// The output is in the order of the parts, so later parts must wait in memory.
	readAheadBytes = 32 << 20
	// chunkBytes lets each part queue several chunks even at maxConcurrency.
	chunkBytes = readAheadBytes / maxConcurrency / 8 // the unit in which a part's goroutine passes on its output
)

// WriteParts calls writePart for each part, and writes their output to w in the order of the parts.
// It runs up to Concurrency calls at a time, if parts are small enough to be buffered.
func (s *Source) WriteParts(
	ctx context.Context, w io.Writer, writePart func(ctx context.Context, part int, w io.Writer) error,
) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// An interrupted part still delivers what it has written, so the output never ends within a write.
	outputCtx, stopOutput := context.WithCancel(context.WithoutCancel(ctx))
	defer stopOutput()
	var started []*partBuffer        // the parts in flight, in order
	inFlight, largest := 1, int64(1) // the size of a part is unknown at first
	for next := 0; next < s.Parts || len(started) > 0; started = started[1:] {
		for ; next < s.Parts && len(started) < inFlight; next++ {
			part := next
			b := &partBuffer{ctx: outputCtx, chunks: make(chan []byte, readAheadBytes/chunkBytes/inFlight)}
			started = append(started, b)
			running.Go(func() {
				defer close(b.chunks)
				buffered := bufio.NewWriterSize(b, chunkBytes)
				b.err = cmp.Or(writePart(ctx, part, buffered), buffered.Flush())
			})
		}
		size, err := started[0].drainTo(w)
		if err != nil {
			return err
		}
		// Parts are about equally large. Leave each twice its size, so that none has to wait.
		largest = max(largest, size)
		inFlight = int(min(max(readAheadBytes/2/largest, 1), int64(s.Concurrency())))
	}
	return nil
}

// partBuffer passes the output of one part to the goroutine in WriteParts.
type partBuffer struct {
	ctx    context.Context
	chunks chan []byte
	err    error // valid once chunks is closed
}

// Write blocks while the buffer is full.
func (b *partBuffer) Write(p []byte) (n int, err error) {
	for chunk := range slices.Chunk(p, chunkBytes) {
		select {
		case b.chunks <- bytes.Clone(chunk):
			n += len(chunk)
		case <-b.ctx.Done():
			return n, context.Cause(b.ctx)
		}
	}
	return n, nil
}

// drainTo writes the whole part to w and returns its size.
func (b *partBuffer) drainTo(w io.Writer) (size int64, err error) {
	for chunk := range b.chunks {
		if _, err := w.Write(chunk); err != nil {
			return size, fmt.Errorf("write output: %w", err)
		}
		size += int64(len(chunk))
	}
	return size, b.err
}
