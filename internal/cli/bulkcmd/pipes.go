package bulkcmd

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"
)

// terminalFallback writes to the process's terminal once the reader of a pipe has exited. Without a terminal it
// discards the output, and only the exit code has the result. It needs command.SurviveBrokenPipes.
type terminalFallback struct{ io.Writer }

func (w terminalFallback) Write(p []byte) (int, error) {
	if n, err := w.Writer.Write(p); !errors.Is(err, syscall.EPIPE) {
		return n, err
	}
	if terminal, err := os.OpenFile("/dev/tty", os.O_WRONLY, 0); err == nil {
		_, _ = terminal.Write(p) // There is no other place to report a failure
		_ = terminal.Close()
	}
	return len(p), nil
}

// callInterruptibly returns the result of call, or an error as soon as ctx is done. Opening a named pipe, for
// example, blocks until it has a writer. An abandoned call may stay blocked, or keep its files open, until the process
// exits.
func callInterruptibly[T any](ctx context.Context, call func() (T, error)) (T, error) {
	var result, zero T
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		result, err = call()
	}()
	select {
	case <-done:
		return result, err
	case <-ctx.Done():
		return zero, ctx.Err()
	}
}

// interruptibleReader returns from Read when ctx is done. Standard input can block forever, and so can a path
// that names a pipe. Each read therefore runs in a goroutine, which may stay blocked until the process exits.
type interruptibleReader struct {
	ctx context.Context
	in  io.Reader
	buf []byte // An abandoned read must not write to the caller's buffer
}

func (r *interruptibleReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	if len(r.buf) < len(p) {
		r.buf = make([]byte, len(p))
	}
	n, err := callInterruptibly(r.ctx, func() (int, error) { return r.in.Read(r.buf[:len(p)]) })
	return copy(p, r.buf[:n]), err
}
