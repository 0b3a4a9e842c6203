package node

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/clock"
)

// life is how a node starts, serves and ends.
type life struct {
	clock   *clock.Clock           // the cluster time, and the uptime
	phase   atomic.Pointer[string] // why it does not serve; "" when it does
	running sync.WaitGroup         // what it does by itself, until cancel
	cancel  context.CancelFunc
	stops   atomic.Bool // it is being stopped, or was
	done    chan struct{}
	failed  chan error
	err     atomic.Pointer[error]
}

// Phase is why the node does not serve, or "".
func (l *life) Phase() string { return *l.phase.Load() }

func (l *life) setPhase(why string) { l.phase.Store(&why) }

// fail says, from any goroutine, that the node cannot go on.
func (l *life) fail(err error) {
	select {
	case l.failed <- err:
	default: // it is stopping already
	}
}

// failStop is how long a failed node may take to stop.
const failStop = 10 * time.Second

// watch stops the node when a part of it has failed. It begins when all parts are open:
// nothing is closed while it is being opened.
func (n *Node) watch() {
	var err error
	select {
	case <-n.life.done:
		return
	case err = <-n.life.failed:
	}
	n.life.err.Store(&err)
	if errors.Is(err, ErrDrained) {
		n.cfg.Log.Info("this node was drained and removed from the cluster; stopping")
	} else {
		n.cfg.Log.Error("fatal error; stopping the node", "err", err, "hint", "fix the cause before you restart the node")
	}
	ctx, cancel := context.WithTimeout(context.Background(), failStop)
	defer cancel()
	if err := n.Stop(ctx); err != nil {
		n.cfg.Log.Error("failed to stop cleanly", "err", err,
			"hint", "fix the cause and restart the node; it recovers as after a crash")
	}
}

// Done is closed when the node has stopped, by Stop or because it failed.
func (n *Node) Done() <-chan struct{} { return n.life.done }

// Err says why a node stopped by itself; nil after an orderly stop.
func (n *Node) Err() error {
	if err := n.life.err.Load(); err != nil {
		return *err
	}
	return nil
}
