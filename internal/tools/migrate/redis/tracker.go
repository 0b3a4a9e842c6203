package redis

import (
	"context"
	"errors"
	"fmt"
	"iter"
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
	// trackerSignature is a read command that no application needs. Each Tracker sends it once, so that the source's
	// statistics show how many calls of CLIENT TRACKING and SUBSCRIBE are not the application's.
	trackerSignature = "lolwut"
)

// The ACL rules for a Client, and the further ones for a Tracker. Redis 6.2 grants all channels to a new user, and
// rejects a rule for one channel unless resetchannels precedes it.
const (
	ReadPermissions  = "~* +@read +info +select"
	trackPermissions = "+client|id +client|tracking +subscribe +ping resetchannels &" + invalidationChannel
)

// ErrNotFollowable means that a copy of the server cannot be shown to be current.
var ErrNotFollowable = errors.New("cannot follow the source")

// Changes are the keys that have changed in any database, including those that expired or were evicted.
type Changes struct {
	Names []string
	// HasFlush means that some database was flushed. The source names neither it nor its keys.
	HasFlush bool
	// IsIncomplete means that there were too many names.
	IsIncomplete bool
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

	mu           sync.Mutex // Guards the following fields
	names        map[string]struct{}
	bytes        int
	hasFlush     bool
	isIncomplete bool
}

// Track starts a Tracker on the same process as c. Cancelling ctx interrupts it.
func (c *Client) Track(ctx context.Context) (*Tracker, error) {
	if err := c.info.checkFollowable(); err != nil {
		return nil, err
	}
	conn, err := dial(ctx, c.source)
	if err != nil {
		return nil, err
	}
	t := &Tracker{
		conn:  conn,
		runID: c.info["run_id"],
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

// checkFollowable returns an error unless the server receives every write of its clients, and would show a restart.
func (info serverInfo) checkFollowable() error {
	switch {
	case info["role"] == "slave":
		return fmt.Errorf("%w: it is a replica, which can lag; pass the address of the primary", ErrNotFollowable)
	case info["cluster_enabled"] == "1":
		return fmt.Errorf("%w: keys can move between the nodes of a Redis Cluster; "+
			"stop the writes, and import each primary without --follow", ErrNotFollowable)
	case info["run_id"] == "":
		return fmt.Errorf("%w: its INFO has no run_id, which would show a restart; "+
			"stop the writes, and import without --follow", ErrNotFollowable)
	}
	return nil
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
	switch err := t.startTracking(); {
	case err == nil || isFatal(err):
		return err
	case hasCode(err, "NOPERM"):
		return fmt.Errorf("%w: its user also needs the permissions %s (%w)", ErrNotFollowable, trackPermissions, err)
	default:
		return fmt.Errorf("%w: it lacks or blocks the client tracking of Redis 6 and Valkey (%w); "+
			"stop the writes, and import without --follow", ErrNotFollowable, err)
	}
}

// startTracking sends each command that the Tracker needs, so that a missing permission shows at once.
func (t *Tracker) startTracking() error {
	if _, err := t.conn.do("PING"); err != nil {
		return err
	}
	id, err := t.conn.do("CLIENT", "ID")
	if err != nil {
		return err
	}
	if _, err := t.conn.do("CLIENT", "TRACKING", "ON", "REDIRECT", formatInt(id.Int), "BCAST"); err != nil {
		return err
	}
	if _, err := t.conn.do(trackerSignature, "VERSION", "0"); isFatal(err) { // Version 0 draws no picture
		return err
	}
	_, err = t.conn.do("SUBSCRIBE", invalidationChannel)
	return err
}

func (t *Tracker) receiveMessages() error {
	for {
		reply, err := t.conn.receive()
		switch {
		case errors.Is(err, errTooLarge):
			t.mu.Lock()
			t.isIncomplete = true
			t.mu.Unlock()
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
	t.hasFlush = t.hasFlush || len(names) == 0
	if t.bytes > maxTrackedBytes {
		t.names, t.bytes, t.isIncomplete = map[string]struct{}{}, 0, true
	}
}

// Take returns the changes since the previous call. They include every write that the source had acknowledged when
// Take was called. After an error, changes may be lost, and the Tracker is unusable.
func (t *Tracker) Take() (Changes, error) {
	if err := t.awaitNames(); err != nil {
		return Changes{}, err
	}
	t.mu.Lock()
	names, changes := t.names, Changes{HasFlush: t.hasFlush, IsIncomplete: t.isIncomplete}
	t.names, t.bytes = map[string]struct{}{}, 0
	t.hasFlush, t.isIncomplete = false, false
	t.mu.Unlock()
	changes.Names = slices.Collect(maps.Keys(names))
	return changes, nil
}

// HasUnchanged reports whether any of the names is certainly without a write since the previous call of Take.
func (t *Tracker) HasUnchanged(names iter.Seq[string]) (bool, error) {
	if err := t.awaitNames(); err != nil {
		return false, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for name := range names {
		if _, hasChanged := t.names[name]; !hasChanged {
			return !t.isIncomplete, nil
		}
	}
	return false, nil
}

// awaitNames waits for the names of all writes that the source has acknowledged.
func (t *Tracker) awaitNames() error {
	// Redis sends the names at the end of an iteration of its event loop, after the reply to a PING of the same
	// iteration. The second PING belongs to a later one.
	for range 2 {
		if err := t.ping(); err != nil {
			return fmt.Errorf("track changes: %w", err)
		}
	}
	return nil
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
