package lincheck

import (
	"bufio"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
)

// LockWorkload increments a counter under a lock on another key. Clients pipeline the acquisition with
// the read, and the write with the release. Each holder must read what the previous one wrote. The
// methods are safe for concurrent use.
//
// The workload detects a server that reorders pipelined requests for different keys, which would lose updates.
type LockWorkload struct {
	// Prefix starts every key.
	Prefix string

	mu       sync.Mutex
	counters []*lockedCounter // The last one is in use. mu also guards their mutable fields
}

// lockedCounter is one pair of keys. Another pair replaces it after a failure, because the lock may
// stay taken, and after updatesPerCounter updates, so that the keys get other coordinators.
type lockedCounter struct {
	key, lock string
	want      int // What the next holder must read
	isRetired bool
	// isUncertain means that a write has failed, which explains any value.
	isUncertain bool
	violation   error
}

// updatesPerCounter limits the updates of one counter, so that the workload reaches other coordinators.
const updatesPerCounter = 50

func (w *LockWorkload) pickCounter() *lockedCounter {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := len(w.counters); n == 0 || w.counters[n-1].isRetired {
		w.counters = append(w.counters, &lockedCounter{
			key:  fmt.Sprint(w.Prefix, "count", n),
			lock: fmt.Sprint(w.Prefix, "lock", n),
		})
	}
	return w.counters[len(w.counters)-1]
}

// TryUpdate makes one attempt on a memcached connection, and reports whether it got the lock. After an
// error the caller must close the connection.
func (w *LockWorkload) TryUpdate(conn io.ReadWriter) (acquired bool, err error) {
	c, replies := w.pickCounter(), bufio.NewReader(conn)
	acquired, count, err := c.acquireAndRead(conn, replies)
	if acquired {
		w.recordRead(c, count)
		err = c.writeAndRelease(conn, replies, count+1)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil || c.want >= updatesPerCounter {
		c.isRetired = true
	}
	if acquired && err != nil {
		c.isUncertain = true
	}
	return acquired, err
}

func (w *LockWorkload) recordRead(c *lockedCounter, count int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if count != c.want && c.violation == nil {
		c.violation = fmt.Errorf("the holder of %s read %d from %s, but the previous holder wrote %d",
			c.lock, count, c.key, c.want)
	}
	c.want = count + 1
}

func (c *lockedCounter) acquireAndRead(conn io.Writer, replies *bufio.Reader) (acquired bool, count int, err error) {
	if _, err := fmt.Fprintf(conn, "add %s 0 0 1\r\nx\r\nmg %s v\r\n", c.lock, c.key); err != nil {
		return false, 0, err
	}
	added, err := readReply(replies, "STORED", "NOT_STORED")
	if err != nil {
		return false, 0, err
	}
	line, err := readReply(replies, "EN", "VA ")
	if err == nil && line != "EN" {
		if line, err = readReply(replies, ""); err == nil {
			count, err = strconv.Atoi(line)
		}
	}
	return added == "STORED" && err == nil, count, err
}

func (c *lockedCounter) writeAndRelease(conn io.Writer, replies *bufio.Reader, count int) error {
	value := strconv.Itoa(count)
	_, err := fmt.Fprintf(conn, "set %s 0 0 %d\r\n%s\r\ndelete %s\r\n", c.key, len(value), value, c.lock)
	if err == nil {
		_, err = readReply(replies, "STORED")
	}
	if err == nil {
		_, err = readReply(replies, "DELETED")
	}
	return err
}

// readReply reads a line that has one of the prefixes.
func readReply(replies *bufio.Reader, prefixes ...string) (string, error) {
	b, err := replies.ReadSlice('\n')
	if err != nil {
		return "", err
	}
	line := strings.TrimSpace(string(b))
	for _, prefix := range prefixes {
		if strings.HasPrefix(line, prefix) {
			return line, nil
		}
	}
	return "", fmt.Errorf("the server replied %q", line)
}

// Check returns the first lost update, or nil. All calls of TryUpdate must have returned.
func (w *LockWorkload) Check() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.counters {
		if c.violation != nil && !c.isUncertain {
			return c.violation
		}
	}
	return nil
}

// Keys returns the keys that the workload may have written.
func (w *LockWorkload) Keys() (keys []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.counters {
		keys = append(keys, c.key, c.lock)
	}
	return keys
}
