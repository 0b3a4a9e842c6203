package loader

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"unkai/internal/wait"
)

// worker stores batches in order over one connection.
type worker struct {
	l             *Loader
	queue         chan *batch
	pending       *batch // used only by the goroutine that calls Add
	endpointIndex int
	endpoint      string
	conn          net.Conn
	r             *bufio.Reader
}

const (
	minBackoff = 20 * time.Millisecond
	maxBackoff = time.Second
)

func (w *worker) run() {
	defer w.disconnect()
	for b := range w.queue {
		if w.l.ctx.Err() == nil {
			if err := w.storeBatch(b); err != nil {
				w.l.fail(err)
			}
		}
		b.reset()
		w.l.batchPool.Put(b)
	}
}

func (w *worker) disconnect() {
	if w.conn != nil {
		_ = w.conn.Close()
		w.conn = nil
	}
}

// connect tries each endpoint once. If clock is not nil, it also reads the server's clock.
func (w *worker) connect(ctx context.Context, clock *ServerClock) error {
	var errs []error
	for range w.l.cfg.Endpoints {
		w.endpoint = w.l.cfg.Endpoints[w.endpointIndex%len(w.l.cfg.Endpoints)]
		conn, err := w.l.cfg.dial(ctx, w.endpoint)
		if err == nil {
			w.conn, w.r = conn, bufio.NewReader(conn)
		}
		if err == nil && clock != nil {
			stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
			*clock, err = readClock(conn, w.r)
			stop()
		}
		if err == nil {
			return nil
		}
		w.disconnect()
		w.endpointIndex++
		errs = append(errs, fmt.Errorf("connect to %s: %w", w.endpoint, err))
	}
	return errors.Join(errs...)
}

// storeBatch retries until every record has an outcome, or no worker has succeeded for
// RetryTimeout.
func (w *worker) storeBatch(b *batch) error {
	start := time.Since(w.l.started) // time spent waiting for input does not count
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		w.l.expired.Add(int64(b.dropExpired(w.l.clock)))
		if len(b.items) == 0 {
			return nil
		}
		before := len(b.items)
		var err error
		if w.conn == nil {
			err = w.connect(w.l.ctx, nil)
		}
		if err == nil {
			err = w.sendBatch(b)
		}
		var fatal fatalError
		switch {
		case errors.As(err, &fatal):
			return err
		case len(b.items) < before:
			w.l.lastSuccess.Store(int64(time.Since(w.l.started)))
			backoff = minBackoff
		case time.Since(w.l.started)-max(start, time.Duration(w.l.lastSuccess.Load())) > w.l.cfg.RetryTimeout:
			return fmt.Errorf("nothing could be stored for %v: %w", w.l.cfg.RetryTimeout, err)
		}
		if err == nil {
			continue
		}
		if wait.Sleep(w.l.ctx, backoff) != nil {
			return nil // Loader.err reports the cancellation
		}
	}
}

type fatalError struct{ error }

var errUnauthenticated = errors.New("authentication is required: pass a valid login file with --login")

func isUnauthenticated(line string) bool {
	return strings.HasPrefix(line, "CLIENT_ERROR unauthenticated") || strings.HasPrefix(line, "CLIENT_ERROR authentication")
}

// sendBatch sends a batch and removes the records that got a final response. The error explains why
// the others remain.
func (w *worker) sendBatch(b *batch) error {
	size := b.items[len(b.items)-1].to - b.items[0].from
	conn := w.conn
	stop := context.AfterFunc(w.l.ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	connErr := w.conn.SetDeadline(time.Now().Add(30*time.Second + time.Duration(size>>20)*time.Second))
	for i := 0; i < len(b.items) && connErr == nil; { // one write per contiguous range
		from, to := b.items[i].from, b.items[i].to
		for i++; i < len(b.items) && b.items[i].from == to; i++ {
			to = b.items[i].to
		}
		_, connErr = w.conn.Write(b.bytes[from:to])
	}
	var retryErr error
	keep := b.items[:0]
	for _, req := range b.items {
		var line string
		if connErr == nil {
			line, connErr = w.r.ReadString('\n')
		}
		if connErr != nil {
			req.inDoubt = true
			keep = append(keep, req)
			continue
		}
		var fatal fatalError
		if err := w.countResponse(b, &req, strings.TrimRight(line, "\r\n")); errors.As(err, &fatal) {
			return err
		} else if err != nil {
			retryErr = err
			keep = append(keep, req)
		}
	}
	b.items = keep
	if connErr != nil {
		w.disconnect()
		w.endpointIndex++
		retryErr = connErr
	}
	if retryErr != nil {
		retryErr = fmt.Errorf("%s: %w", w.endpoint, retryErr)
	}
	return retryErr
}

// countResponse counts the outcome of a record. After an error that is not a fatalError, the record
// must be sent again.
func (w *worker) countResponse(b *batch, req *request, line string) error {
	kind, _, _ := strings.Cut(line, " ")
	switch {
	case kind == "HD", kind == "NS" && req.inDoubt: // an earlier attempt stored it
		if req.valueCount > 0 && kind == "HD" && !strings.HasSuffix(line, " V"+strconv.Itoa(req.valueCount)) {
			w.l.withoutSiblings.Add(1)
		}
		if req.termsDropped {
			w.l.withoutTerms.Add(1)
		}
		if req.expiryExtended {
			w.l.expiryExtended.Add(1)
		}
		w.l.stored.Add(1)
		w.l.bytes.Add(int64(req.size))
	case kind == "NS":
		w.l.existing.Add(1)
	case kind == "ERROR":
		return fatalError{fmt.Errorf("%s does not support the command ms: --endpoint must be an Unkai node or gateway, or memcached 1.6 or later", w.endpoint)}
	case isUnauthenticated(line):
		return fatalError{fmt.Errorf("%s: %w", w.endpoint, errUnauthenticated)}
	case kind == "CLIENT_ERROR", strings.HasPrefix(line, "SERVER_ERROR object too large"),
		strings.HasPrefix(line, "SERVER_ERROR not applied") && strings.Contains(line, " may not "):
		_, reason, _ := strings.Cut(line, " ")
		w.l.recordRejection(b.decodeKey(req), strings.TrimPrefix(reason, "not applied: "))
	case kind == "SERVER_ERROR":
		req.inDoubt = req.inDoubt || !strings.HasPrefix(line, "SERVER_ERROR not applied") && !strings.HasPrefix(line, "SERVER_ERROR out of memory")
		return errors.New(line)
	default:
		return fatalError{fmt.Errorf("unexpected response from %s: %q", w.endpoint, line)}
	}
	return nil
}
