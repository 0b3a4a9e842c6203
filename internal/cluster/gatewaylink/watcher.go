package gatewaylink

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/telemetry/retries"
)

// WatcherConfig configures a Watcher.
type WatcherConfig struct {
	// Join lists the seed addresses, which are used while no node is connected.
	Join    []string
	Network Network
	// Peers keeps polls, flushes and listings away from slow nodes. It may be nil.
	Peers nodestate.Source
	Log   *slog.Logger
	// Clock is set to the cluster time that the nodes report.
	Clock *clock.Clock
	// Retries receives the result of each fetch. It may be nil.
	Retries *retries.Tracker
}

// Network is a gateway's peer network.
type Network interface {
	peer.Network
	// MarkStopping records that a process of a node is about to exit.
	MarkStopping(id kv.NodeID, bootID uint64)
}

// Watcher tracks the cluster's topology without being a member. Each gateway runs one. It keeps a long poll open to
// up to numPollers nodes, which respond when the topology or the members' addresses change.
//
// A disaster recovery gives the cluster a new ID. OnMismatch (recovery.go) then changes clusterID, and the next
// topology with that ID replaces the current one regardless of its epoch.
type Watcher struct {
	cfg          WatcherConfig
	current      atomic.Pointer[topology.Topology]
	clusterID    atomic.Uint64            // see ClusterID; written under mu
	ready        chan struct{}            // closed when there is a topology
	hasTime      atomic.Bool              // the last measurement of the cluster time was precise
	foreignAddrs atomic.Pointer[[]string] // see ForeignAddresses; never nil
	lastError    atomic.Pointer[error]    // see LastError; never nil
	isSubscribed [numPollers]atomic.Bool  // by poll loop: its last attempt was a successful poll

	mu           sync.Mutex           // guards the fields below
	addrs        map[kv.NodeID]string // the members, and the seeds that have responded since the last list
	addrsDigest  uint64               // of the last list of members that a node has sent
	formerIDs    []uint64             // earlier values of clusterID, newest first
	polled       []kv.NodeID          // nodes with a long poll in flight
	discoveredAt time.Time            // when the seeds were last tried
	discoverErr  error                // set if no seed responded then
}

const (
	// With a second poll, the gateway still learns of changes while one node hangs.
	numPollers = 2 // concurrent long polls, each to a different node
	// A poll loop pauses for minBackoff after a failure, and up to maxBackoff after repeated ones.
	minBackoff = 100 * time.Millisecond
	maxBackoff = 2 * time.Second
	// The seeds are tried at most once per discoverInterval. In between, a poll loop checks every
	// connectPollInterval whether a node has become connected.
	discoverInterval    = 500 * time.Millisecond
	connectPollInterval = 5 * time.Millisecond
	discoverTimeout     = 2 * time.Second // for each seed, so that one that hangs cannot block the others
	// A warning is logged after warnAfterTries consecutive failures, and then every warnEveryTries.
	warnAfterTries = 3
	warnEveryTries = 20
)

// NewWatcher returns a Watcher that has no topology until Run fetches one.
func NewWatcher(cfg WatcherConfig) *Watcher {
	w := &Watcher{cfg: cfg, ready: make(chan struct{}), addrs: map[kv.NodeID]string{}}
	w.foreignAddrs.Store(new([]string))
	w.lastError.Store(new(error))
	return w
}

// Topology returns the newest known topology, or nil if there is none yet.
func (w *Watcher) Topology() *topology.Topology { return w.current.Load() }

// View returns the data path's view of Topology, or nil if there is no topology yet.
func (w *Watcher) View() *topology.View {
	if top := w.Topology(); top != nil {
		return &top.View
	}
	return nil
}

// Ready returns a channel that is closed once there is a topology.
func (w *Watcher) Ready() <-chan struct{} { return w.ready }

// ClusterID returns the cluster's ID in the peer handshake, or 0 if no cluster has been found yet.
func (w *Watcher) ClusterID() uint64 { return w.clusterID.Load() }

// Run tracks the cluster until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for i := range numPollers {
		wg.Go(func() { w.pollLoop(ctx, i) })
	}
	wg.Go(func() { w.checkJoinAddresses(ctx) })
	for ctx.Err() == nil {
		w.cfg.Clock.Update()
		_ = wait.Sleep(ctx, time.Second)
	}
	wg.Wait()
}

// pollLoop keeps one long poll open. Only loop 0 logs failures, so that each warning appears once.
func (w *Watcher) pollLoop(ctx context.Context, loop int) {
	backoff := wait.Backoff{Min: minBackoff, Max: maxBackoff}
	for tries := 1; ctx.Err() == nil; tries++ {
		id := w.acquireNode()
		var err error
		if id == 0 {
			err = w.discoverSeeds(ctx)
		} else {
			err = w.pollNode(ctx, id)
			w.releaseNode(id)
		}
		w.recordAttempt(id, err)
		w.isSubscribed[loop].Store(id != 0 && err == nil)
		if err == nil {
			backoff.Reset()
			tries = 0
			continue
		}
		if w.hasSubscription() { // Another loop reaches the cluster
			tries = 0
		}
		isWarningDue := tries == warnAfterTries || (tries > 0 && tries%warnEveryTries == 0)
		isFailure := ctx.Err() == nil && !errors.Is(err, errAllPolled)
		if loop == 0 && isWarningDue && isFailure {
			w.cfg.Log.Warn("cannot reach any node of the cluster; retrying",
				"err", err,
				"hint", "check that --join lists the --peer addresses of running nodes, and that --key or the certificate matches the cluster")
		}
		delay := backoff.Next()
		// Add jitter, because thousands of gateways may have lost the same node.
		_ = wait.Sleep(ctx, delay/2+rand.N(delay/2))
	}
}

func (w *Watcher) hasSubscription() bool {
	for i := range w.isSubscribed {
		if w.isSubscribed[i].Load() {
			return true
		}
	}
	return false
}

// recordAttempt records the result of polling a node, or of a discovery if id is 0.
func (w *Watcher) recordAttempt(id kv.NodeID, err error) {
	switch {
	case errors.Is(err, errAllPolled):
	case err != nil:
		w.lastError.Store(&err)
		w.cfg.Retries.Record(retries.Subscription, 0, err)
	case id != 0:
		w.lastError.Store(new(error))
		w.cfg.Retries.Record(retries.Subscription, 0, nil)
	}
}

// LastError returns why the last attempt to find the cluster or to fetch its topology has failed, or nil.
func (w *Watcher) LastError() error { return *w.lastError.Load() }

// isUsable reports whether to send a request to a node. Unlike nodestate.View.IsUsable, it accepts a node that the
// current topology does not list.
func (w *Watcher) isUsable(id kv.NodeID) bool {
	return w.cfg.Network.IsAlive(id) && !w.cfg.Peers.Load().CanSkip(id)
}

// acquireNode reserves a connected node that is not being polled, or returns 0. It chooses at
// random to spread the gateways over the nodes.
func (w *Watcher) acquireNode() kv.NodeID {
	w.mu.Lock()
	defer w.mu.Unlock()
	var candidates []kv.NodeID
	for id := range w.addrs {
		if w.isUsable(id) && !slices.Contains(w.polled, id) {
			candidates = append(candidates, id)
		}
	}
	if len(candidates) == 0 {
		return 0
	}
	id := candidates[rand.IntN(len(candidates))]
	w.polled = append(w.polled, id)
	return id
}

func (w *Watcher) releaseNode(id kv.NodeID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.polled = slices.DeleteFunc(w.polled, func(x kv.NodeID) bool { return x == id })
}

// errAllPolled is harmless, because one long poll is enough.
var errAllPolled = errors.New("already subscribed to all connected nodes")

// discoverSeeds connects to the seeds, unless a poll is in flight or they were tried recently. It
// fails if no seed responds. It returns errAllPolled during a poll, and the previous result after a
// recent try.
func (w *Watcher) discoverSeeds(ctx context.Context) error {
	w.mu.Lock()
	busy := len(w.polled) > 0
	isDue := time.Since(w.discoveredAt) > discoverInterval
	if !busy && isDue {
		w.discoveredAt = time.Now()
	}
	discoverErr := w.discoverErr
	w.mu.Unlock()
	switch {
	case busy:
		return errAllPolled
	case !isDue && discoverErr == nil: // Discovery or the dials that follow it are in progress
		return wait.Sleep(ctx, connectPollInterval)
	case !isDue:
		return discoverErr
	}
	var errs []error
	for _, addr := range w.cfg.Join {
		ctx, cancel := context.WithTimeout(ctx, discoverTimeout)
		id, err := w.cfg.Network.Discover(ctx, addr)
		cancel()
		if err == nil {
			w.mu.Lock()
			w.addrs[id] = addr
			w.mu.Unlock()
			continue
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	discoverErr = nil
	if len(errs) == len(w.cfg.Join) {
		discoverErr = errors.Join(errs...)
	}
	w.mu.Lock()
	w.discoverErr = discoverErr
	w.mu.Unlock()
	return discoverErr
}

func (w *Watcher) pollNode(ctx context.Context, id kv.NodeID) error {
	top := w.Topology()
	if top != nil && top.HandshakeID() != w.ClusterID() {
		top = nil // epochs from before a recovery are not comparable
	}
	known, err := manager.EncodeVersion(top)
	if err != nil {
		return err
	}
	w.mu.Lock()
	// Until the gateway has measured the cluster time precisely, it asks for an immediate reply instead of a long poll.
	req := request{KnownVersion: known, AddrsDigest: w.addrsDigest, NoWait: !w.hasTime.Load()}
	w.mu.Unlock()
	sent := w.cfg.Clock.Monotonic()
	resp, err := callNode(ctx, w.cfg.Network, id, req)
	if err != nil {
		return err
	}
	if resp.StoppingBootID != 0 {
		w.cfg.Network.MarkStopping(id, resp.StoppingBootID)
	}
	if err := w.applyUpdate(top, resp, sent); err != nil {
		return err
	}
	w.applyAddrs(resp)
	return nil
}

func callNode(ctx context.Context, network peer.Network, id kv.NodeID, req request) (*response, error) {
	text, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	reply, err := peer.CallSyncWithTimeout(ctx, pollTimeout, network, id, peer.MsgWatch, text)
	if err != nil {
		return nil, err
	}
	resp := &response{}
	if err := json.Unmarshal(reply, resp); err != nil {
		return nil, fmt.Errorf("node %v: %w", id, err)
	}
	return resp, nil
}

// applyUpdate stores the newest topology and the time from the response to a request sent at a
// monotonic time.
func (w *Watcher) applyUpdate(known *topology.Topology, resp *response, sent int64) (err error) {
	next := known
	if resp.Update != nil {
		if next, err = manager.ApplyUpdate(known, resp.Update); err != nil {
			return err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	current := w.current.Load()
	if next == nil {
		return nil
	}
	if err := next.CheckLevel(); err != nil { // the cluster's feature level is too old for this release
		return err
	}
	w.clusterID.CompareAndSwap(0, next.HandshakeID()) // The first response chooses the cluster.
	if w.ClusterID() != next.HandshakeID() {
		return peer.ErrOtherCluster // the request was sent before a cluster was chosen
	}
	if resp.Clock != nil { // before clients are admitted
		w.hasTime.Store(w.cfg.Clock.SyncToNode(sent, resp.WaitedMillis, resp.Clock))
	}
	if current == nil || current.Epoch < next.Epoch || current.HandshakeID() != next.HandshakeID() {
		w.current.Store(next)
	}
	if current == nil {
		close(w.ready)
	}
	return nil
}

// applyAddrs replaces the members' addresses and drops those of former members.
func (w *Watcher) applyAddrs(resp *response) {
	if resp.Addrs == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	addrs := map[kv.NodeID]string{}
	for name, addr := range resp.Addrs {
		if id, err := kv.ParseNodeID(name); err == nil && addr != "" {
			addrs[id] = addr
			w.cfg.Network.SetAddr(id, addr)
		}
	}
	for id := range w.addrs {
		if addrs[id] == "" {
			w.cfg.Network.SetAddr(id, "")
		}
	}
	w.addrs, w.addrsDigest = addrs, resp.AddrsDigest
}

// Flush implements Flusher.Flush with all members.
func (w *Watcher) Flush(scope topology.FlushScope, at int64) error {
	nodes := w.listNodes(func(id kv.NodeID) bool { return !w.cfg.Peers.Load().CanSkip(id) })
	return Flusher{w.cfg.Network, nodes}.Flush(scope, at)
}

// CheckFlush returns ErrFlushDisabled if any node that responds has --disable-flush-all. It returns ErrNotSent if
// none responds.
func (w *Watcher) CheckFlush(ctx context.Context) error {
	nodes := w.listNodes(w.isUsable)
	replies := peer.FanOut(ctx, nodes, flushTimeout, func(ctx context.Context, id kv.NodeID) *response {
		resp, err := callNode(ctx, w.cfg.Network, id, request{CheckFlush: true})
		if err != nil {
			return nil
		}
		return resp
	})
	result := ErrNotSent
	for _, resp := range replies {
		switch {
		case resp == nil:
		case !resp.FlushAllowed:
			return ErrFlushDisabled
		default:
			result = nil
		}
	}
	return result
}

// listNodes returns the known nodes that match. Their order varies, which spreads the load.
func (w *Watcher) listNodes(matches func(kv.NodeID) bool) []kv.NodeID {
	w.mu.Lock()
	nodes := slices.Collect(maps.Keys(w.addrs))
	w.mu.Unlock()
	return slices.DeleteFunc(nodes, func(id kv.NodeID) bool { return !matches(id) })
}

// PeerAddr returns a member's address, or "".
func (w *Watcher) PeerAddr(id kv.NodeID) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.addrs[id]
}
