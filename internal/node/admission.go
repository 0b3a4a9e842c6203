package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai"
)

const (
	// admitEvery is how often a node looks whether it can serve clients, and admitSeldom that
	// while it can read everything. A look costs more among many: for each admitMany nodes it
	// waits as long again, up to that.
	admitEvery  = 50 * time.Millisecond
	admitSeldom = 10 * admitEvery
	admitMany   = 16
	// admitCalm is for how long it has to see the same before it acts on less than the
	// whole: connections between nodes come and go.
	admitCalm = time.Second
)

// isolatedReason is why a running cluster member refuses clients.
const isolatedReason = "too few nodes are reachable to serve any key; refusing new clients so that they fail over"

// reach is how much of the data a node can read, with the others that it reaches.
type reach int

const (
	nothing reach = iota
	some
	everything
)

// admission lets clients in while this node can do something for them. Refused, they go on
// to the next server; told that it cannot, many libraries would report "not found".
type admission struct {
	n *Node

	mu    sync.Mutex
	now   reach
	since time.Time
	said  bool // that clients are refused
	// What now was worked out from.
	epoch unkai.Epoch
	alive []unkai.NodeID
}

// run looks until ctx ends, if clients are listened for.
func (a *admission) run(ctx context.Context) {
	if a.n.servers.listen == nil {
		return
	}
	tick := time.NewTimer(admitEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := a.review(); err != nil {
			a.n.life.Fail(err)
			return
		}
		tick.Reset(a.pause())
	}
}

// pause is for how long it need not look again.
func (a *admission) pause() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.now == everything {
		return admitSeldom
	}
	return min(admitEvery*time.Duration(1+len(a.alive)/admitMany), admitSeldom)
}

// review looks once.
func (a *admission) review() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now := a.reach(); now != a.now || a.since.IsZero() {
		a.now, a.since = now, time.Now()
	}
	l, calm := a.n.servers.listen, time.Since(a.since) >= admitCalm
	switch {
	case a.now == everything, a.now == some && calm:
		if err := l.Resume(); err != nil {
			return fmt.Errorf("listen for memcached clients: %w", err)
		}
		if a.said {
			a.said = false
			a.n.cfg.Log.Info("accepting clients again", "listen", addrOf(l))
		}
	case a.now == nothing && calm && !a.said && a.n.ready():
		l.Pause()
		a.said = true
		a.n.cfg.Log.Warn(isolatedReason, "listen", addrOf(l),
			"hint", "run 'unkai nodes' to see which nodes are unreachable; start them or restore the network")
	}
	return nil
}

func (a *admission) reach() reach {
	if !a.n.ready() {
		a.epoch = 0
		return nothing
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
		return a.now
	}
	a.epoch, a.alive = top.Epoch, alive
	h := top.Health(serves)
	switch {
	case len(h.Reads.WithoutQuorum) == 0:
		return everything
	case len(h.Reads.WithoutQuorum) == top.Buckets && !top.HasNamespaces(): // else one node is enough for some keys
		return nothing
	}
	return some
}

// refuses is why new clients are refused though this node takes part in its cluster, or "".
func (n *Node) refuses() string {
	if n.servers.listen != nil && n.servers.listen.IsPaused() {
		return isolatedReason
	}
	return ""
}
