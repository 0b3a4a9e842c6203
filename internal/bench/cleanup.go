package bench

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// keyMarker follows Load.Prefix in every key of a load on a shared server.
	keyMarker = "unkai-bench-"
	// keyTTL is how long keys outlive the load if nothing deletes them.
	keyTTL = 24 * time.Hour
	// maxTTL is the longest relative expiration time of the memcached protocol.
	maxTTL = 30 * 24 * time.Hour

	cleanupConns = 16 // per endpoint
	cleanupTries = 3  // per batch
)

// isolate moves the keys of a load on a shared server away from those of applications.
func (l *Workload) isolate() {
	run := fmt.Sprintf("%08x", rand.Uint32())
	if l.KeepKeys {
		run = "kept"
	} else {
		l.written = make(keySet, (l.Keys+63)/64)
	}
	l.Prefix += keyMarker + run + ":"
	l.ttl = min(keyTTL+l.WarmUp+l.Duration, maxTTL)
}

// keySet is a concurrent bitmap of key IDs.
type keySet []atomic.Uint64

func (s keySet) add(id uint64) {
	if !s.has(id) { // a read keeps the cache line shared
		s[id/64].Or(1 << (id % 64))
	}
}

func (s keySet) has(id uint64) bool { return s[id/64].Load()&(1<<(id%64)) != 0 }

// deleteKeys deletes every key that the load has tried to set. It does so at each endpoint,
// because endpoints may be independent servers.
func (l *Workload) deleteKeys() (first error) {
	for _, endpoint := range l.Endpoints {
		if err := l.deleteAt(endpoint); err != nil && first == nil {
			first = fmt.Errorf("failed to delete the benchmark's keys at %s: %w; keys that start with %s expire in %.0f hours", endpoint, err, l.Prefix, l.ttl.Hours())
		}
	}
	return first
}

func (l *Workload) deleteAt(endpoint string) error {
	conns := uint64(min(cleanupConns, l.Connections))
	errs := make([]error, conns)
	var all sync.WaitGroup
	for i := range conns {
		all.Go(func() {
			d := deleter{load: l, endpoint: endpoint}
			defer d.close()
			errs[i] = d.deleteRange(i*uint64(l.Keys)/conns, (i+1)*uint64(l.Keys)/conns)
		})
	}
	all.Wait()
	return cmp.Or(errs...)
}

// deleter deletes keys over one connection, which it opens when it has something to send.
type deleter struct {
	load     *Workload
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
	l, depth := d.load, preloadDepth
	if l.TLS != nil {
		depth = preloadTLS
	}
	digits := len(strconv.Itoa(l.Keys - 1))
	for id < end {
		var batch []byte
		n := 0
		for ; id < end && n < depth; id++ {
			if l.written.has(id) {
				batch = fmt.Appendf(batch, "delete %s%0*d\r\n", l.Prefix, digits, id)
				n++
			}
		}
		for try := 1; n > 0; try++ {
			err := d.send(batch, n)
			if err == nil {
				break
			}
			if d.close(); try == cleanupTries {
				return err
			}
		}
	}
	return nil
}

// send sends n delete commands and checks their replies.
func (d *deleter) send(batch []byte, n int) error {
	if d.conn == nil {
		conn, err := d.load.dial(context.Background(), d.endpoint, d.load.Timeout)
		if err != nil {
			return err
		}
		d.conn, d.replies = conn, bufio.NewReader(conn)
	}
	if err := d.conn.SetWriteDeadline(time.Now().Add(d.load.Timeout)); err != nil {
		return err
	}
	if _, err := d.conn.Write(batch); err != nil {
		return err
	}
	for range n {
		if err := d.conn.SetReadDeadline(time.Now().Add(d.load.Timeout)); err != nil {
			return err
		}
		line, err := d.replies.ReadSlice('\n')
		if err != nil {
			return err
		}
		if reply := string(line); reply != "DELETED\r\n" && reply != "NOT_FOUND\r\n" {
			return unexpected("DELETED", line)
		}
	}
	return nil
}
