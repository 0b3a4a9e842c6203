package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// durabilityChecker writes, deletes and reads keys through all nodes of a cluster. Each key has one
// writer, which tracks the last acknowledged state and the changes in doubt. Reading any other
// state means that a write was lost or a deleted key reappeared.
type durabilityChecker struct {
	cluster *cluster
	workers [][]*trackedKey
	acked   atomic.Int64
	latency latencyMonitor
	stop    chan struct{}
	wg      sync.WaitGroup

	mu        sync.Mutex
	violation error // First read of an impossible state
	lastErr   error
}

// trackedKey holds the possible states of one key. A state is the sequence number of a write, or 0
// if the key is absent.
type trackedKey struct {
	key     string
	writes  int
	current int
	inDoubt []int
}

const (
	durabilityWorkers = 6
	keysPerWorker     = 60
)

func newDurabilityChecker(c *cluster) *durabilityChecker {
	k := &durabilityChecker{cluster: c}
	for i := range durabilityWorkers {
		var keys []*trackedKey
		for j := range keysPerWorker {
			keys = append(keys, &trackedKey{key: fmt.Sprintf("kept%d-%d", i, j)})
		}
		k.workers = append(k.workers, keys)
	}
	return k
}

// runDuring runs the workload against the given nodes until f returns.
func (k *durabilityChecker) runDuring(seed uint64, nodes []*member, f func()) {
	k.cluster.t.Helper()
	k.stop = make(chan struct{})
	var servers []*process // Copy only the addresses, because f may replace the processes
	for _, m := range nodes {
		servers = append(servers, &process{addr: m.addr})
	}
	for i, keys := range k.workers {
		k.wg.Go(func() { k.runWorker(newRand(seed, i), servers, keys) })
	}
	defer func() {
		close(k.stop)
		k.wg.Wait()
		if k.violation != nil {
			k.cluster.t.Fatal(k.violation)
		}
		k.latency.checkMaxLatency(k.cluster.t)
	}()
	f()
}

// awaitAcks waits until n more operations are acknowledged.
func (k *durabilityChecker) awaitAcks(n int64) {
	k.cluster.t.Helper()
	target := k.acked.Load() + n
	eventually(k.cluster.t, "operations are acknowledged", func() error {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.violation != nil {
			k.cluster.t.Fatal(k.violation)
		}
		if acked := k.acked.Load(); acked < target {
			return fmt.Errorf("%d are missing; last error: %w", target-acked, k.lastErr)
		}
		return nil
	})
}

// runWorker sends operations on keys to random servers until k.stop is closed.
func (k *durabilityChecker) runWorker(r *rand.Rand, servers []*process, keys []*trackedKey) {
	conns := make([]*rawConn, len(servers))
	defer func() {
		for _, conn := range conns {
			if conn != nil {
				conn.Close()
			}
		}
	}()
	for {
		select {
		case <-k.stop:
			return
		default:
		}
		node := r.IntN(len(servers))
		if conns[node] == nil {
			conns[node], _ = dial(servers[node]) // The node may be down
		}
		err := errNotYet
		if conns[node] != nil {
			c, startTime := keys[r.IntN(len(keys))], time.Now()
			err = c.runRandomOp(conns[node], r)
			k.latency.recordOp(c.key, startTime)
			if isConnClosed(err) {
				conns[node].Close()
				conns[node] = nil
			}
		}
		k.recordResult(err)
		if err != nil {
			pause(5 * time.Millisecond) // Back off while a node is down
		}
	}
}

func (k *durabilityChecker) recordResult(err error) {
	if err == nil {
		k.acked.Add(1)
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.lastErr = err; k.violation == nil && errors.Is(err, errImpossibleState) {
		k.violation = err
	}
}

// errImpossibleState reports that a read returned a state that the key cannot have.
var errImpossibleState = errors.New("an acknowledged write was lost or a deleted key reappeared")

// runRandomOp writes, deletes or reads the key.
func (c *trackedKey) runRandomOp(conn *rawConn, r *rand.Rand) error {
	request, state := "mg "+c.key+" v\r\n", -1
	switch r.IntN(6) {
	case 0, 1, 2:
		c.writes++
		state = c.writes
		value := fmt.Sprintf("%d %s", state, strings.Repeat("x", r.IntN(400)))
		request = fmt.Sprintf("ms %s %d\r\n%s\r\n", c.key, len(value), value)
	case 3, 4:
		request, state = "md "+c.key+"\r\n", 0
	}
	err := conn.SetDeadline(time.Now().Add(waitTimeout))
	if err == nil {
		_, err = conn.Write([]byte(request))
	}
	var u textReply
	if err == nil {
		u, err = conn.readReply()
	}
	if state < 0 {
		if err == nil {
			err = c.checkRead(u.String())
		}
		return err
	}
	switch {
	case err == nil && (u.line == "HD" || state == 0 && u.line == "NF"):
		c.setCurrent(state)
		return nil
	case err == nil && (strings.HasPrefix(u.line, "SERVER_ERROR not applied") || strings.HasPrefix(u.line, "SERVER_ERROR out of memory storing object")):
		return errors.New(u.line)
	}
	c.inDoubt = append(c.inDoubt, state)
	if err == nil {
		err = errors.New(u.line)
	}
	return err
}

// checkRead validates the result of a read. After a state is observed, in-doubt changes may still
// take effect, but an earlier state must not return.
func (c *trackedKey) checkRead(reply string) error {
	n := 0
	switch {
	case strings.HasPrefix(reply, "SERVER_ERROR"): // Some nodes reply instead of closing the connection
		return errors.New(reply)
	case reply != "EN":
		_, value, _ := strings.Cut(reply, "\n")
		number, _, _ := strings.Cut(value, " ")
		var err error
		if n, err = strconv.Atoi(number); err != nil {
			return fmt.Errorf("%s is %.80q: %w", c.key, reply, errImpossibleState)
		}
	}
	if n != c.current && !slices.Contains(c.inDoubt, n) {
		return fmt.Errorf("%s: got write %d (0: absent), want %d or one of the in-doubt writes %v: %w", c.key, n, c.current, c.inDoubt, errImpossibleState)
	}
	c.setCurrent(n)
	return nil
}

func (c *trackedKey) setCurrent(state int) {
	c.current = state
	// Remove only one entry, because all in-doubt deletes share the state 0.
	if i := slices.Index(c.inDoubt, state); i >= 0 {
		c.inDoubt = slices.Delete(c.inDoubt, i, i+1)
	}
}

// checkAllKeys reads every key through every node. The workload must be stopped.
func (k *durabilityChecker) checkAllKeys(nodes []*member) {
	t := k.cluster.t
	t.Helper()
	for i, m := range nodes {
		k.cluster.awaitReady(m)
		conn := connect(t, m.process)
		for _, keys := range k.workers {
			for _, c := range keys {
				mustSucceed(t, fmt.Sprintf("read %s at node %d", c.key, i+1), func() error {
					got, err := conn.tryRequest("mg " + c.key + " v\r\n")
					if err == nil {
						err = c.checkRead(got)
					}
					if errors.Is(err, errImpossibleState) {
						t.Fatalf("node %d: %v", i+1, err)
					}
					return err
				})
			}
		}
	}
}

// awaitReplicasEqual waits until every node reports a healthy status and a repair finds all
// replicas equal.
func (c *cluster) awaitReplicasEqual() {
	c.t.Helper()
	eventually(c.t, "all replicas are equal", func() error {
		for _, m := range c.members {
			if out, err := c.runCLI(m, "status"); err != nil || strings.Contains(out, "NOT VERIFIED") {
				return fmt.Errorf("%w: %s", err, out)
			}
		}
		out, err := c.runCLI(c.members[0], "repair")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// awaitLog waits until the node's output contains text.
func (m *member) awaitLog(t testing.TB, text string) {
	t.Helper()
	eventually(t, m.name+" logs "+strconv.Quote(text), func() error {
		exited := m.HasExited()
		if strings.Contains(m.output.String(), text) {
			return nil
		}
		if exited {
			t.Fatalf("%s exited with %v:\n%s", m.name, m.Cmd.ProcessState, m.output.tail())
		}
		return errNotYet
	})
}
