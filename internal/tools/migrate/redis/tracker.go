package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai/internal/core/resp"
)

const (
	invalidationChannel = "__redis__:invalidate"
	// maxTrackedBytes limits the memory for the names of changed keys. Beyond it, all keys count as changed.
	maxTrackedBytes = 64 << 20
	nameOverhead    = 64
)

// Changes are the keys that have changed in any database, including those that expired or were evicted.
type Changes struct {
	Names []string
	All   bool // A database was flushed, or there were too many names
}

// Tracker receives the names of the keys that change, through Redis's client tracking. Its methods are used by one
// goroutine.
//
// Another goroutine reads the connection all the time, so that the source does not buffer the names. The connection
// is a subscriber, so the source closes it if the process stalls and that buffer reaches its limit.
type Tracker struct {
	conn  *conn
	runID string
	pongs chan struct{}
	ended chan struct{} // Closed when the goroutine exits
	err   error         // Valid after that

	mu         sync.Mutex // Guards the following fields
	names      map[string]struct{}
	bytes      int
	allChanged bool
}

// Track starts a Tracker on the same process as c. Cancelling ctx interrupts it.
func (c *Client) Track(ctx context.Context) (*Tracker, error) {
	conn, err := dial(ctx, c.source)
	if err != nil {
		return nil, err
	}
	t := &Tracker{
		conn:  conn,
		runID: c.RunID(),
		pongs: make(chan struct{}, 1),
		ended: make(chan struct{}),
		names: map[string]struct{}{},
	}
	if err := t.subscribe(c.source); err != nil {
		conn.close()
		return nil, err
	}
	conn.reader.timeout = 0 // Take detects a silent server
	go func() {
		defer close(t.ended)
		t.err = t.receiveMessages()
	}()
	return t, nil
}

func (t *Tracker) subscribe(source Source) error {
	if err := t.conn.authenticate(source); err != nil {
		return err
	}
	info, err := t.conn.readInfo("server")
	if err != nil {
		return err
	}
	if info["run_id"] != t.runID {
		return errors.New("two connections have reached different servers: pass the address of the primary")
	}
	id, err := t.conn.do("CLIENT", "ID")
	if err == nil {
		_, err = t.conn.do("CLIENT", "TRACKING", "ON", "REDIRECT", formatInt(id.Int), "BCAST")
	}
	if hasCode(err, "ERR") {
		return fmt.Errorf("%w: it lacks the client tracking of Redis 6 and Valkey (%v); "+
			"stop the writes, and import without --follow", ErrNotFollowable, err.Error())
	}
	if err == nil {
		_, err = t.conn.do("SUBSCRIBE", invalidationChannel)
	}
	return err
}

func (t *Tracker) receiveMessages() error {
	for {
		reply, err := t.conn.receive()
		switch {
		case errors.Is(err, errTooLarge):
			t.addNames(nil)
		case err != nil:
			return err
		case len(reply.Elems) == 3 && string(reply.Elems[0].Bytes) == "message":
			t.addNames(reply.Elems[2].Elems)
		case len(reply.Elems) == 2 && string(reply.Elems[0].Bytes) == "pong" && len(t.pongs) == 0:
			t.pongs <- struct{}{}
		default:
			return errNotRESP
		}
	}
}

// addNames treats a message without names as a flush.
func (t *Tracker) addNames(names []resp.Value) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range names {
		if _, known := t.names[string(names[i].Bytes)]; !known {
			t.names[string(names[i].Bytes)] = struct{}{}
			t.bytes += len(names[i].Bytes) + nameOverhead
		}
	}
	if len(names) == 0 || t.bytes > maxTrackedBytes {
		t.names, t.bytes, t.allChanged = map[string]struct{}{}, 0, true
	}
}

// Take returns the changes since the previous call. They include every write that the source had acknowledged when
// Take was called. After an error, changes may be lost, and the Tracker is unusable.
func (t *Tracker) Take() (Changes, error) {
	// Redis sends the names at the end of an iteration of its event loop, after the reply to a PING of the same
	// iteration. The second PING belongs to a later one.
	for range 2 {
		if err := t.ping(); err != nil {
			return Changes{}, fmt.Errorf("track changes: %w", err)
		}
	}
	t.mu.Lock()
	names, allChanged := t.names, t.allChanged
	t.names, t.bytes, t.allChanged = map[string]struct{}{}, 0, false
	t.mu.Unlock()
	return Changes{Names: slices.Collect(maps.Keys(names)), All: allChanged}, nil
}

func (t *Tracker) ping() error {
	// Only one PING is in flight, so the write cannot block.
	if err := t.conn.socket.SetWriteDeadline(time.Time{}); err != nil {
		return err
	}
	if _, err := t.conn.socket.Write([]byte("*1\r\n$4\r\nPING\r\n")); err != nil {
		return err
	}
	timeout := time.NewTimer(idleTimeout)
	defer timeout.Stop()
	select {
	case <-t.pongs:
		return nil
	case <-t.ended:
		return t.err
	case <-timeout.C:
		return fmt.Errorf("the source has not replied for %v", idleTimeout)
	}
}

// Close closes the connection and waits for the goroutine.
func (t *Tracker) Close() {
	t.conn.close()
	<-t.ended
}
