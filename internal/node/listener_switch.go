package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/server/listen"
)

const (
	// The availability check runs every maxCheckInterval while all buckets are readable, and more
	// often otherwise. A check costs more in a large cluster, so the interval grows by
	// minCheckInterval for every nodesPerCheckStep live nodes.
	minCheckInterval  = 50 * time.Millisecond
	maxCheckInterval  = 10 * minCheckInterval
	nodesPerCheckStep = 16
	// While all buckets are readable, a large cluster waits idleCheckFactor times as long.
	idleCheckFactor = 3
	// availabilityDebounce is how long partial or no availability must last before the node acts on it,
	// because peer connections can flap.
	availabilityDebounce = time.Second
	// availabilityStartupGrace replaces availabilityDebounce for the warning of a node that has not
	// accepted clients yet. Distant peers need a few heartbeats to report that they serve.
	availabilityStartupGrace = 5 * time.Second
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
	hasStrongKeys bool // Enough buckets have a quorum for clients of strong keys to use this node
}

// listenerSwitch pauses the client listeners and closes their connections while the node cannot serve
// any key. Clients then fail over to another server, whereas many libraries report an error reply as a
// cache miss.
type listenerSwitch struct {
	n *instance

	mu                 sync.Mutex   // Guards the following fields
	current            availability // The result of the last check
	since              time.Time    // When current last changed; the start of the debounce
	isRefusing         bool         // The node refuses clients, and has logged that
	hasAcceptedClients bool         // The node has accepted clients before
	// The latest result of computeReach, and its inputs.
	reach reach
	epoch kv.Epoch
	alive []kv.NodeID
}

// run updates the listener periodically until ctx ends.
func (s *listenerSwitch) run(ctx context.Context) {
	if s.n.servers.Memcached == nil {
		return
	}
	for delay := minCheckInterval; wait.Sleep(ctx, delay) == nil; delay = s.checkInterval() {
		if err := s.updateListener(); err != nil {
			s.n.process.Fail(err)
			return
		}
	}
}

func (s *listenerSwitch) checkInterval() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	interval := minCheckInterval * time.Duration(1+len(s.alive)/nodesPerCheckStep)
	if s.current == availableAll {
		return max(idleCheckFactor*interval, maxCheckInterval)
	}
	return min(interval, maxCheckInterval)
}

// updateListener resumes or pauses the client listeners according to the availability.
func (s *listenerSwitch) updateListener() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The debounce starts when the node is ready. Time spent joining the cluster does not count.
	// A node is behind if it has failed to install a newer topology. It is then not ready, but it must still pause
	// its listeners. An empty phase means that the process is running.
	isBehind := s.n.members.IsBehind()
	hasStarted := s.n.keys.isReady() || (isBehind && s.n.process.Phase() == "")
	latest := s.computeReach().availability
	if latest != s.current || s.since.IsZero() || !hasStarted {
		s.current = latest
		s.since = time.Now()
	}
	l := s.n.servers.Memcached
	stable := time.Since(s.since) >= availabilityDebounce
	switch {
	case s.current == availableAll, s.current == availableSome && stable:
		if err := s.n.servers.Resume(); err != nil {
			return err
		}
		s.hasAcceptedClients = true
		if s.isRefusing {
			s.isRefusing = false
			s.n.cfg.Log.Info("accepting clients again", "listen", listen.FormatAddr(l))
		}
	case !s.hasAcceptedClients && l.IsPaused() && time.Since(s.since) < availabilityStartupGrace:
		// The listeners are still paused from the startup, and it is too early to warn.
	case s.current == availableNone && stable && !s.isRefusing && hasStarted:
		for _, l := range s.n.servers.KeyListeners() {
			l.Pause()
		}
		s.isRefusing = true
		if !isBehind { // Package membership reports that cause (liveness.listFindings)
			s.n.cfg.Log.Warn(isolatedReason, "listen", listen.FormatAddr(l),
				"hint", "run 'unkai nodes' to see which nodes are unreachable; start them or restore the network")
		}
	}
	if s.isRefusing { // Each check repeats this, because a connection can be admitted just after the pause
		for _, l := range s.n.servers.KeyListeners() {
			s.n.servers.Frontend.DrainClients(l)
		}
	}
	return nil
}

// servesStrongKeys reports whether clients of strong keys should use this node. It has no debounce.
// Strong keys are linearizable and need a quorum, whereas one node can serve always-writable keys.
// It returns false if the node is not ready, or if strong keys exist and most buckets lack a read quorum.
func (s *listenerSwitch) servesStrongKeys() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.computeReach().hasStrongKeys
}

// computeReach reuses the last result if the epoch and the live nodes are unchanged. The
// caller holds s.mu.
func (s *listenerSwitch) computeReach() reach {
	if !s.n.keys.isReady() {
		s.epoch = 0
		return reach{}
	}
	top := s.n.members.Topology()
	serves := s.n.members.ServingFunc(top)
	alive := make([]kv.NodeID, 0, len(top.Nodes))
	for _, m := range top.Nodes {
		if serves(m.ID) {
			alive = append(alive, m.ID)
		}
	}
	if top.Epoch == s.epoch && slices.Equal(alive, s.alive) {
		return s.reach
	}
	s.epoch, s.alive = top.Epoch, alive
	health := top.Health(serves)
	unreadable := len(health.Reads.WithoutQuorum)
	s.reach = reach{availability: availableSome, hasStrongKeys: !top.LacksMostQuorums(&health)}
	switch {
	case unreadable == 0:
		s.reach.availability = availableAll
	case unreadable == top.Buckets && !top.HasEventualKeys(): // One node can serve always-writable keys
		s.reach.availability = availableNone
	}
	return s.reach
}

// rejectReason returns why this cluster member refuses new clients, or "" if it accepts them.
func (s *servers) rejectReason() string {
	if s.Memcached != nil && s.Memcached.IsPaused() {
		return isolatedReason
	}
	return ""
}
