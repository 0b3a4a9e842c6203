package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// ledger runs a workload and records what a single server acknowledges, so that a test can check
// the server's data after a crash or restart.
//
// Each key has one writer, so it must hold the last acknowledged write or one that was in flight.
// Watchers read the writers' keys, and a version that they saw must never be rolled back. All
// writers share the counters, which must lie between the acknowledged and the sent increments.
type ledger struct {
	keys     [][]*ledgerKey // Indexed by writer
	counters []*counter
	acked    atomic.Int64 // Total number of replies
	graceful bool         // The server will shut down gracefully
}

// ledgerKey holds the possible states of one key.
type ledgerKey struct {
	key     string
	version int        // Newest write sent
	acked   keyState   // Newest write acknowledged
	pending []keyState // Later writes that are in flight
	seen    atomic.Int64

	mu      sync.Mutex
	uniques map[string]int // Version that was read with each CAS unique
}

// keyState is the state of a key after the write with that version.
type keyState struct {
	version int
	present bool
}

type counter struct {
	key         string
	acked, sent atomic.Int64
}

const (
	ledgerWriters  = 12
	ledgerWatchers = 2
	ledgerKeys     = 40 // Per writer
	ledgerCounters = 3
)

// newLedger creates a ledger and initializes its counters on the server.
func newLedger(t testing.TB, p *process) *ledger {
	t.Helper()
	l := new(ledger)
	for i := range ledgerWriters {
		var keys []*ledgerKey
		for j := range ledgerKeys {
			keys = append(keys, &ledgerKey{key: fmt.Sprintf("w%d-%d", i, j), uniques: map[string]int{}})
		}
		l.keys = append(l.keys, keys)
	}
	conn := connect(t, p)
	for i := range ledgerCounters {
		c := &counter{key: fmt.Sprintf("counter-%d", i)}
		l.counters = append(l.counters, c)
		conn.expectReply(t, "set "+c.key+" 0 0 1\r\n0\r\n", "STORED")
	}
	return l
}

// valueForVersion returns the deterministic value that the write of a version stores.
func (c *ledgerKey) valueForVersion(version int) []byte {
	h := fnv.New64a()
	h.Write(fmt.Append(nil, c.key, version))
	r := rand.New(rand.NewPCG(h.Sum64(), 0))
	n := r.IntN(300)
	switch r.IntN(200) {
	case 0:
		n = 300_000
	case 1, 2, 3, 4, 5:
		n = 20_000
	}
	b := fmt.Appendf(nil, "%s/%d/", c.key, version)
	for i := range n {
		b = append(b, byte(i*version))
	}
	return b
}

// parseVersion returns the version of a value, or an error if the value is corrupt.
func (c *ledgerKey) parseVersion(value []byte) (int, error) {
	f := strings.SplitN(string(value), "/", 3)
	if len(f) == 3 && f[0] == c.key {
		if v, err := strconv.Atoi(f[1]); err == nil && bytes.Equal(value, c.valueForVersion(v)) {
			return v, nil
		}
	}
	return 0, fmt.Errorf("%s has a value that was never written: %.80q", c.key, value)
}

// checkValue validates one VALUE reply to gets and returns its version.
func (c *ledgerKey) checkValue(u textReply) (int, error) {
	version, err := c.parseVersion(bytes.TrimSuffix(u.value, []byte("\r\n")))
	if err != nil {
		return 0, err
	}
	f := strings.Fields(u.line)
	if len(f) != 5 || f[1] != c.key {
		return 0, fmt.Errorf("gets %s: unexpected reply %q", c.key, u.line)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if before, ok := c.uniques[f[4]]; ok && before != version {
		return 0, fmt.Errorf("%s had the unique %s with write %d and now with write %d", c.key, f[4], before, version)
	}
	c.uniques[f[4]] = version
	return version, nil
}

// runLoad runs writers and watchers until the server closes the connections or one of them gets a
// wrong reply. It returns the wrong replies as an error.
func (l *ledger) runLoad(p *process, seed uint64) error {
	var conns []*rawConn
	for range ledgerWriters + ledgerWatchers {
		conn, err := dial(p)
		if err != nil {
			return err
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	errs := make(chan error, len(conns))
	for i, conn := range conns {
		go func() {
			r := newRand(seed, i)
			if i < ledgerWriters {
				errs <- l.runWriter(conn, r, l.keys[i])
			} else {
				errs <- l.runWatcher(conn, r)
			}
		}()
	}
	var failures error
	for range conns {
		if err := <-errs; !isConnClosed(err) || l.graceful && errors.Is(err, errTruncatedReply) {
			failures = errors.Join(failures, err)
			for _, conn := range conns {
				conn.Close()
			}
		}
	}
	return failures
}

func isConnClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, errTruncatedReply)
}

// errTruncatedReply reports that a connection closed in the middle of a reply. Only a killed server
// may cause it.
var errTruncatedReply = errors.New("truncated reply")

// classifyReadError returns errTruncatedReply if the connection closed within a reply, else err.
func classifyReadError(u textReply, err error) error {
	if u.line != "" && isConnClosed(err) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w after %.80q", errTruncatedReply, u.line)
	}
	return err
}

// runWriter pipelines batches of writes and records which are acknowledged.
func (l *ledger) runWriter(conn *rawConn, r *rand.Rand, keys []*ledgerKey) error {
	for {
		var request []byte
		var handlers []func(textReply) error // One per request, in order
		for range 1 + r.IntN(8) {
			c := keys[r.IntN(len(keys))]
			switch r.IntN(10) {
			case 0, 1:
				request = fmt.Appendf(request, "delete %s\r\n", c.key)
				handlers = append(handlers, c.startWrite(false, "DELETED", "NOT_FOUND"))
			case 2:
				k := l.counters[r.IntN(len(l.counters))]
				k.sent.Add(1)
				request = fmt.Appendf(request, "incr %s 1\r\n", k.key)
				handlers = append(handlers, func(u textReply) error {
					k.acked.Add(1)
					_, err := strconv.ParseUint(u.line, 10, 64)
					return err
				})
			case 3, 4, 5:
				v := c.valueForVersion(c.version + 1)
				request = fmt.Appendf(request, "ms %s %d\r\n%s\r\n", c.key, len(v), v)
				handlers = append(handlers, c.startWrite(true, "HD"))
			default:
				v := c.valueForVersion(c.version + 1)
				request = fmt.Appendf(request, "set %s 0 0 %d\r\n%s\r\n", c.key, len(v), v)
				handlers = append(handlers, c.startWrite(true, "STORED"))
			}
		}
		if err := conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
			return err
		}
		// Even if the write fails, read the replies that have already arrived.
		_, writeErr := conn.Write(request)
		for _, handle := range handlers {
			u, err := conn.readReply()
			if err != nil {
				return classifyReadError(u, err)
			}
			if err := handle(u); err != nil {
				return err
			}
			l.acked.Add(1)
		}
		if writeErr != nil {
			return writeErr
		}
	}
}

// startWrite records a write as pending and returns the handler for its reply, which must be one of
// replies.
func (c *ledgerKey) startWrite(present bool, replies ...string) func(textReply) error {
	c.version++
	c.pending = append(c.pending, keyState{c.version, present})
	return func(u textReply) error {
		for _, reply := range replies {
			if u.line == reply {
				c.acked, c.pending = c.pending[0], c.pending[1:]
				return nil
			}
		}
		return fmt.Errorf("write of %s: unexpected reply %q", c.key, u.line)
	}
}

// runWatcher reads random keys and checks that their versions never decrease.
func (l *ledger) runWatcher(conn *rawConn, r *rand.Rand) error {
	for {
		keys := l.keys[r.IntN(len(l.keys))]
		c := keys[r.IntN(len(keys))]
		if err := conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
			return err
		}
		before := c.seen.Load() // Load before the request, because another watcher may advance it
		if _, err := fmt.Fprintf(conn, "gets %s\r\n", c.key); err != nil {
			return err
		}
		for {
			u, err := conn.readReply()
			if err != nil {
				return classifyReadError(u, err)
			}
			if u.line == "END" {
				break
			}
			version, err := c.checkValue(u)
			if err != nil {
				return err
			}
			if int64(version) < before {
				return fmt.Errorf("%s went back from write %d to %d", c.key, before, version)
			}
			for seen := c.seen.Load(); int64(version) > seen && !c.seen.CompareAndSwap(seen, int64(version)); seen = c.seen.Load() {
			}
		}
	}
}

// checkServer compares the server's data with the ledger, and adopts that data as the new baseline.
func (l *ledger) checkServer(t testing.TB, p *process) {
	t.Helper()
	conn := connect(t, p)
	items, numWrong := 0, 0
	for _, keys := range l.keys {
		for _, c := range keys {
			found, err := c.readState(conn)
			if err != nil {
				// Report only the first few errors.
				if numWrong++; numWrong <= 10 {
					t.Error(err)
				}
				continue
			}
			if found.present {
				items++
			}
			c.acked, c.pending = found, nil
		}
	}
	if numWrong > 0 {
		t.Errorf("%d keys are wrong", numWrong)
	}
	for _, c := range l.counters {
		_, value, _ := strings.Cut(conn.mustRequest(t, "get "+c.key+"\r\n"), "\n")
		value, _, _ = strings.Cut(value, "\n")
		n, err := strconv.ParseInt(strings.TrimSpace(value), 10, 64)
		if err != nil {
			t.Errorf("%s is %q", c.key, value)
			continue
		}
		items++
		if n < c.acked.Load() || n > c.sent.Load() {
			t.Errorf("%s is %d, but %d were acknowledged of %d", c.key, n, c.acked.Load(), c.sent.Load())
		}
		c.acked.Store(n)
		c.sent.Store(n)
	}
	if got := conn.readStat(t, "curr_items"); got != strconv.Itoa(items) {
		t.Errorf("curr_items is %s, want %d", got, items)
	}
}

// readState reads the key and returns which of its possible states it is in.
func (c *ledgerKey) readState(conn *rawConn) (keyState, error) {
	replies, err := conn.roundTrip([]byte("gets " + c.key + "\r\n"))
	if err != nil {
		return keyState{}, err
	}
	version := 0
	if len(replies) == 2 {
		if version, err = c.checkValue(replies[0]); err != nil {
			return keyState{}, err
		}
	} else if len(replies) != 1 || replies[0].line != "END" {
		return keyState{}, fmt.Errorf("gets %s: unexpected reply %.80q", c.key, replies)
	}
	possible := append([]keyState{c.acked}, c.pending...)
	for _, s := range possible {
		if s.present != (version > 0) || s.present && s.version != version {
			continue
		}
		if s.version >= int(c.seen.Load()) {
			return s, nil
		}
	}
	return keyState{}, fmt.Errorf("%s is at write %d (0: absent); acknowledged %v, in flight %v, seen by watchers %d",
		c.key, version, c.acked, c.pending, c.seen.Load())
}
