package netclient

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// pool identifies a node's connections for one class of requests. A server replies in order, so a slow class would
// delay the others. A server without the extensions also closes the connection when a read fails, which would leave
// writes in doubt.
type pool int

const (
	readPool pool = iota
	writePool
	listPool
	controlPool // Liveness checks and routing tables
	numPools
)

// node is a server address and its connections. The monitor goroutine (monitor.go) reads its flags to decide when
// to ping the server.
type node struct {
	client *Client
	addr   string
	// isDiscovered is false for a configured address.
	isDiscovered bool
	ctx          context.Context // Ends when the node is removed or the client is closed
	cancel       context.CancelCauseFunc

	// isDown is set until a liveness check succeeds. A discovered node starts down, because the address that
	// the cluster knows may not be reachable from here.
	isDown      atomic.Bool
	isWanted    atomic.Bool // A request avoided the node because it was down
	isSuspect   atomic.Bool // A connection to this or another node has stopped responding
	isLate      atomic.Bool // A request has waited long enough to justify a liveness check
	isChecking  atomic.Bool // checkLiveness is running
	isRedialing atomic.Bool // replaceDeadConns is running
	nextCheck   time.Time   // Owned by the monitor

	mu    sync.Mutex
	conns [numPools][]*conn // Guarded by mu; may include failed connections
}

func (c *Client) newNode(addr string, isDiscovered bool) *node {
	n := &node{client: c, addr: addr, isDiscovered: isDiscovered}
	n.ctx, n.cancel = context.WithCancelCause(c.ctx)
	n.isDown.Store(isDiscovered)
	return n
}

// pickConn returns the least busy connection of a pool. It opens another if all are busy.
func (n *node) pickConn(p pool) *conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	conns := slices.DeleteFunc(n.conns[p], func(c *conn) bool { return c.ctx.Err() != nil })
	var best *conn
	for _, c := range conns {
		if best == nil || len(c.slots) < len(best.slots) {
			best = c
		}
	}
	mayOpenMore := p != controlPool && len(conns) < n.client.cfg.Conns
	if best == nil || (len(best.slots) > 0 && mayOpenMore) {
		best = startConn(n)
		conns = append(conns, best)
	}
	n.conns[p] = conns
	return best
}

func (n *node) visitConns(visit func(pool, *conn)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for p := range numPools {
		for _, c := range n.conns[p] {
			visit(p, c)
		}
	}
}

// runCommand sends a request that is not an operation and waits for its reply.
func (n *node) runCommand(ctx context.Context, p pool, req *request) error {
	n.pickConn(p).enqueue(ctx, req)
	_, _, err := req.await(ctx)
	return err
}

// ping checks that the server responds, and records the result.
// errConnReplaced says nothing about the server, because the client itself has closed the connection.
func (n *node) ping(ctx context.Context) error {
	err := n.pickConn(controlPool).ping(ctx)
	if !errors.Is(err, errConnReplaced) {
		n.isDown.Store(err != nil)
	}
	return err
}

func (c *conn) ping(ctx context.Context) error {
	req := &request{command: "mn\r\n", readReply: func(r *replyReader) error {
		line, err := r.readLine()
		if err == nil && string(line) != "MN" {
			return unexpectedReplyError(line)
		}
		return err
	}}
	c.enqueue(ctx, req)
	_, _, err := req.await(ctx)
	return err
}

// isUp reports whether requests should use the node. If not, it has the monitor ping the node.
func (n *node) isUp() bool {
	if !n.isDown.Load() {
		return true
	}
	if !n.isWanted.Swap(true) {
		n.client.wakeMonitor.Notify()
	}
	return false
}
