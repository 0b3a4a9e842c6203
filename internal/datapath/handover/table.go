package handover

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// Config configures a Table.
type Config struct {
	Self     kv.NodeID
	Network  peer.Network
	Topology func() *topology.View
	Peers    nodestate.Source
	// Timeout limits the wait for a nearby node's permit.
	Timeout time.Duration
}

// Table holds a node's turns for all buckets. It is the peer.Handler for peer.MsgHandover.
//
// New rounds yield to a waiting node with an earlier ticket. bucket.deferred holds the permit requests that wait
// for this node's rounds.
type Table struct {
	cfg      Config
	buckets  []bucket
	layout   atomic.Pointer[homeLayout]
	changed  wait.Signal  // See NotifyChange
	inFlight atomic.Int64 // Requests without a response
	isClosed atomic.Bool
}

// Waiter is a round that waits for its turn. OnTurn runs on any goroutine, and must not block.
type Waiter interface{ OnTurn() }

// Turn is one round's right to run. The zero value is not held.
type Turn struct {
	claim       *claim // Nil unless the turn is held
	waiter      Waiter
	isContested bool
	counter     uint64 // The highest that RecordBallot has seen
}

// ErrClosed means that the node has handed over its keys because it is stopping.
var ErrClosed = errors.New("this node is stopping; use another")

const (
	// pollInterval is the time between checks of a condition that sends no notification.
	pollInterval = 5 * time.Millisecond
	// Run keeps about maxPrefetches requests in flight, and pauses for prefetchPause after each pass.
	// A change can affect every bucket, so the limit prevents a burst of requests.
	maxPrefetches = 256
	prefetchPause = 100 * time.Millisecond
)

// New returns a Table that holds no permits.
func New(cfg Config) *Table {
	t := &Table{cfg: cfg, buckets: make([]bucket, cfg.Topology().Buckets), changed: wait.NewSignal()}
	for i := range t.buckets {
		t.buckets[i].table = t
		t.buckets[i].id = kv.Bucket(i)
	}
	return t
}

// Acquire obtains the turn for a key's round, and reports whether it did so at once. Otherwise the caller
// must not access turn until w is notified. After an error, w is not notified.
func (t *Table) Acquire(turn *Turn, top *topology.View, place topology.Place, w Waiter) (bool, error) {
	s := t.layoutOf(top).scopeOf(top.HomeZone(place.Namespace))
	b := &t.buckets[place.Bucket]
	var out effects
	b.mu.Lock()
	defer b.unlockAndRun(&out)
	if t.isClosed.Load() {
		return false, ErrClosed
	}
	b.observeRoute(place.Route)
	c := b.findClaim(s)
	c.drawTicket()
	isReady, isContested := c.collectPermits(true /* shouldRetry */, &out)
	if isReady && len(c.waiting) == 0 && !c.mustYield() {
		c.startTurn(turn, isContested)
		return true, nil
	}
	turn.waiter = w
	c.waiting = append(c.waiting, turn)
	b.advance(&out) // A node that earlier rounds wait for may have become slow
	return false, nil
}

// IsHeld reports whether the round has its turn.
func (turn *Turn) IsHeld() bool { return turn.claim != nil }

// IsContested reports whether the turn lacks the permit of a reachable node.
// The coordinator must then expect a competing round from that node.
func (turn *Turn) IsContested() bool { return turn.isContested }

// RecordBallot records a ballot that replicas may promise to the round.
func (turn *Turn) RecordBallot(b kv.Ballot) { turn.counter = max(turn.counter, b.Counter()) }

// Release ends the turn, if it is held.
func (turn *Turn) Release() {
	c, counter := turn.claim, turn.counter
	if c == nil {
		return
	}
	*turn = Turn{}
	b := c.bucket
	var out effects
	b.mu.Lock()
	b.ownCounter = max(b.ownCounter, counter)
	c.running--
	if c.running == 0 && len(b.deferred) > 0 {
		b.advance(&out)
	}
	b.unlockAndRun(&out)
}

// PeerCounter returns the highest ballot counter that earlier coordinators of a bucket have reported.
// This node's rounds prepare with higher ballots, because replicas may have promised that counter for any key.
func (t *Table) PeerCounter(b kv.Bucket) uint64 { return t.buckets[b].peerCounter.Load() }

// NotifyChange signals that the topology or a connection has changed, or that a busy node has become slow.
// It does not block.
func (t *Table) NotifyChange() { t.changed.Notify() }

// Run requests the permits for this node's buckets after each change, so that their first writes need not
// wait. It returns when ctx ends.
func (t *Table) Run(ctx context.Context) {
	for {
		for i := range t.buckets {
			for t.inFlight.Load() >= maxPrefetches {
				if wait.Sleep(ctx, pollInterval) != nil {
					return
				}
			}
			t.prefetchPermits(&t.buckets[i])
		}
		if wait.Sleep(ctx, prefetchPause) != nil || !t.changed.Wait(ctx.Done(), nil) {
			return
		}
	}
}

// prefetchPermits requests the permits for the scopes of a bucket that this node coordinates. It observes the route
// of every bucket, because a migration can make this node the coordinator and remove the previous one.
func (t *Table) prefetchPermits(b *bucket) {
	top := t.cfg.Topology()
	layout, route := t.layoutOf(top), top.Route(b.id)
	b.mu.Lock()
	b.observeRoute(route)
	b.mu.Unlock()
	for _, zone := range layout.homes {
		home := top.StrongHome(zone)
		if len(route.Members) == 1 || t.cfg.Peers.Load().Coordinator(top, home, route, nil) != t.cfg.Self {
			continue
		}
		var out effects
		b.mu.Lock()
		c := b.findClaim(layout.scopeOf(zone))
		c.drawTicket()
		c.collectPermits(true /* shouldRetry */, &out)
		b.unlockAndRun(&out)
	}
}

// Close refuses new rounds, and waits until the others have ended or ctx ends. Other nodes may then treat
// this one as down.
func (t *Table) Close(ctx context.Context) {
	t.isClosed.Store(true)
	for i := range t.buckets {
		for t.buckets[i].isBusy() {
			if wait.Sleep(ctx, pollInterval) != nil {
				return
			}
		}
	}
}
