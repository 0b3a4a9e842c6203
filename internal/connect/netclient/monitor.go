package netclient

import (
	"context"
	"errors"
	"slices"
	"time"

	"unkai/internal/base/wait"
)

// This file has the client's background work. pollRoutes keeps the routing table current. monitorNodes finds the
// nodes that have failed or stalled and pings them, so that requests move to other nodes before they time out.

const (
	// monitorInterval is how often the monitor checks for stalled requests. A request is late once the
	// monitor has seen it wait first in line for half that time.
	monitorInterval = 200 * time.Millisecond
	// routesInterval is how often the routing table is polled. An outdated table costs only one hop.
	routesInterval = time.Second
	// livenessTimeout is how long a node may take to answer a ping before requests avoid it.
	livenessTimeout = 600 * time.Millisecond
	// livenessInterval is the minimum time between two liveness checks of a node.
	livenessInterval = 500 * time.Millisecond
	// redialTimeout limits the test of a new connection to an unresponsive node. The test includes the handshakes.
	redialTimeout = 2 * time.Second
)

// A new connection needs at least the time of a liveness check.
const _ = uint64(redialTimeout - livenessTimeout)

// pollRoutes refreshes the routing table until the client is closed. It asks a random node each
// time, so that a partitioned node cannot keep the table outdated.
func (c *Client) pollRoutes(delay time.Duration) {
	for ; c.wakePoller.Wait(c.ctx.Done(), time.After(delay)); delay = routesInterval {
		ctx, cancel := context.WithTimeout(c.ctx, routesInterval)
		v := c.view.Load()
		// The argument lists the nodes to avoid, which are the late ones.
		source := v.pickAnyNode(slices.DeleteFunc(slices.Clone(v.nodes), func(n *node) bool {
			return !n.isLate.Load()
		}))
		// After any other failure the old table stays in use, which costs at most one hop.
		if err := c.refreshRoutes(ctx, source); errors.Is(err, context.DeadlineExceeded) {
			wasDown := source.isDown.Swap(true)
			if !wasDown {
				c.suspectConnectedNodes()
			}
		}
		cancel()
	}
}

// monitorNodes pings the nodes that are down or stalled, until the client is closed.
func (c *Client) monitorNodes() {
	tick := time.NewTicker(monitorInterval)
	defer tick.Stop()
	for c.wakeMonitor.Wait(c.ctx.Done(), tick.C) {
		now := time.Now()
		for _, n := range c.view.Load().nodes {
			isLate := n.checkStalls(now)
			n.isLate.Store(isLate)
			if isLate { // If the cluster has marked the node as slow, a new table routes around it
				c.wakePoller.Notify()
			}
			// isWanted means that a request has avoided the node because it was down.
			needsCheck := isLate || n.isSuspect.Load() || (n.isDown.Load() && n.isWanted.Load())
			if needsCheck && !now.Before(n.nextCheck) && !n.isChecking.Swap(true) {
				n.nextCheck = now.Add(livenessInterval)
				n.isSuspect.Store(false)
				c.startGoroutine(n.checkLiveness)
			}
		}
	}
}

// checkStalls reports whether a request has waited long enough to justify a liveness check. It closes a
// connection whose first request has outlasted its timeout, and then the idle ones too.
func (n *node) checkStalls(now time.Time) (stalled bool) {
	hasTimedOut := false
	n.visitConns(func(p pool, c *conn) {
		d := c.measureStall(now)
		if d > n.client.cfg.Timeout {
			hasTimedOut = true
			c.cancel(errUnresponsive)
		}
		if p != controlPool && d >= monitorInterval/2 {
			stalled = true
		}
	})
	if hasTimedOut {
		n.closeIdleConns()
	}
	return stalled
}

// suspectConnectedNodes has the monitor ping every node that is in use. Connections often fail
// together, for example when all addresses change or a NAT device restarts.
func (c *Client) suspectConnectedNodes() {
	for _, n := range c.view.Load().nodes {
		n.visitConns(func(pool, *conn) { n.isSuspect.Store(true) })
	}
	c.wakeMonitor.Notify()
}

// closeIdleConns keeps later writes off connections that may be dead, where they would end in doubt.
func (n *node) closeIdleConns() {
	n.visitConns(func(_ pool, c *conn) { c.closeIfIdle() })
}

// gracePeriod returns how long an older connection may stay silent after a newer one, which took openTime to
// open, has shown that the server responds. A slow server gets more time.
func gracePeriod(openTime time.Duration) time.Duration { return livenessTimeout + openTime }

// closeOvertakenConns runs after a successful ping. It closes the connections that are still being opened, although
// the control connection, which is no older, has been ready for a while; see [conn.closeIfOvertaken].
func (n *node) closeOvertakenConns() {
	if n.client.cfg.DisableRetries {
		return // The requests would fail, although their connection may only be slow
	}
	control, now := n.pickConn(controlPool), time.Now()
	n.visitConns(func(_ pool, c *conn) { c.closeIfOvertaken(control, now) })
}

// replaceDeadConns runs after a ping has timed out, and tells dead connections from a slow server. If a new connection
// works and the control connection still does not, it closes all connections that existed when it started.
func (n *node) replaceDeadConns() {
	defer n.isRedialing.Store(false)
	control := n.pickConn(controlPool)
	var old []*conn
	n.visitConns(func(_ pool, c *conn) { old = append(old, c) })
	fresh := startConn(n)
	defer fresh.cancel(errConnReplaced)
	responds := func(c *conn, timeout time.Duration) bool {
		ctx, cancel := context.WithTimeout(n.ctx, timeout)
		defer cancel()
		return c.ping(ctx) == nil
	}
	start := time.Now()
	if !responds(fresh, redialTimeout) {
		return
	}
	if !responds(control, gracePeriod(time.Since(start))) {
		for _, c := range old {
			c.cancel(errConnReplaced)
		}
	}
	n.isDown.Store(false)
}

// checkLiveness pings the node, to tell a slow request from a dead node. If the node does not respond and
// another one is up, reads and unsent writes fail over. Writes in flight cannot be retried, so they
// keep waiting until the cluster also considers the node down.
func (n *node) checkLiveness() {
	defer n.isChecking.Store(false)
	wasUp := !n.isDown.Load()
	err := n.pingBriefly()
	n.isWanted.Store(false)
	if errors.Is(err, context.DeadlineExceeded) {
		if wasUp {
			n.client.suspectConnectedNodes()
		}
		n.closeIdleConns()
		if !n.isRedialing.Swap(true) {
			n.client.startGoroutine(n.replaceDeadConns)
		}
	}
	if err == nil {
		n.closeOvertakenConns()
		return
	}
	if errors.Is(err, errConnReplaced) {
		return
	}
	v := n.client.view.Load()
	canFailOver := slices.ContainsFunc(v.nodes, func(other *node) bool { return other != n && other.isUp() })
	if !canFailOver {
		return
	}
	i := slices.Index(v.members, n)
	isConfirmed := i >= 0 && !v.table.Nodes[i].Live // The cluster also considers the node down or slow
	n.visitConns(func(p pool, c *conn) {
		switch {
		case p == controlPool:
		case p == writePool && !isConfirmed:
			c.failQueued(errUnresponsive)
			n.client.wakePoller.Notify()
		default:
			c.cancel(errUnresponsive)
		}
	})
}

// retire closes the connections of a node that has left the routing table, or whose address the
// table's source does not know because the node is down. Requests in flight may finish for as long
// as the node responds.
func (n *node) retire() {
	defer n.cancel(errors.New("the node has left the cluster or is down"))
	ctx, cancel := context.WithTimeout(n.ctx, n.client.cfg.Timeout)
	defer cancel()
	for wait.Sleep(ctx, monitorInterval) == nil {
		isBusy := false
		n.visitConns(func(_ pool, c *conn) { isBusy = isBusy || len(c.slots) > 0 })
		if !isBusy || n.pingBriefly() != nil {
			return
		}
	}
}

// pingBriefly pings the node on the control pool. It sets or clears n.isDown according to the result, unless
// the error is errConnReplaced.
func (n *node) pingBriefly() error {
	ctx, cancel := context.WithTimeout(n.ctx, livenessTimeout)
	defer cancel()
	return n.ping(ctx)
}
