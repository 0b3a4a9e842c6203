package workload

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/e2e/internal/acked"
	"unkai/e2e/internal/harness"
)

// pipelines is a load of pipelined writes on a standalone server. A test runs it until the server
// crashes or stops, restarts the server, and then checks its data.
//
// Each writer has its own keys, and all writers share the counters. Watchers read the writers' keys,
// so that the checker also detects the loss of a write that was visible but not acknowledged.
type pipelines struct {
	Graceful bool // The server will shut down gracefully, so it must truncate no reply

	keys     [][]*watchedKey // Indexed by writer
	counters []*sharedCounter
	replies  atomic.Int64 // To all writers
}

// watchedKey is a key whose CAS uniques are checked too.
type watchedKey struct {
	*acked.Key

	mu      sync.Mutex
	uniques map[string]*acked.Write // The write that was read with each CAS unique
}

type sharedCounter struct {
	acked.Counter
	key string
}

const (
	numWriters    = 12
	numWatchers   = 2
	keysPerWriter = 40
	numCounters   = 3
)

// NewPipelines creates the load and initializes its counters on the server.
func NewPipelines(t testing.TB, p *harness.Process) *pipelines {
	t.Helper()
	l := new(pipelines)
	for i := range numWriters {
		var keys []*watchedKey
		for j := range keysPerWriter {
			keys = append(keys, &watchedKey{Key: acked.NewKey(fmt.Sprintf("w%d-%d", i, j)), uniques: map[string]*acked.Write{}})
		}
		l.keys = append(l.keys, keys)
	}
	conn := harness.Connect(t, p)
	for i := range numCounters {
		c := &sharedCounter{key: fmt.Sprintf("counter-%d", i)}
		l.counters = append(l.counters, c)
		conn.ExpectReply(t, "set "+c.key+" 0 0 1\r\n0\r\n", "STORED")
	}
	return l
}

// CountReplies returns the number of replies that the writers have received in all runs.
func (l *pipelines) CountReplies() int64 { return l.replies.Load() }

// RunUntil runs the load until the server has sent numReplies more replies. It then calls
// stop, and returns when all clients have disconnected.
func (l *pipelines) RunUntil(t testing.TB, p *harness.Process, seed uint64, numReplies int64, stop func()) {
	t.Helper()
	target := l.replies.Load() + numReplies
	done := make(chan error, 1)
	go func() { done <- l.run(p, seed) }()
	harness.Eventually(t, "the server has sent enough replies", func() error {
		select {
		case err := <-done:
			t.Fatalf("the load ended early: %v", err)
		default:
		}
		if l.replies.Load() < target {
			return harness.ErrNotYet
		}
		return nil
	})
	stop()
	select {
	case err := <-done:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(2 * harness.WaitTimeout):
		t.Fatal("clients are still waiting for a stopped server")
	}
}

// run runs writers and watchers until the server closes the connections or one of them gets a
// wrong reply. It returns the wrong replies as an error.
func (l *pipelines) run(p *harness.Process, seed uint64) error {
	var conns []*harness.Conn
	for range numWriters + numWatchers {
		conn, err := harness.Dial(p)
		if err != nil {
			return err
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	errs := make(chan error, len(conns))
	for i, conn := range conns {
		go func() {
			r := harness.NewRand(seed, i)
			if i < numWriters {
				errs <- l.runWriter(conn, r, l.keys[i])
			} else {
				errs <- l.runWatcher(conn, r)
			}
		}()
	}
	var failures error
	for range conns {
		if err := <-errs; !l.isExpectedEnd(err) {
			failures = errors.Join(failures, err)
			for _, conn := range conns {
				conn.Close()
			}
		}
	}
	return failures
}

// isExpectedEnd reports whether the end of the server explains a client's error.
func (l *pipelines) isExpectedEnd(err error) bool {
	if errors.Is(err, errTruncatedReply) {
		return !l.Graceful
	}
	return harness.IsConnClosed(err)
}

// errTruncatedReply reports that a connection closed in the middle of a reply. Only a killed server
// may cause it.
var errTruncatedReply = errors.New("truncated reply")

// classifyReadError returns errTruncatedReply if the connection closed within a reply, else err.
func classifyReadError(reply harness.Reply, err error) error {
	closedAfterStart := reply.Line != "" && harness.IsConnClosed(err)
	if closedAfterStart || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w after %.80q", errTruncatedReply, reply.Line)
	}
	return err
}

// runWriter pipelines batches of writes and records which are acknowledged.
func (l *pipelines) runWriter(conn *harness.Conn, r *rand.Rand, keys []*watchedKey) error {
	for {
		var batch []byte
		var handlers []replyHandler // One per request, in order
		for range 1 + r.IntN(8) {
			request, handler := l.startRandomWrite(r, keys[r.IntN(len(keys))])
			batch = append(batch, request...)
			handlers = append(handlers, handler)
		}
		if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
			return err
		}
		// Even if the write fails, read the replies that have already arrived.
		_, writeErr := conn.Write(batch)
		for _, handle := range handlers {
			reply, err := conn.ReadReply()
			if err != nil {
				return classifyReadError(reply, err)
			}
			if err := handle(reply.Line); err != nil {
				return err
			}
			l.replies.Add(1)
		}
		if writeErr != nil {
			return writeErr
		}
	}
}

// replyHandler records the reply to a write, or returns an error if the reply is wrong.
type replyHandler func(line string) error

// startRandomWrite returns a request that sets or deletes the key, or increments a counter.
func (l *pipelines) startRandomWrite(r *rand.Rand, k *watchedKey) (request string, handler replyHandler) {
	switch r.IntN(10) {
	case 0, 1:
		return "delete " + k.Name() + "\r\n", k.expectAck(k.StartDelete(), "DELETED", "NOT_FOUND")
	case 2:
		c := l.counters[r.IntN(len(l.counters))]
		c.StartIncrement()
		return "incr " + c.key + " 1\r\n", func(line string) error {
			c.Acknowledge()
			_, err := strconv.ParseUint(line, 10, 64)
			return err
		}
	case 3, 4, 5:
		w, value := k.StartSet(randomPadding(r))
		return fmt.Sprintf("ms %s %d\r\n%s\r\n", k.Name(), len(value), value), k.expectAck(w, "HD")
	default:
		w, value := k.StartSet(randomPadding(r))
		return fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", k.Name(), len(value), value), k.expectAck(w, "STORED")
	}
}

// randomPadding returns the binary part of a value. Most are small, and a few span many packets.
func randomPadding(r *rand.Rand) []byte {
	size := r.IntN(300)
	switch r.IntN(200) {
	case 0:
		size = 300_000
	case 1, 2, 3, 4, 5:
		size = 20_000
	}
	padding, step := make([]byte, size), r.IntN(256)
	for i := range padding {
		padding[i] = byte(i * step)
	}
	return padding
}

// expectAck returns the handler of a write whose reply must be one of acks.
func (k *watchedKey) expectAck(w *acked.Write, acks ...string) replyHandler {
	return func(line string) error {
		if !slices.Contains(acks, line) {
			return fmt.Errorf("write of %s: unexpected reply %q", k.Name(), line)
		}
		w.Acknowledge()
		return nil
	}
}

// runWatcher reads random keys and checks the values that it finds.
func (l *pipelines) runWatcher(conn *harness.Conn, r *rand.Rand) error {
	for {
		keys := l.keys[r.IntN(len(l.keys))]
		k := keys[r.IntN(len(keys))]
		if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
			return err
		}
		read := k.StartRead()
		if _, err := fmt.Fprintf(conn, "gets %s\r\n", k.Name()); err != nil {
			return err
		}
		for {
			reply, err := conn.ReadReply()
			if err != nil {
				return classifyReadError(reply, err)
			}
			if reply.Line == "END" {
				break
			}
			if err := k.checkValue(read, reply); err != nil {
				return err
			}
		}
	}
}

// checkValue checks one VALUE reply to gets. No two writes may have the same CAS unique.
func (k *watchedKey) checkValue(read acked.Read, reply harness.Reply) error {
	fields := strings.Fields(reply.Line)
	if len(fields) != 5 || fields[1] != k.Name() {
		return fmt.Errorf("gets %s: unexpected reply %q", k.Name(), reply.Line)
	}
	w, err := read.CheckValue(bytes.TrimSuffix(reply.Value, []byte("\r\n")))
	if err != nil {
		return err
	}
	unique := fields[4]
	k.mu.Lock()
	defer k.mu.Unlock()
	if before, ok := k.uniques[unique]; ok && before != w {
		return fmt.Errorf("%s had the unique %s with %v and now with %v", k.Name(), unique, before, w)
	}
	k.uniques[unique] = w
	return nil
}

// CheckServer checks all keys, the counters and the item count of a restarted server.
func (l *pipelines) CheckServer(t testing.TB, p *harness.Process) {
	t.Helper()
	const maxReported = 10
	conn := harness.Connect(t, p)
	items, numWrong := 0, 0
	for _, k := range slices.Concat(l.keys...) {
		found, err := k.checkAfterRestart(conn)
		switch {
		case err != nil:
			numWrong++
			if numWrong <= maxReported {
				t.Error(err)
			}
		case found:
			items++
		}
	}
	if numWrong > 0 {
		t.Errorf("%d keys are wrong", numWrong)
	}
	for _, c := range l.counters {
		_, value, _ := strings.Cut(conn.MustRequest(t, "get "+c.key+"\r\n"), "\n")
		value, _, _ = strings.Cut(value, "\n")
		n, err := strconv.ParseInt(strings.TrimSpace(value), 10, 64)
		if err != nil {
			t.Errorf("%s is %q", c.key, value)
			continue
		}
		items++
		if err := c.CheckFinal(n); err != nil {
			t.Errorf("%s: %v", c.key, err)
		}
	}
	if got := conn.ReadStat(t, "curr_items"); got != strconv.Itoa(items) {
		t.Errorf("curr_items is %s, want %d", got, items)
	}
}

// checkAfterRestart reads and checks the key. The result decides the writes that were in flight.
func (k *watchedKey) checkAfterRestart(conn *harness.Conn) (found bool, err error) {
	defer k.RejectInFlight()
	read := k.StartRead()
	replies, err := conn.RoundTrip([]byte("gets " + k.Name() + "\r\n"))
	switch {
	case err != nil:
		return false, err
	case len(replies) == 2:
		return true, k.checkValue(read, replies[0])
	case len(replies) == 1 && replies[0].Line == "END":
		return false, read.CheckMiss()
	}
	return false, fmt.Errorf("gets %s: unexpected reply %.80q", k.Name(), replies)
}
