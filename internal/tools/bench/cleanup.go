package bench

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
)

// A shared server also holds an application's keys. A run on such a server gives its keys a unique
// prefix and a TTL, and deletes them at the end. With Workload.KeepKeys, runs share a prefix and leave their
// keys to expire. A key is the prefix and a decimal key ID.

const (
	// keyMarker follows Workload.Prefix in every key on a shared server.
	keyMarker = "unkai-bench-"
	// keyTTL is how long keys outlive the run if cleanup fails or is disabled.
	keyTTL = 24 * time.Hour
	// maxTTL is the longest relative expiration time of the memcached protocol.
	maxTTL = 30 * 24 * time.Hour

	// cleanupConns limits the load that the deletes put on one endpoint.
	cleanupConns = 16
	// cleanupAttempts lets a burst survive a lost connection. After this many failures, a deleter returns the error
	// and leaves its remaining keys to expire.
	cleanupAttempts = 3
)

// isolateKeys sets a prefix and a TTL that keep benchmark keys apart from application keys on a
// shared server.
func (l *Workload) isolateKeys() {
	runID := fmt.Sprintf("%08x", rand.Uint32())
	if l.KeepKeys {
		runID = "kept"
	} else {
		l.written = make(keySet, (l.Keys+63)/64)
	}
	l.Prefix += keyMarker + runID + ":"
	l.ttl = min(keyTTL+l.WarmUp+l.Duration, maxTTL)
}

// keySet is a concurrent bitmap of key IDs.
type keySet []atomic.Uint64

func (s keySet) add(id uint64) {
	if !s.has(id) { // Read first, to avoid invalidating the cache line
		s[id/64].Or(1 << (id % 64))
	}
}

func (s keySet) has(id uint64) bool { return s[id/64].Load()&(1<<(id%64)) != 0 }

// deleteKeys deletes every key that the run tried to set. It does so at each endpoint, because
// endpoints may be independent servers.
func (l *Workload) deleteKeys() (firstErr error) {
	for _, endpoint := range l.Endpoints {
		if err := l.deleteAt(endpoint); err != nil && firstErr == nil {
			firstErr = fmt.Errorf(
				"failed to delete the benchmark's keys at %s: %w; keys that start with %s expire in %.0f hours",
				endpoint, err, l.Prefix, l.ttl.Hours())
		}
	}
	return firstErr
}

func (l *Workload) deleteAt(endpoint string) error {
	conns := uint64(min(cleanupConns, l.Connections))
	errs := make([]error, conns)
	wait.ForEachIndex(len(errs), cleanupConns, func(i int) {
		d := deleter{workload: l, endpoint: endpoint}
		defer d.close()
		part, keys := uint64(i), uint64(l.Keys)
		errs[i] = d.deleteRange(part*keys/conns, (part+1)*keys/conns)
	})
	return cmp.Or(errs...)
}

// deleter deletes keys over one connection, which it opens on first use.
type deleter struct {
	workload *Workload
	endpoint string
	conn     net.Conn
	replies  *bufio.Reader
}

func (d *deleter) close() {
	if d.conn != nil {
		_ = d.conn.Close()
		d.conn = nil
	}
}

// deleteRange deletes the written keys with IDs in [id, end).
func (d *deleter) deleteRange(id, end uint64) error {
	l, depth := d.workload, preloadDepth
	if l.TLS != nil {
		depth = preloadDepthTLS
	}
	digits := len(strconv.Itoa(l.Keys - 1))
	for id < end {
		var burst []byte
		n := 0
		for ; id < end && n < depth; id++ {
			if l.written.has(id) {
				burst = fmt.Appendf(burst, "delete %s%0*d\r\n", l.Prefix, digits, id)
				n++
			}
		}
		for attempt := 1; n > 0; attempt++ {
			err := d.sendDeletes(burst, n)
			if err == nil {
				break
			}
			d.close() // The next attempt uses a new connection
			if attempt == cleanupAttempts {
				return err
			}
		}
	}
	return nil
}

// sendDeletes sends a burst of n deletes, and reads their replies.
func (d *deleter) sendDeletes(burst []byte, n int) error {
	if d.conn == nil {
		conn, err := d.workload.dial(context.Background(), d.endpoint, d.workload.Timeout)
		if err != nil {
			return err
		}
		d.conn, d.replies = conn, bufio.NewReader(conn)
	}
	if err := d.conn.SetWriteDeadline(time.Now().Add(d.workload.Timeout)); err != nil {
		return err
	}
	if _, err := d.conn.Write(burst); err != nil {
		return err
	}
	for range n {
		if err := d.conn.SetReadDeadline(time.Now().Add(d.workload.Timeout)); err != nil {
			return err
		}
		line, err := d.replies.ReadSlice('\n')
		if err != nil {
			return err
		}
		if reply := string(line); reply != "DELETED\r\n" && reply != "NOT_FOUND\r\n" {
			return unexpectedReplyError("DELETED", line)
		}
	}
	return nil
}
