package e2e

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// keyProber alternately writes and reads one key through one node. It is the only writer, so the
// key must hold the last value that was read or acknowledged, or a write that is in doubt.
type keyProber struct {
	node     int
	key      string
	replicas []int // The key's replicas, coordinator first
	conn     *rawConn
	process  *process

	lastWrite int   // Sequence number of the last write sent
	current   int   // Last write that was read or acknowledged
	inDoubt   []int // Writes that may still take effect

	mu        sync.Mutex
	results   []probeResult
	violation error // A read that violated linearizability
}

// probeResult is the outcome of one operation of a keyProber.
type probeResult struct {
	start   time.Time
	latency time.Duration
	isWrite bool
	err     error
}

// probeInterval is the pause between a keyProber's operations.
const probeInterval = 200 * time.Millisecond

// run sends operations until stop is closed.
func (prober *keyProber) run(stop <-chan struct{}) {
	defer prober.disconnect()
	for i := 0; ; i++ {
		begun := time.Now()
		var err error
		if i%2 == 0 {
			err = prober.writeNext()
		} else {
			err = prober.readKey()
		}
		prober.mu.Lock()
		prober.results = append(prober.results, probeResult{begun, time.Since(begun), i%2 == 0, err})
		prober.mu.Unlock()
		select {
		case <-stop:
			return
		case <-time.After(probeInterval):
		}
	}
}

func (prober *keyProber) disconnect() {
	if prober.conn != nil {
		prober.conn.Close()
		prober.conn = nil
	}
}

// writeNext writes the next sequence number. A write that definitely failed must never be read.
func (prober *keyProber) writeNext() error {
	prober.lastWrite++
	u, sent, err := prober.sendRequest(fmt.Sprintf("ms %s %d\r\n%d\r\n", prober.key, len(strconv.Itoa(prober.lastWrite)), prober.lastWrite))
	switch {
	case err == nil && u.line == "HD":
		prober.setCurrent(prober.lastWrite)
	case err == nil && strings.HasPrefix(u.line, "SERVER_ERROR not applied"), !sent:
	default:
		prober.inDoubt = append(prober.inDoubt, prober.lastWrite)
	}
	if err == nil && u.line != "HD" {
		err = fmt.Errorf("write: %s", u.line)
	}
	return err
}

func (prober *keyProber) readKey() error {
	u, _, err := prober.sendRequest(prober.readRequest())
	if err != nil {
		return err
	}
	if strings.HasPrefix(u.line, "SERVER_ERROR") { // Some nodes reply instead of closing the connection
		return fmt.Errorf("read: %s", u.line)
	}
	return prober.checkRead(u.String())
}

func (prober *keyProber) readRequest() string { return "mg " + prober.key + " v\r\n" }

// checkRead validates the result of a read. After a write is observed, in-doubt writes may still
// take effect, but an earlier value must not return.
func (prober *keyProber) checkRead(reply string) error {
	n, err := 0, error(nil)
	if reply != "EN" {
		_, value, _ := strings.Cut(reply, "\n")
		n, err = strconv.Atoi(value)
	}
	if err != nil || n != prober.current && !slices.Contains(prober.inDoubt, n) {
		err := fmt.Errorf("%s at node %d: got %q, want write %d or one of the in-doubt writes %v", prober.key, prober.node+1, reply, prober.current, prober.inDoubt)
		prober.mu.Lock()
		prober.violation = err
		prober.mu.Unlock()
		return err
	}
	prober.setCurrent(n)
	return nil
}

func (prober *keyProber) setCurrent(n int) {
	prober.current = n
	prober.inDoubt = slices.DeleteFunc(prober.inDoubt, func(d int) bool { return d == n })
}

// sendRequest sends a request and reads its reply. sent reports whether the request may have
// reached the node.
func (prober *keyProber) sendRequest(request string) (u textReply, sent bool, err error) {
	if prober.conn == nil {
		conn, err := dial(prober.process)
		if err != nil {
			return u, false, err
		}
		prober.conn = conn
	}
	if err = prober.conn.SetDeadline(time.Now().Add(waitTimeout)); err == nil {
		_, err = prober.conn.Write([]byte(request))
	}
	if err == nil {
		u, err = prober.conn.readReply()
	}
	if err != nil {
		prober.disconnect()
	}
	return u, true, err
}

// resultsBetween returns the results of the operations that started in [from, until).
func (prober *keyProber) resultsBetween(from, until time.Time) (out []probeResult) {
	prober.mu.Lock()
	defer prober.mu.Unlock()
	for _, r := range prober.results {
		if !r.start.Before(from) && r.start.Before(until) {
			out = append(out, r)
		}
	}
	return out
}

func (prober *keyProber) lastViolation() error {
	prober.mu.Lock()
	defer prober.mu.Unlock()
	return prober.violation
}
