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
)

// worker stores batches in order over one connection.
type worker struct {
	l        *Loader
	queue    chan *batch
	filling  *batch // used only by the goroutine that calls Add
	at       int    // which endpoint
	endpoint string
	conn     net.Conn
	r        *bufio.Reader
}

// Backoff between retries.
const (
	firstPause = 20 * time.Millisecond
	lastPause  = time.Second
)

func (w *worker) run() {
	defer w.disconnect()
	for b := range w.queue {
		if w.l.ctx.Err() == nil {
			if err := w.store(b); err != nil {
				w.l.fail(err)
			}
		}
		b.reset()
		w.l.free.Put(b)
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
		w.endpoint = w.l.cfg.Endpoints[w.at%len(w.l.cfg.Endpoints)]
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
		w.at++
		errs = append(errs, fmt.Errorf("connect to %s: %w", w.endpoint, err))
	}
	return errors.Join(errs...)
}

// store retries until every record has an outcome, or no worker has succeeded for Patience.
func (w *worker) store(b *batch) error {
	began := time.Since(w.l.started) // time spent waiting for input does not count
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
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
			err = w.exchange(b)
		}
		var final fatal
		switch {
		case errors.As(err, &final):
			return err
		case len(b.items) < before:
			w.l.progress.Store(int64(time.Since(w.l.started)))
			pause = firstPause
		case time.Since(w.l.started)-max(began, time.Duration(w.l.progress.Load())) > w.l.cfg.RetryTimeout:
			return fmt.Errorf("nothing could be stored for %v: %w", w.l.cfg.RetryTimeout, err)
		}
		if err == nil {
			continue
		}
		select {
		case <-w.l.ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}

// fatal is an error that a retry cannot fix.
type fatal struct{ error }

var errUnauthenticated = errors.New("authentication is required: pass a valid login file with --login")

func isUnauthenticated(line string) bool {
	return strings.HasPrefix(line, "CLIENT_ERROR unauthenticated") || strings.HasPrefix(line, "CLIENT_ERROR authentication")
}

// exchange sends a batch and removes the records that got a final response. The error explains why
// the others remain.
func (w *worker) exchange(b *batch) error {
	size := b.items[len(b.items)-1].to - b.items[0].from
	conn := w.conn
	stop := context.AfterFunc(w.l.ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	broken := w.conn.SetDeadline(time.Now().Add(30*time.Second + time.Duration(size>>20)*time.Second))
	for i := 0; i < len(b.items) && broken == nil; { // one write per contiguous range
		from, to := b.items[i].from, b.items[i].to
		for i++; i < len(b.items) && b.items[i].from == to; i++ {
			to = b.items[i].to
		}
		_, broken = w.conn.Write(b.bytes[from:to])
	}
	var again error
	keep := b.items[:0]
	for _, s := range b.items {
		var line string
		if broken == nil {
			line, broken = w.r.ReadString('\n')
		}
		if broken != nil {
			s.doubt = true
			keep = append(keep, s)
			continue
		}
		var final fatal
		if err := w.countResponse(b, &s, strings.TrimRight(line, "\r\n")); errors.As(err, &final) {
			return err
		} else if err != nil {
			again = err
			keep = append(keep, s)
		}
	}
	b.items = keep
	if broken != nil {
		w.disconnect()
		w.at++
		again = broken
	}
	if again != nil {
		again = fmt.Errorf("%s: %w", w.endpoint, again)
	}
	return again
}

// countResponse counts the outcome of a record. An error means that it must be sent again.
func (w *worker) countResponse(b *batch, s *sent, line string) error {
	kind, _, _ := strings.Cut(line, " ")
	switch {
	case kind == "HD", kind == "NS" && s.doubt: // an earlier attempt stored it
		if s.several > 0 && kind == "HD" && !strings.HasSuffix(line, " V"+strconv.Itoa(s.several)) {
			w.l.several.Add(1)
		}
		if s.noTerms {
			w.l.noTerms.Add(1)
		}
		if s.extended {
			w.l.extended.Add(1)
		}
		w.l.stored.Add(1)
		w.l.bytes.Add(int64(s.size))
	case kind == "NS":
		w.l.kept.Add(1)
	case kind == "ERROR":
		return fatal{fmt.Errorf("%s does not support the command ms: --endpoint must be an Unkai node or gateway, or memcached 1.6 or later", w.endpoint)}
	case isUnauthenticated(line):
		return fatal{fmt.Errorf("%s: %w", w.endpoint, errUnauthenticated)}
	case kind == "CLIENT_ERROR", strings.HasPrefix(line, "SERVER_ERROR object too large"),
		strings.HasPrefix(line, "SERVER_ERROR not applied") && strings.Contains(line, " may not "):
		_, why, _ := strings.Cut(line, " ")
		w.l.refuse(b.key(s), strings.TrimPrefix(why, "not applied: "))
	case kind == "SERVER_ERROR":
		s.doubt = s.doubt || !strings.HasPrefix(line, "SERVER_ERROR not applied") && !strings.HasPrefix(line, "SERVER_ERROR out of memory")
		return errors.New(line)
	default:
		return fatal{fmt.Errorf("unexpected response from %s: %q", w.endpoint, line)}
	}
	return nil
}
