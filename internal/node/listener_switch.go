package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/server/listen"
)

const (
	// The availability check runs every admitMaxInterval while all buckets are readable, and more
	// often otherwise. A check costs more in a large cluster, so the interval grows by
	// admitMinInterval for every admitNodesPerStep live nodes.
	admitMinInterval  = 50 * time.Millisecond
	admitMaxInterval  = 10 * admitMinInterval
	admitNodesPerStep = 16
	// While all buckets are readable, a large cluster waits admitIdleFactor times as long.
	admitIdleFactor = 3
	// admitDebounce is how long partial or no availability must last before the node acts on it,
	// because peer connections can flap.
	admitDebounce = time.Second
	// admitStartupGrace replaces admitDebounce for the warning of a node that has not accepted
	// clients yet. Distant peers need a few heartbeats to report that they serve.
	admitStartupGrace = 5 * time.Second
)

// isolatedReason is why a running cluster member refuses clients.
const isolatedReason = "too few nodes are reachable to serve any key; refusing new clients so that they fail over"

// availability is how much of the data a node can read through its reachable peers.
type availability int

const (
	availableNone availability = iota
	availableSome
	availableAll
)

// reach is what a node can serve through its reachable peers.
type reach struct {
	availability
	hasStrongKeys bool
}

// listenerSwitch pauses the client listeners and closes their connections while the node cannot serve
// any key. Clients then fail over to another server, whereas many libraries report an error reply as a
// cache miss.
type listenerSwitch struct {
	n *instance

	mu      sync.Mutex
	current availability
	since   time.Time
	warned  bool // The node has logged that it refuses clients
	resumed bool // The node has accepted clients before
	// The latest result of computeReach, and its inputs.
	reach reach
	epoch unkai.Epoch
	alive []unkai.NodeID
}

// run updates the listener periodically until ctx ends.
func (a *listenerSwitch) run(ctx context.Context) {
	if a.n.servers.listen == nil {
		return
	}
	for delay := admitMinInterval; wait.Sleep(ctx, delay) == nil; delay = a.checkInterval() {
		if err := a.updateListener(); err != nil {
			a.n.process.Fail(err)
			return
		}
	}
}

func (a *listenerSwitch) checkInterval() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	interval := admitMinInterval * time.Duration(1+len(a.alive)/admitNodesPerStep)
	if a.current == availableAll {
		return max(admitIdleFactor*interval, admitMaxInterval)
	}
	return min(interval, admitMaxInterval)
}

// updateListener resumes or pauses the client listeners according to the availability.
func (a *listenerSwitch) updateListener() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	// The debounce starts when the node is ready. Time spent joining the cluster does not count.
	isBehind := a.n.members.IsBehind()
	hasStarted := a.n.keys.isReady() || (isBehind && a.n.process.Phase() == "")
	if latest := a.computeReach().availability; latest != a.current || a.since.IsZero() || !hasStarted {
		a.current, a.since = latest, time.Now()
	}
	l, stable := a.n.servers.listen, time.Since(a.since) >= admitDebounce
	switch {
	case a.current == availableAll, a.current == availableSome && stable:
		for _, l := range a.n.servers.clientListeners() {
			if err := l.Resume(); err != nil {
				return fmt.Errorf("listen for clients: %w", err)
			}
		}
		a.resumed = true
		if a.warned {
			a.warned = false
			a.n.cfg.Log.Info("accepting clients again", "listen", listen.FormatAddr(l))
		}
	case !a.resumed && l.IsPaused() && time.Since(a.since) < admitStartupGrace:
	case a.current == availableNone && stable && !a.warned && hasStarted:
		for _, l := range a.n.servers.clientListeners() {
			l.Pause()
		}
		a.warned = true
		if !isBehind { // The self-check logs that cause
			a.n.cfg.Log.Warn(isolatedReason, "listen", listen.FormatAddr(l),
				"hint", "run 'unkai nodes' to see which nodes are unreachable; start them or restore the network")
		}
	}
	if a.warned { // Each check repeats this, because a connection can be admitted just after the pause
		for _, l := range a.n.servers.clientListeners() {
			a.n.servers.frontend.DrainClients(l)
		}
	}
	return nil
}

// servesStrongKeys reports whether clients of strong keys should use this node. It has no debounce.
func (a *listenerSwitch) servesStrongKeys() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.computeReach().hasStrongKeys
}

// computeReach reuses the last result if the epoch and the live nodes are unchanged. The
// caller holds a.mu.
func (a *listenerSwitch) computeReach() reach {
	if !a.n.keys.isReady() {
		a.epoch = 0
		return reach{}
	}
	top := a.n.members.Topology()
	serves := a.n.members.ServingFunc(top)
	alive := make([]unkai.NodeID, 0, len(top.Nodes))
	for _, m := range top.Nodes {
		if serves(m.ID) {
			alive = append(alive, m.ID)
		}
	}
	if top.Epoch == a.epoch && slices.Equal(alive, a.alive) {
		return a.reach
	}
	a.epoch, a.alive = top.Epoch, alive
	health := top.Health(serves)
	unreadable := len(health.Reads.WithoutQuorum)
	a.reach = reach{availability: availableSome, hasStrongKeys: !top.LacksMostQuorums(&health)}
	switch {
	case unreadable == 0:
		a.reach.availability = availableAll
	case unreadable == top.Buckets && !top.HasEventualKeys(): // One node can serve always-writable keys
		a.reach.availability = availableNone
	}
	return a.reach
}

// rejectReason returns why this cluster member refuses new clients, or "" if it accepts them.
func (s *servers) rejectReason() string {
	if s.listen != nil && s.listen.IsPaused() {
		return isolatedReason
	}
	return ""
}
