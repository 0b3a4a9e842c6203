// Package logqueue keeps a blocked log from blocking a server. One goroutine writes the lines, and a
// full queue drops new ones.
package logqueue

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
)

const (
	// maxBytes limits the queued lines. Only audit lines and errors may use the second half.
	maxBytes = 2 << 20
	// flushTimeout is how long Flush waits for the queued lines. A blocked output must not keep the process
	// from exiting.
	flushTimeout = 2 * time.Second
)

// AuditMessage is the message of an audit line.
const AuditMessage = "audit"

var dropped atomic.Int64

// Dropped returns the number of lines that this process has dropped.
func Dropped() int64 { return dropped.Load() }

// Queue is an io.Writer that never blocks. Use it as the output of the handler that Logger wraps.
type Queue struct {
	out        io.Writer
	bytes      atomic.Int64 // Queued or being written
	unreported atomic.Int64 // Dropped lines that the log does not mention yet

	mu      sync.Mutex    // Guards the fields below
	lines   [][]byte      // Not yet taken by the writing goroutine
	drained chan struct{} // Closed when the writing goroutine exits; nil while there is none
}

// New returns a queue in front of out.
func New(out io.Writer) *Queue { return &Queue{out: out} }

// Write queues one line, even beyond maxBytes. The handler of Logger enforces that limit, because it knows which lines
// are important.
func (q *Queue) Write(line []byte) (int, error) {
	q.bytes.Add(int64(len(line)))
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lines = append(q.lines, bytes.Clone(line))
	if q.drained == nil {
		q.drained = make(chan struct{})
		go q.writeLines()
	}
	return len(line), nil
}

func (q *Queue) writeLines() {
	for lines := q.takeLines(); len(lines) > 0; lines = q.takeLines() {
		for _, line := range lines {
			if _, err := q.out.Write(line); err != nil {
				dropped.Add(1)
			}
			q.bytes.Add(-int64(len(line)))
		}
	}
}

// takeLines empties the queue. If there are no lines, the caller must exit.
func (q *Queue) takeLines() [][]byte {
	q.mu.Lock()
	defer q.mu.Unlock()
	lines := q.lines
	q.lines = nil
	if len(lines) == 0 {
		close(q.drained)
		q.drained = nil
	}
	return lines
}

// Flush waits briefly until the queued lines are written. q may be nil.
func (q *Queue) Flush() {
	if q == nil {
		return
	}
	q.mu.Lock()
	drained := q.drained
	q.mu.Unlock()
	if drained == nil {
		return
	}
	wait.Receive(drained, flushTimeout)
}

// Logger returns a logger that passes records to h while the queue has space.
func (q *Queue) Logger(h slog.Handler) *slog.Logger { return slog.New(handler{h, q}) }

type handler struct {
	slog.Handler
	queue *Queue
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	queued := h.queue.bytes.Load()
	isImportant := r.Level >= slog.LevelError || r.Message == AuditMessage
	if queued >= maxBytes || (queued >= maxBytes/2 && !isImportant) {
		dropped.Add(1)
		h.queue.unreported.Add(1)
		return nil
	}
	if n := h.queue.unreported.Swap(0); n > 0 {
		slog.New(h.Handler).Warn("dropped log lines because the log was blocked",
			"lines", n,
			"hint", "check the program that reads this process's standard error; GET /v1/events lists the recent audit events")
	}
	return h.Handler.Handle(ctx, r)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.queue}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.queue}
}
